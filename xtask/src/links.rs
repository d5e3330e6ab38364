//! The part of `cargo xtask tidy` that checks links: the relative links and anchors in Markdown files, and the paths of
//! the manual's pages in all other files, such as error messages and comments. It does not check external URLs.

use crate::tidy::{Violation, has_extension};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Checks `files`, given as `(path, text)` pairs. `paths` lists all files of the repository, including binary ones.
pub(crate) fn check<'f>(files: &'f [(String, String)], paths: &[&str]) -> Vec<(&'f str, Violation)> {
    let pages = files.iter().filter(|(path, _)| has_extension(path, "md"));
    let anchors: BTreeMap<&str, BTreeSet<String>> = pages.map(|(path, text)| (&**path, anchors(text))).collect();
    let exists = |target: &str| {
        paths.iter().any(|path| path.strip_prefix(target).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
    };
    let mut violations = Vec::new();
    for (path, text) in files {
        let is_page = has_extension(path, "md");
        for (span, link) in if is_page { links(text) } else { cited_pages(text) } {
            let (target, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if is_page { resolve(path, target) } else { target.to_owned() };
            let message = if !exists(&target) {
                format!("broken link: {target} does not exist")
            } else if !anchor.is_empty() && anchors.get(&*target).is_some_and(|known| !known.contains(anchor)) {
                format!("broken link: {target} has no anchor #{anchor}")
            } else {
                continue;
            };
            violations.push((path.as_str(), Violation { line: text[..span.start].split('\n').count(), message }));
        }
    }
    violations
}

/// Returns the text of `page`, with each relative link whose target `keep` rejects replaced by its label.
pub(crate) fn keep_links(page: &str, text: &str, keep: impl Fn(&str) -> bool) -> String {
    let mut result = text.to_owned();
    for (span, link) in links(text).into_iter().rev() {
        let label = text[span.clone()].split_once('[').and_then(|(_, rest)| rest.rsplit_once("]("));
        if let Some((label, _)) = label.filter(|_| !keep(&resolve(page, link.split('#').next().unwrap_or_default()))) {
            result.replace_range(span, label);
        }
    }
    result
}

/// Returns the anchors that GitHub derives from the headings of a page, and those of its `<a id="...">` elements.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading = String::new();
    for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading += &text,
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = heading.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || "-_".contains(c));
                let repeats = (1..=anchors.len()).map(|number| format!("{slug}-{number}"));
                anchors.extend([slug.clone()].into_iter().chain(repeats).find(|anchor| !anchors.contains(anchor)));
            }
            Event::InlineHtml(html) => {
                anchors.extend(html.strip_prefix("<a id=\"").and_then(|rest| rest.split('"').next()).map(Into::into));
            }
            _ => {}
        }
    }
    anchors
}

/// Returns the span and the destination of each relative link and image in a page.
fn links(text: &str) -> Vec<(Range<usize>, String)> {
    let events = Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter();
    let links = events.filter_map(|(event, range)| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some((range, dest_url)),
        _ => None,
    });
    links.filter(|(_, url)| !url.contains(':')).map(|(span, url)| (span, url.into_string())).collect()
}

/// Returns the span and the path of each page of the manual that `text` names.
fn cited_pages(text: &str) -> Vec<(Range<usize>, String)> {
    let path_at = |offset: usize| {
        let path = text[offset..].split(|c: char| !c.is_alphanumeric() && !"/-_.#".contains(c)).next()?;
        // The lessons cite Apache RocketMQ's manual, which is in docs/en.
        (path.contains(".md") && !path.starts_with("docs/en/"))
            .then(|| (offset..offset + path.len(), path.trim_end_matches('.').to_owned()))
    };
    text.match_indices("docs/").filter_map(|(offset, _)| path_at(offset)).collect()
}

/// Returns the path from the repository root of `target`, which is relative to `page`.
fn resolve(page: &str, target: &str) -> String {
    if target.is_empty() {
        return page.to_owned();
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "docs/README.md";

    /// Returns the lines with a broken link in the file `path`.
    fn broken_lines(path: &str, text: &str) -> Vec<usize> {
        let page = "# Use `max_size`, or not\n\n## Limits\n\n## Limits\n\n| a |\n|-|\n| <a id=\"row\"></a> |\n";
        let files = [(PAGE.to_owned(), page.to_owned()), (path.to_owned(), text.to_owned())];
        check(&files, &[PAGE, path]).iter().map(|(_, violation)| violation.line).collect()
    }

    #[test]
    fn links_need_an_existing_file_and_anchor() {
        for anchor in ["use-max_size-or-not", "limits", "limits-1", "row"] {
            assert_eq!(broken_lines("a/b.md", &format!("[x](../{PAGE}#{anchor})")), [0; 0], "{anchor}");
        }
        assert_eq!(broken_lines("a.md", "# A\n[x](#a) [x](docs) [x](https://example.org/x) `[x](y)`"), [0; 0]);
        let text = format!("[x](#a)\n![x](b.png)\n[x]({PAGE}#limits-2)\n[x](doc)\n[x](../{PAGE})");
        assert_eq!(broken_lines("a.md", &text), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn rejected_links_become_their_labels() {
        let text = "[a](b.md#c), [`d`](../e.rs), [f](#g), [h](https://example.org)";
        let kept = keep_links("x/y.md", text, |target| target.starts_with("x/"));
        assert_eq!(kept, "[a](b.md#c), `d`, [f](#g), [h](https://example.org)");
    }

    #[test]
    fn pages_that_code_cites_must_exist() {
        let text = format!("// See {PAGE}#limits.\n// See {PAGE}#gone.\n\"{}\"", PAGE.replace("README", "gone"));
        assert_eq!(broken_lines("a.rs", &text), [2, 3]);
    }
}
