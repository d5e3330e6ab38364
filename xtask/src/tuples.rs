//! Rejects a statement that binds or assigns several values through a tuple expression.
//!
//! Each value gets its own statement. `mem::swap` exchanges two values. A pattern that can fail, as in `if let` or
//! `let else`, tests one condition and is allowed.

use crate::tidy::{Violation, code_lines, has_extension};

pub(crate) fn check(path: &str, text: &str) -> Vec<Violation> {
    if !has_extension(path, "rs") {
        return Vec::new();
    }
    let lines: Vec<String> = code_lines(text).map(|(_, code)| code).collect();
    let code = lines.join("\n");
    let packed = code.match_indices(") =").filter(|(at, _)| is_packed(&code[..*at], code[at + 3..].trim_start()));
    let message = "this statement packs several values into a tuple; give each its own statement";
    packed.map(|(at, _)| Violation { line: code[..at].split('\n').count(), message: message.to_owned() }).collect()
}

/// Returns whether an assignment is packed. `before` ends within its pattern, and `value` starts with its value.
fn is_packed(before: &str, value: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or_default();
    let is_exempt = ["if let ", "while let ", "&& let ", "const ", "static "].iter().any(|word| line.contains(word));
    if is_exempt || !value.starts_with('(') {
        return false;
    }
    let mut depth = 0;
    let mut has_comma = false;
    for (at, c) in value.char_indices() {
        depth += i32::from("([{".contains(c)) - i32::from(")]}".contains(c));
        has_comma |= c == ',' && depth == 1;
        if depth == 0 {
            return has_comma && value[at + 1..].trim_start().starts_with([';', ',', ')', '}']);
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tuple_expressions_are_reported() {
        let lines = |text| check("a.rs", text).into_iter().map(|violation| violation.line).collect::<Vec<_>>();
        assert_eq!(lines("let (a, b) = (1, f(2, 3));\n(s.a, s.b) =\n    (a, b);\nX => (a, b) = (0, 1),"), [1, 2, 4]);
        let allowed = "let (a, b) = f(1, 2);\nlet (Some(a), 1) = (a, b) else { return };\nif let (1, 2) = (a, b) {}\n\
                       let (a, b) = (f(1, 2)).unzip();\nassert!(f(a) == (1, 2));";
        assert_eq!(lines(allowed), [0; 0]);
    }
}
