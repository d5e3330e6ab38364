//! SQL92 filter expressions over message properties.
//!
//! An expression is parsed once, when a consumer subscribes, and evaluated for each message. Properties are strings,
//! and a comparison converts a property to the type of the other operand. A failed conversion is an [`EvalError`], and
//! the message is not delivered. The logic is three-valued: a missing property is neither equal nor unequal to a value.
//!
//! Evaluation follows Apache's `filter` module, including its quirks, and is checked against golden vectors. For
//! example, if `a` is missing, `'x' <> a` is true but `a <> 'x'` is unknown.
//!
//! Invariant: [`MAX_DEPTH`] limits recursion for any expression and any properties.

mod parse;

use core::cmp::Ordering;

use skylark_core::prelude::*;

/// Maximum nesting depth of parentheses, unary operators and chained comparisons.
pub const MAX_DEPTH: usize = 64;
/// Maximum length of an expression in bytes.
pub const MAX_LEN: usize = 16 << 10;

/// A parsed expression.
#[derive(Clone, Debug, PartialEq)]
pub struct Expression(Expr);

/// A syntax error in an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// The byte offset of the error in the expression.
    pub at: usize,
    /// The cause, as a phrase to embed in a longer error message.
    pub reason: &'static str,
}

/// A type error during evaluation, such as a non-numeric property that is compared with a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvalError;

/// A node of the syntax tree.
#[derive(Clone, Debug, PartialEq)]
enum Expr {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(String),
    Property(String),
    /// Unary minus. The result is unknown unless the operand is a number.
    Negate(Box<Expr>),
    /// A property used as a condition. As in Apache's implementation, it is false if the property is present, and
    /// unknown if the property is missing.
    Cast(Box<Expr>),
    Not(Box<Expr>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
    /// `=`, or `IS NULL` if the right operand is [`Expr::Null`].
    Equal(Box<Expr>, Box<Expr>),
    Compare(CompareOp, Box<Expr>, Box<Expr>),
    In {
        property: Box<Expr>,
        values: Vec<String>,
        not: bool,
    },
    StringMatch {
        op: StringOp,
        operand: Box<Expr>,
        text: String,
        not: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompareOp {
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StringOp {
    Contains,
    StartsWith,
    EndsWith,
}

#[derive(Clone, Copy, Debug)]
enum Value<'a> {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(&'a str),
}

impl Expression {
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        if text.len() > MAX_LEN {
            return Err(ParseError { at: MAX_LEN, reason: "the expression is too long" });
        }
        parse::expression(text).map(Self)
    }

    /// Evaluates the expression to true, false or unknown (`None`). `property` looks up a message property by name.
    pub fn evaluate<'a>(&'a self, property: &impl Fn(&str) -> Option<&'a str>) -> Result<Option<bool>, EvalError> {
        as_condition(self.0.eval(property)?)
    }

    /// Returns the names of the properties that the expression references, including duplicates.
    pub fn property_names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        self.0.collect_names(&mut names);
        names
    }

    /// Returns whether a message with these properties passes the filter. Unknown results and errors do not pass.
    pub fn matches<'a>(&'a self, property: &impl Fn(&str) -> Option<&'a str>) -> bool {
        self.evaluate(property) == Ok(Some(true))
    }
}

fn as_condition(value: Value<'_>) -> Result<Option<bool>, EvalError> {
    match value {
        Value::Null => Ok(None),
        Value::Bool(value) => Ok(Some(value)),
        _ => Err(EvalError),
    }
}

impl Expr {
    fn collect_names<'a>(&'a self, names: &mut Vec<&'a str>) {
        match self {
            Self::Property(name) => names.push(name),
            Self::Negate(operand)
            | Self::Cast(operand)
            | Self::Not(operand)
            | Self::In { property: operand, .. }
            | Self::StringMatch { operand, .. } => operand.collect_names(names),
            Self::And(all) | Self::Or(all) => all.iter().for_each(|expr| expr.collect_names(names)),
            Self::Equal(left, right) | Self::Compare(_, left, right) => {
                left.collect_names(names);
                right.collect_names(names);
            }
            Self::Null | Self::Bool(_) | Self::Int(_) | Self::Long(_) | Self::Double(_) | Self::Text(_) => {}
        }
    }

    fn eval<'a>(&'a self, property: &impl Fn(&str) -> Option<&'a str>) -> Result<Value<'a>, EvalError> {
        let to_value = |value: Option<bool>| value.map_or(Value::Null, Value::Bool);
        Ok(match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Int(value) => Value::Int(*value),
            Self::Long(value) => Value::Long(*value),
            Self::Double(value) => Value::Double(*value),
            Self::Text(text) => Value::Text(text),
            Self::Property(name) => property(name).map_or(Value::Null, Value::Text),
            Self::Negate(operand) => match operand.eval(property)? {
                Value::Int(value) => Value::Int(value.wrapping_neg()),
                Value::Long(value) => Value::Long(value.wrapping_neg()),
                Value::Double(value) => Value::Double(-value),
                _ => Value::Null,
            },
            Self::Cast(operand) => match operand.eval(property)? {
                Value::Null => Value::Null,
                _ => Value::Bool(false),
            },
            Self::Not(operand) => to_value(as_condition(operand.eval(property)?)?.map(|value| !value)),
            Self::And(all) => to_value(eval_logical(all, false, property)?),
            Self::Or(any) => to_value(eval_logical(any, true, property)?),
            Self::Equal(left, right) => to_value(equal(left.eval(property)?, right.eval(property)?)?),
            Self::Compare(order, left, right) => match (left.eval(property)?, right.eval(property)?) {
                (Value::Null, _) | (_, Value::Null) => Value::Null,
                (left, right) => Value::Bool(order.matches(compare_numbers(left, right)?)),
            },
            Self::In { property: operand, values, not } => match operand.eval(property)? {
                Value::Text(text) => Value::Bool(values.iter().any(|value| value == text) != *not),
                _ => Value::Null,
            },
            Self::StringMatch { op, operand, text: part, not } => match operand.eval(property)? {
                Value::Text(text) if !part.is_empty() => Value::Bool(op.matches(text, part) != *not),
                _ => Value::Bool(false),
            },
        })
    }
}

/// Evaluates AND or OR with three-valued logic. `short_circuit` is the operand value that decides the result at once:
/// `false` for AND, and `true` for OR. If no operand has that value, any unknown operand makes the result unknown.
fn eval_logical<'a>(
    operands: &'a [Expr],
    short_circuit: bool,
    property: &impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<bool>, EvalError> {
    let mut result = Some(!short_circuit);
    for expr in operands {
        match as_condition(expr.eval(property)?)? {
            Some(value) if value == short_circuit => return Ok(Some(short_circuit)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result)
}

fn equal(left: Value<'_>, right: Value<'_>) -> Result<Option<bool>, EvalError> {
    match (left, right) {
        (Value::Null, Value::Null) => Ok(Some(true)),
        (Value::Null, _) => Ok(None),
        (_, Value::Null) => Ok(Some(false)),
        _ => Ok(Some(compare(left, right)? == Ordering::Equal)),
    }
}

/// Compares operands for `<`, `<=`, `>` and `>=`, which treat two strings as numbers.
fn compare_numbers(left: Value<'_>, right: Value<'_>) -> Result<Ordering, EvalError> {
    match (left, right) {
        (Value::Text(left), Value::Text(right)) => Ok(parse_double(left)?.total_cmp(&parse_double(right)?)),
        _ => compare(left, right),
    }
}

/// Compares two values after converting a string to the other operand's type and widening numbers. Incompatible types
/// compare as `Less`, as in Apache's implementation.
fn compare(left: Value<'_>, right: Value<'_>) -> Result<Ordering, EvalError> {
    Ok(match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => left.cmp(&right),
        (Value::Text(left), Value::Text(right)) => left.cmp(right),
        (Value::Text(left), Value::Bool(right)) => left.eq_ignore_ascii_case("true").cmp(&right),
        // Apache's implementation casts the boolean to a string in this case, and the cast throws an exception.
        (Value::Bool(_), Value::Text(_)) => return Err(EvalError),
        (Value::Int(left), Value::Int(right)) => left.cmp(&right),
        (Value::Int(left), Value::Text(right)) => left.cmp(&parse_integer(right)?),
        (Value::Text(left), Value::Int(right)) => parse_integer::<i32>(left)?.cmp(&right),
        (Value::Long(left), Value::Text(right)) => left.cmp(&parse_integer(right)?),
        (Value::Text(left), Value::Long(right)) => parse_integer::<i64>(left)?.cmp(&right),
        (Value::Long(left), Value::Long(right)) => left.cmp(&right),
        (Value::Int(left), Value::Long(right)) => i64::from(left).cmp(&right),
        (Value::Long(left), Value::Int(right)) => left.cmp(&i64::from(right)),
        (Value::Double(left), Value::Text(right)) => left.total_cmp(&parse_double(right)?),
        (Value::Text(left), Value::Double(right)) => parse_double(left)?.total_cmp(&right),
        (Value::Double(left), Value::Double(right)) => left.total_cmp(&right),
        (Value::Double(left), Value::Int(right)) => left.total_cmp(&f64::from(right)),
        (Value::Int(left), Value::Double(right)) => f64::from(left).total_cmp(&right),
        #[expect(clippy::cast_precision_loss, reason = "matches Java's widening conversion")]
        (Value::Double(left), Value::Long(right)) => left.total_cmp(&(right as f64)),
        #[expect(clippy::cast_precision_loss, reason = "matches Java's widening conversion")]
        (Value::Long(left), Value::Double(right)) => (left as f64).total_cmp(&right),
        _ => Ordering::Less,
    })
}

/// Parses an integer like Java's `Integer.valueOf` and `Long.valueOf`: an optional sign followed by digits.
fn parse_integer<N: core::str::FromStr>(text: &str) -> Result<N, EvalError> {
    text.parse().map_err(|_| EvalError)
}

/// Parses a number like Java's `Double.valueOf`, which allows surrounding whitespace and a type suffix. Hexadecimal
/// numbers are not supported.
fn parse_double(text: &str) -> Result<f64, EvalError> {
    let text = text.trim_matches(|c| c <= ' ');
    let (sign, digits) = match text.as_bytes().first() {
        Some(b'-') => (-1.0, &text[1..]),
        Some(b'+') => (1.0, &text[1..]),
        _ => (1.0, text),
    };
    match digits {
        "NaN" => return Ok(f64::NAN),
        "Infinity" => return Ok(sign * f64::INFINITY),
        _ => {}
    }
    let digits = digits.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(digits);
    let plain = |b: u8| b.is_ascii_digit() || matches!(b, b'.' | b'e' | b'E' | b'+' | b'-');
    if digits.starts_with(['+', '-']) || !digits.bytes().all(plain) {
        return Err(EvalError);
    }
    digits.parse::<f64>().map(|value| sign * value).map_err(|_| EvalError)
}

impl CompareOp {
    fn matches(self, order: Ordering) -> bool {
        match self {
            Self::Less => order.is_lt(),
            Self::LessEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterEqual => order.is_ge(),
        }
    }
}

impl StringOp {
    fn matches(self, text: &str, part: &str) -> bool {
        match self {
            Self::Contains => text.contains(part),
            Self::StartsWith => text.starts_with(part),
            Self::EndsWith => text.ends_with(part),
        }
    }
}
