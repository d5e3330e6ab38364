//! The part of `cargo xtask tidy` that checks guarantee ids such as `DUR-5`.
//!
//! Code, tests and docs cite guarantees by id. docs/reference/guarantees.md defines each guarantee and lists the tests that
//! verify it. This module checks that every cited id has a row there, and that every row names tests that exist.
//! Reviewers must judge whether a test really verifies its guarantee.

use crate::tidy::{Violation, has_extension};
use std::collections::BTreeSet;

/// Path of the guarantees page, relative to the repository root.
const PAGE: &str = "docs/reference/guarantees.md";
const FAMILIES: [&str; 11] = ["DUR", "ORD", "DEL", "STO", "SIM", "SEC", "WEB", "BRG", "RPC", "CAT", "JOB"];

/// Checks `files`, given as `(path, text)` pairs, and returns each violation with the path of its file.
pub(crate) fn check(files: &[(String, String)]) -> Vec<(&str, Violation)> {
    let text_of = |path: &str| files.iter().find(|(name, _)| name == path).map(|(_, text)| text.as_str());
    let mut defined = BTreeSet::new();
    let mut violations = Vec::new();
    let mut report = |path, line, message| violations.push((path, Violation { line, message }));
    for (line, text) in numbered(text_of(PAGE).unwrap_or_default()) {
        let Some(row) = Row::parse(text) else { continue };
        if !defined.insert(row.id) {
            report(PAGE, line, format!("{} is defined twice", row.id));
        }
        if row.tests.is_empty() && !row.verified_by.contains("`cargo xtask ") {
            report(PAGE, line, format!("{} lists no test that verifies it", row.id));
        }
        for (name, path) in row.tests {
            if !text_of(path).is_some_and(|text| has_test(path, text, name)) {
                report(PAGE, line, format!("{path} has no test `{name}`"));
            }
        }
    }
    for (path, text) in files {
        for (line, text) in numbered(text) {
            for id in ids(text).filter(|id| !defined.contains(id)) {
                report(path, line, format!("{id} is not defined in {PAGE}"));
            }
        }
    }
    violations
}

/// A table row: `| DUR-5 | the guarantee | [`a_test`](../../its/file.rs), ... |`.
struct Row<'t> {
    id: &'t str,
    verified_by: &'t str,
    /// Name and file path of each test.
    tests: Vec<(&'t str, &'t str)>,
}

impl<'t> Row<'t> {
    fn parse(line: &'t str) -> Option<Self> {
        let mut cells = line.strip_prefix("| ")?.strip_suffix(" |")?.split(" | ");
        let id = cells.next().filter(|cell| ids(cell).next() == Some(cell))?;
        let verified_by = cells.last().unwrap_or_default();
        let links = verified_by.split("[`").skip(1).filter_map(|link| link.split_once("`](../../"));
        let tests = links.filter_map(|(name, rest)| Some((name, rest.split_once(')')?.0))).collect();
        Some(Self { id, verified_by, tests })
    }
}

/// Returns whether the file defines a test called `name`. A Rust function without a test attribute does not count.
fn has_test(path: &str, text: &str, name: &str) -> bool {
    if !has_extension(path, "rs") {
        return text.contains(&format!("test(\"{name}\","));
    }
    let lines: Vec<&str> = text.lines().map(str::trim_start).collect();
    let is_definition = |line: &str| {
        line.trim_start_matches("async ")
            .strip_prefix("fn ")
            .is_some_and(|rest| rest.strip_prefix(name).is_some_and(|rest| rest.starts_with('(')))
    };
    lines.iter().enumerate().any(|(at, line)| {
        let mut above = lines[..at].iter().rev().take_while(|line| line.starts_with("#["));
        is_definition(line) && above.any(|line| line.contains("test"))
    })
}

/// Returns the guarantee ids in `line`.
fn ids(line: &str) -> impl Iterator<Item = &str> {
    let prefixes = FAMILIES.into_iter().flat_map(|family| line.match_indices(family));
    prefixes.filter_map(|(at, family)| {
        let number = line[at + family.len()..].strip_prefix('-')?;
        let digits = number.find(|c: char| !c.is_ascii_digit()).unwrap_or(number.len());
        let is_word_char = |c: char| c.is_alphanumeric() || c == '_';
        let is_whole_word = !line[..at].ends_with(is_word_char) && !number[digits..].starts_with(is_word_char);
        (digits > 0 && is_whole_word).then(|| &line[at..at + family.len() + 1 + digits])
    })
}

fn numbered(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().map(|(at, line)| (at + 1, line))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a guarantee id at run time. A literal id in this file would fail `cargo xtask tidy`, which requires every
    /// id in the code to be documented.
    fn id(number: u32) -> String {
        format!("{}-{number}", FAMILIES[0])
    }

    fn run_check(page: &str, code: &str) -> Vec<String> {
        let files = [(PAGE, page), ("a/b.rs", code), ("c.test.mjs", "test(\"it, too (x)\", async () => {});\n")];
        let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
        check(&files)
            .into_iter()
            .map(|(path, Violation { line, message })| format!("{path}:{line}: {message}"))
            .collect()
    }

    const TEST: &str = "#[test]\n#[ignore]\nfn holds() {}\n#[tokio::test]\nasync fn waits() {}\nfn helps() {}\n";

    #[test]
    fn ids_need_a_row_and_rows_need_a_test() {
        let row = |id: &str, tests: &str| format!("| {id} | It holds. | {tests} |\n");
        let good = row(&id(1), "[`holds`](../../a/b.rs), [`waits`](../../a/b.rs), [`it, too (x)`](../../c.test.mjs)");
        let code = format!("// {}: as promised.\n{TEST}", id(1));
        assert_eq!(run_check(&good, &code), [""; 0]);
        assert_eq!(run_check(&row(&id(1), "`cargo xtask test`"), &code), [""; 0]);

        let unknown = format!("{code}// See {}.\n", id(12));
        assert_eq!(run_check(&good, &unknown), [format!("a/b.rs:8: {} is not defined in {PAGE}", id(12))]);
        assert_eq!(run_check("", &code), [format!("a/b.rs:1: {} is not defined in {PAGE}", id(1))]);
        for missing in ["hold", "helps", "nowhere"] {
            let page = row(&id(1), &format!("[`{missing}`](../../a/b.rs)"));
            assert_eq!(run_check(&page, &code), [format!("{PAGE}:1: a/b.rs has no test `{missing}`")]);
        }
        assert_eq!(
            run_check(&row(&id(1), "[`holds`](../../b.rs)"), &code),
            [format!("{PAGE}:1: b.rs has no test `holds`")]
        );
        assert_eq!(
            run_check(&row(&id(1), "review"), &code),
            [format!("{PAGE}:1: {} lists no test that verifies it", id(1))]
        );
        assert_eq!(run_check(&good.repeat(2), &code), [format!("{PAGE}:2: {} is defined twice", id(1))]);
    }

    #[test]
    fn ids_match_whole_words_only() {
        let text = format!("({}, {}) x{} {}x {}", id(1), id(20), id(3), id(4), FAMILIES[0]);
        assert_eq!(ids(&text).collect::<Vec<_>>(), [id(1), id(20)]);
    }
}
