//! Escapes untrusted text for terminal output. Names, tags, keys, bodies and error remarks come from the network and
//! can contain anything.
//!
//! Invariant: untrusted text cannot end a line, send terminal control sequences or change the text direction. Text in a
//! line or a table cell goes through [`line()`], JSON through [`json()`], and log output through [`log_fields`].

use std::fmt::Write as _;

use serde_json::Value;
pub use skylark_core::text_encoding::escape_line as line;
use skylark_core::text_encoding::is_layout_control;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::debug_fn;

/// Escapes multi-line text, such as a consumer's stack traces, preserving its line breaks.
pub fn lines(text: &str) -> String {
    text.lines().map(|part| line(&part.replace('\t', "    "))).collect::<Vec<_>>().join("\n")
}

/// Returns a log formatter that escapes every field. The default `tracing` formatter escapes only the message.
pub fn log_fields() -> impl for<'a> FormatFields<'a> + 'static {
    debug_fn(|out, field, value| {
        let text = line(&format!("{value:?}"));
        if field.name() == "message" { write!(out, "{text}") } else { write!(out, "{field}={text}") }
    })
    .delimited(" ")
}

/// Formats `value` as one line of escaped JSON.
pub fn json(value: &Value) -> String {
    json_text(&value.to_string())
}

/// Replaces control and bidirectional characters in serialized JSON with `\u` escapes. The replaced characters can
/// occur only inside JSON strings, so the result parses to the same value.
pub fn json_text(json: &str) -> String {
    let needs_escape = |c: char| matches!(c, '\u{7f}'..='\u{9f}') || is_layout_control(c);
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        if needs_escape(c) {
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Contains escape sequences, line breaks and bidirectional overrides.
    const HOSTILE: &str = "a\u{1b}[2Jb\r\nc\u{9b}31m\u{7f}\u{202e}d\u{2066}\u{200f}\u{61c}\u{2028}\0";

    fn is_harmless(text: &str) -> bool {
        !text.chars().any(|c| {
            c.is_control()
                || matches!(c, '\u{61c}' | '\u{200e}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        })
    }

    #[test]
    fn output_contains_no_control_characters() {
        assert!(is_harmless(&line(HOSTILE)), "{:?}", line(HOSTILE));
        assert_eq!(lines("at\n\tb\u{1b}"), "at\n    b\\u{1b}");
        let value = serde_json::json!({ HOSTILE: [HOSTILE] });
        let text = json(&value);
        assert!(is_harmless(&text), "{text:?}");
        assert_eq!(serde_json::from_str::<Value>(&text).expect("JSON"), value);
    }

    #[test]
    fn log_fields_cannot_inject_lines() {
        let dir = skylark_file_store::faulty::TempDir::new();
        std::fs::create_dir_all(&dir.0).expect("creates the directory");
        let file = dir.0.join("log");
        let writer = std::sync::Arc::new(std::fs::File::create(&file).expect("creates the file"));
        let log = tracing_subscriber::fmt().with_writer(writer).with_ansi(false).without_time().compact();
        tracing::subscriber::with_default(log.with_target(false).fmt_fields(log_fields()).finish(), || {
            tracing::warn!(address = %HOSTILE, name = ?"a \"b\"", text = HOSTILE, count = 2, "received {HOSTILE}");
        });
        let log = std::fs::read_to_string(file).expect("text");
        assert!(log.strip_suffix('\n').is_some_and(is_harmless), "{log:?}");
        assert!(log.contains(r#" name="a \"b\"" text="#) && log.ends_with(" count=2\n"), "{log:?}");
    }

    #[test]
    fn harmless_text_is_not_escaped() {
        assert_eq!(line(r#"{"who": "Ann's"}"#), r#"{"who": "Ann's"}"#);
        assert_eq!(line("two\nlines, \u{1b}[2J, \\\""), r#"two\nlines, \u{1b}[2J, \""#);
        let ordinary = "{\"a\":\"x\\\"y\"} \u{4f60}\u{3000}\u{597d}\u{a0}\u{1f469}\u{200d}\u{1f4bb} e\u{301}";
        assert_eq!(line(ordinary), ordinary);
        assert_eq!(line(r"[a\u{1b}] in C:\x"), r"[a\u{1b}] in C:\x");
        assert_eq!(json(&serde_json::json!("\u{fc}\u{1f426}")), "\"\u{fc}\u{1f426}\"");
    }
}
