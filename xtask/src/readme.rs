//! The part of `cargo xtask tidy` that keeps the commands and figures of README.zh.md equal to those of README.md.
//!
//! The files are compared block by block, where a block is a paragraph, a list item, a table cell or a code block. Within
//! a block of prose, the order is free, because a translation reorders the words. Comments in code may be translated.

use crate::tidy::Violation;
use pulldown_cmark::{Event, Options, Parser, TagEnd};

const ORIGINAL: &str = "README.md";
const TRANSLATION: &str = "README.zh.md";

/// The units that count as part of the number before them. Both languages write them alike.
const UNITS: [&str; 7] = ["%", "kB", "KiB", "MB", "MiB", "GB", "GiB"];

/// Checks `files`, given as `(path, text)` pairs. Reports only the first difference, because a missing block shifts all
/// later ones.
pub(crate) fn check(files: &[(String, String)]) -> Option<(&'static str, Violation)> {
    let blocks_of = |name| blocks(files.iter().find(|(path, _)| path == name).map_or("", |(_, text)| text));
    let original = blocks_of(ORIGINAL);
    let translation = blocks_of(TRANSLATION);
    let facts = |blocks: &[Block], index: usize| blocks.get(index).map_or_default(|block| block.facts.clone());
    let line = |blocks: &[Block], index: usize| blocks.get(index).map_or(0, |block| block.line);
    let index = (0..original.len().max(translation.len())).find(|&i| facts(&original, i) != facts(&translation, i))?;
    let message = format!(
        "has {:?}, but {ORIGINAL}:{} has {:?}; give both files the same commands and figures",
        facts(&translation, index),
        line(&original, index),
        facts(&original, index),
    );
    Some((TRANSLATION, Violation { line: line(&translation, index), message }))
}

struct Block {
    line: usize,
    /// The lines of a code block, or the sorted code spans and figures of prose.
    facts: Vec<String>,
}

/// Returns the blocks of `markdown` that have code or figures.
fn blocks(markdown: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut text = String::new();
    let mut code_spans = Vec::new();
    for (event, span) in Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter() {
        match event {
            Event::Text(part) => text += &part,
            Event::SoftBreak => text.push(' '),
            Event::Code(code) => {
                code_spans.push(code.into_string());
                text.push(' ');
            }
            Event::End(
                end @ (TagEnd::Paragraph | TagEnd::Heading(_) | TagEnd::Item | TagEnd::TableCell | TagEnd::CodeBlock),
            ) => {
                let mut facts = std::mem::take(&mut code_spans);
                if end == TagEnd::CodeBlock {
                    facts.extend(text.lines().map(without_comment).filter(|line| !line.is_empty()).map(str::to_owned));
                } else {
                    facts.extend(figures(&text));
                    facts.sort();
                }
                text.clear();
                if !facts.is_empty() {
                    blocks.push(Block { line: markdown[..span.start].split('\n').count(), facts });
                }
            }
            _ => {}
        }
    }
    blocks
}

/// Removes a shell or JavaScript comment. A marker inside a word, as in a URL, starts no comment.
fn without_comment(line: &str) -> &str {
    let markers = line.match_indices('#').chain(line.match_indices("//")).map(|(at, _)| at);
    let comment = markers.filter(|&at| at == 0 || line[..at].ends_with(' ')).min();
    line[..comment.unwrap_or(line.len())].trim_end()
}

/// Returns the numbers in `text`, such as `1.95`, `220,000` and `34 MiB`.
fn figures(mut text: &str) -> Vec<String> {
    let mut figures = Vec::new();
    while let Some(start) = text.find(|c: char| c.is_ascii_digit()) {
        let rest = &text[start..];
        let length = rest.find(|c: char| !c.is_ascii_digit() && c != '.' && c != ',').unwrap_or(rest.len());
        let number = rest[..length].trim_end_matches(['.', ',']);
        text = &rest[number.len()..];
        let unit = UNITS.iter().find(|unit| text.trim_start().starts_with(**unit));
        figures.push(unit.map_or_else(|| number.to_owned(), |unit| format!("{number} {unit}")));
    }
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENGLISH: &str = "# Title\n\nWith 64 sends, `bench` needs 34 MiB for 220,000.\n\n\
        ```sh\nup ws://a/#t    # start\n// note\nstop\n```\n\n| Build | Minutes |\n|-|-|\n| `play` | 4 |\n| `install` | 27 |\n";
    const CHINESE: &str = "# 标题\n\n`bench` 用 34 MiB 发送 220,000 条，\n并发为 64。\n\n没有数字的段落。\n\n\
        ```sh\nup ws://a/#t  # 启动\n// 说明\nstop\n```\n\n| 构建 | 分钟 |\n|-|-|\n| `play` | 4 |\n| `install` | 27 |\n";

    fn violation(translation: &str) -> Option<Violation> {
        let files = [(ORIGINAL, ENGLISH), (TRANSLATION, translation)].map(|(path, text)| (path.into(), text.into()));
        check(&files).map(|(_, violation)| violation)
    }

    #[test]
    fn prose_comments_and_word_order_may_differ() {
        assert_eq!(violation(CHINESE), None);
    }

    #[test]
    fn a_different_command_or_figure_is_reported_at_its_block() {
        for (from, to, line) in [
            ("220,000", "220,001", 3),
            ("MiB", "GiB", 3),
            ("`bench`", "`status`", 3),
            ("ws://a", "ws://b", 8),
            ("/#t", "/#u", 8),
            ("stop\n", "", 8),
            ("4 |\n| `install` | 27", "27 |\n| `install` | 4", 16),
        ] {
            assert_eq!(violation(&CHINESE.replace(from, to)).map(|found| found.line), Some(line), "{from} -> {to}");
        }
    }

    #[test]
    fn missing_and_extra_blocks_are_reported() {
        let missing = violation(&CHINESE.replace("| `install` | 27 |\n", "")).expect("a violation");
        assert!(missing.message.starts_with("has [], but README.md:14 has [\"install\"]"), "{missing:?}");
        assert_eq!(violation(&format!("{CHINESE}\n版本 2\n")).map(|found| found.line), Some(19));
        assert!(violation("").is_some());
    }
}
