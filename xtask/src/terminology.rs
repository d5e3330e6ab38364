//! The part of `cargo xtask tidy` that keeps nonstandard terms and British spellings out of Rust and Markdown files.
//!
//! Terms match as whole words in any letter case, also inside identifiers and across a line break. Words that are
//! common in ordinary technical English, such as "letter" and "room", are left to reviewers.

use crate::tidy::{Violation, has_extension};

/// This file, which is exempt because it lists the terms.
const THIS_FILE: &str = "xtask/src/terminology.rs";

/// The rejected forms of each term, and the standard term to use instead.
const TERMS: &[(&[&str], &str)] = &[
    (&["anew"], "again, rebuilt or restarted"),
    (&["folder", "folders"], "directory"),
    (&["for good"], "permanently"),
    (&["for who"], "for users who"),
    (&["if not said", "without a word"], "by default"),
    (&["in earnest"], "in production"),
    (&["in good order"], "cleanly or gracefully"),
    (&["in vain"], "unsuccessfully"),
    (&["mend", "mends", "mended", "mending"], "repair, fix or heal"),
    (&["put aside", "puts aside", "putting aside"], "dead-letter or quarantine"),
    (&["rotten"], "corrupt"),
    (&["sign of life", "signs of life"], "heartbeat"),
    (&["stranger", "strangers"], "unverified connection or unauthenticated client"),
    (&["the medium"], "storage or storage backend"),
    (&["under way"], "in flight or in progress"),
    (&["yardstick"], "baseline"),
    (&["acknowledgement", "acknowledgements"], "acknowledgment"),
    (&["behaviour", "behaviours", "behavioural"], "behavior"),
    (&["colour", "colours", "coloured", "colouring"], "color"),
    (&["dialled"], "dialed"),
    (&["dialling"], "dialing"),
    (&["flavour", "flavours", "flavoured"], "flavor"),
    (&["licence", "licences"], "license"),
];

/// Ordinary English phrases that the terminology check allows, although they start with a banned term.
const ALLOWED: &[&str] = &[
    "for good measure",
    "for good performance",
    "for good reason",
    "for good reasons",
    "stranger than",
    "the medium size",
    "the medium sized",
    "the medium term",
    "without a word boundary",
];

pub(crate) fn check(path: &str, text: &str) -> Vec<Violation> {
    if path == THIS_FILE || !(has_extension(path, "rs") || has_extension(path, "md")) {
        return Vec::new();
    }
    let words = split_words(text);
    let terms: Vec<(&str, &str)> =
        TERMS.iter().flat_map(|(forms, standard)| forms.iter().map(|form| (*form, *standard))).collect();
    let mut violations = Vec::new();
    for (at, word) in words.iter().enumerate() {
        // Compare first letters before whole phrases, for speed: tidy is an unoptimized build and checks every word in
        // the repository.
        let initial = word.text.as_bytes()[0].to_ascii_lowercase();
        for (form, standard) in &terms {
            if form.as_bytes()[0] == initial
                && starts_with(&words[at..], form)
                && !ALLOWED.iter().any(|phrase| starts_with(&words[at..], phrase))
            {
                let message = format!("`{form}` is not the project's term; write {standard}");
                violations.push(Violation { line: word.line, message });
            }
        }
    }
    violations
}

/// A word of prose, or one part of an identifier.
struct Word<'a> {
    text: &'a str,
    line: usize,
    /// Whether the word continues a phrase, because no punctuation separates it from the previous word.
    continues_phrase: bool,
}

/// Splits `text` at every character that is not an ASCII letter, and between the parts of a camel-case name.
fn split_words(text: &str) -> Vec<Word<'_>> {
    let mut words = Vec::new();
    let mut continues_phrase = false;
    for (i, line) in text.lines().enumerate() {
        let line = line.trim_start().trim_start_matches(['/', '!']);
        continues_phrase &= !line.is_empty();
        let bytes = line.as_bytes();
        let mut at = 0;
        while at < bytes.len() {
            let start = at;
            at += 1;
            if !bytes[start].is_ascii_alphabetic() {
                continues_phrase &= matches!(bytes[start], b' ' | b'_' | b'-');
                continue;
            }
            while at < bytes.len() && bytes[at].is_ascii_alphabetic() && !starts_camel_case_part(bytes, at) {
                at += 1;
            }
            words.push(Word { text: &line[start..at], line: i + 1, continues_phrase });
            continues_phrase = true;
        }
    }
    words
}

/// Returns whether the letter at `at`, which follows another letter, starts a word, as `C` does in `byColor` and
/// `RGBColor`.
fn starts_camel_case_part(bytes: &[u8], at: usize) -> bool {
    bytes[at].is_ascii_uppercase()
        && (bytes[at - 1].is_ascii_lowercase() || bytes.get(at + 1).is_some_and(u8::is_ascii_lowercase))
}

fn starts_with(words: &[Word<'_>], phrase: &str) -> bool {
    phrase.split(' ').enumerate().all(|(i, part)| {
        words.get(i).is_some_and(|word| word.text.eq_ignore_ascii_case(part) && (i == 0 || word.continues_phrase))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        check(path, text).iter().map(|violation| violation.line).collect()
    }

    #[test]
    fn violation_names_the_standard_term() {
        let message = "`behaviour` is not the project's term; write behavior".to_owned();
        assert_eq!(check("a.md", "# 云雀\n\nBehaviour differs.\n"), [Violation { line: 3, message }]);
    }

    #[test]
    fn terms_are_found_inside_identifiers() {
        let text =
            "fn open_anew() {}\nstruct StrangerLimit;\nconst SIGN_OF_LIFE_MS: u8 = 1;\ntype RGBColour = PutAside;\n";
        assert_eq!(lines("a.rs", text), [1, 2, 3, 4, 4]);
    }

    #[test]
    fn phrases_are_found_across_line_breaks() {
        assert_eq!(lines("a.rs", "    /// Stops in good\n    /// order.\n"), [1]);
        assert_eq!(lines("a.md", "It is gone for\ngood.\n"), [1]);
    }

    #[test]
    fn ordinary_english_and_frozen_names_are_accepted() {
        for text in [
            "Amend, recommended, AMENDED and tremendous contain a term but are other words.",
            "The limit exists for good reason. A medium load. Letters and digits. A dead letter.",
            "It is what the caller waits for. Good replicas respond.",
            "# What to look for\n\nGood replicas respond.",
            "`BodyTrouble`, `ConsumerEvent::Trouble`, `Place`, `until: \"kept\"`, `rot`, `parted-1/`, `aNewName`",
        ] {
            assert_eq!(check("a.md", text), [], "{text}");
        }
    }

    #[test]
    fn only_rust_and_markdown_are_checked() {
        assert_eq!(lines("a.ts", "const colour = 1;\n"), [0; 0]);
    }
}
