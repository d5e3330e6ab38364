//! Tests SQL92 filters against the results of Apache RocketMQ's implementation, and with arbitrary input.

use proptest::prelude::*;
use serde_json::Value;
use skylark_broker::sql::{EvalError, Expression, MAX_DEPTH, MAX_LEN};

use crate::golden;

fn evaluate(text: &str, properties: &Value) -> Value {
    let Ok(expression) = Expression::parse(text) else { return "parse-error".into() };
    match expression.evaluate(&|name: &str| properties[name].as_str()) {
        Ok(Some(value)) => value.into(),
        Ok(None) => Value::Null,
        Err(EvalError) => "error".into(),
    }
}

/// Apache RocketMQ parses only a prefix of these expressions and ignores the rest, so a consumer would receive the
/// wrong messages. Skylark rejects them.
const PARTIALLY_PARSED: [&str; 3] = ["a LIKE 'x%'", "a + 1 > 2", "a = 007"];

#[test]
fn results_match_apache() {
    let vector = golden::vector("sql92-eval-cases");
    let cases = vector["fields"]["cases"].as_array().expect("a list");
    assert!(cases.len() > 40);
    for case in cases {
        let text = case["expression"].as_str().expect("text");
        if PARTIALLY_PARSED.contains(&text) {
            assert_eq!(evaluate(text, &case["properties"]), "parse-error", "{text}");
            continue;
        }
        assert_eq!(evaluate(text, &case["properties"]), case["result"], "{text} with {}", case["properties"]);
    }
}

#[test]
fn grammar_edge_cases() {
    let properties = serde_json::json!({ "a": "5", "b": " 5.0d ", "s": "it's", "IN2": "x" });
    for (text, expected) in [
        ("a = 5 -- the rest of this line\n AND b = 5.0", Value::from(true)),
        ("a /* of (all) * / things */ = 5", true.into()),
        ("a > 4 AND a < 6 AND NOT (a = 4) AND a NOT BETWEEN 6 AND 7", true.into()),
        // NOT binds tighter than =.
        ("NOT a = 4", false.into()),
        ("a NOT BETWEEN 7 AND 6", true.into()),
        ("b > 4.5 and B > 4.5", Value::Null),
        ("s IN ('x', 'it''s') or missing = 'x'", true.into()),
        ("s IN ('x') or missing = 'x'", Value::Null),
        ("IN2 = 'x'", true.into()),
        ("(a) = 5 AND (NOT (a = 6))", true.into()),
        ("a = -5", false.into()),
        ("-a = 5", Value::Null),
        ("a = 'x' = TRUE", false.into()),
        ("a > 3 > 2", "parse-error".into()),
        ("order-id = 5", "parse-error".into()),
        ("a = 5 s = 'x'", "parse-error".into()),
        ("a = 5, s = 'x'", "parse-error".into()),
        ("(a = 5) )", "parse-error".into()),
        ("a = NULL", "parse-error".into()),
        ("NULL", Value::Null),
        ("5", "parse-error".into()),
        ("a = 9223372036854775808", "parse-error".into()),
        ("a = 3000000000", false.into()),
        ("a = 'open", "parse-error".into()),
        ("(a = 5", "parse-error".into()),
        ("a IN ('x'", "parse-error".into()),
        ("a BETWEEN 1", "parse-error".into()),
        ("a IS 5", "parse-error".into()),
        ("'x' IN ('x')", "parse-error".into()),
        ("TRUE = 5", "parse-error".into()),
        ("", "parse-error".into()),
    ] {
        assert_eq!(evaluate(text, &properties), expected, "{text}");
    }
}

#[test]
fn depth_and_length_are_limited() {
    // This test covers guarantee SEC-8.
    let deep = |n: usize| format!("{}a{} = 'x'", "(".repeat(n), ")".repeat(n));
    assert!(Expression::parse(&deep(MAX_DEPTH - 1)).is_ok());
    assert_eq!(
        Expression::parse(&deep(MAX_DEPTH + 1)).expect_err("too deep").reason,
        "the expression is nested too deeply"
    );
    assert!(Expression::parse(&"NOT ".repeat(MAX_DEPTH + 1)).is_err());
    assert!(Expression::parse(&format!("a{}", " = a".repeat(4000))).is_err());
    assert!(Expression::parse(&format!("a = 'x'{}", " OR a = 'x'".repeat(1000))).is_ok());
    assert!(Expression::parse(&" ".repeat(MAX_LEN + 1)).is_err());
}

proptest! {
    #[test]
    fn random_expressions_do_not_panic(
        text in "([ab]|'[^']{0,3}'|[0-9.]{1,3}|[<>=(),+*/\n -]{1,2}| (NOT|AND|OR|IN|IS|NULL|TRUE|BETWEEN|CONTAINS) ){0,40}",
        value in ".{0,4}",
    ) {
        // This test covers guarantee SEC-16.
        if let Ok(expression) = Expression::parse(&text) {
            let _ = expression.matches(&|name: &str| (name == "a").then_some(value.as_str()));
        }
    }

    #[test]
    fn arbitrary_text_does_not_panic(text in ".{0,60}") {
        let _ = Expression::parse(&text);
    }
}
