//! A recursive descent parser for SQL92 filter expressions, with one token of lookahead.
//!
//! Precedence from lowest to highest: OR, AND, equality, comparison, unary, primary.
//!
//! Text after a complete expression is an error. Apache's parser ignores such text, so it reads `a LIKE 'x%'` as just
//! `a`, and the consumer silently receives the wrong messages.

use core::cmp::Ordering;

use super::{CompareOp, Expr, MAX_DEPTH, ParseError, StringOp, compare};
use skylark_core::prelude::*;

/// Parses a boolean expression.
pub(super) fn expression(text: &str) -> Result<Expr, ParseError> {
    let mut parser = Parser { text, at: 0, start: 0, token: Token::End, depth: 0 };
    parser.advance()?;
    let expr = parser.or()?;
    let condition = parser.condition(expr)?;
    if parser.token != Token::End {
        return parser.error("unexpected text after the expression; join conditions with AND or OR");
    }
    Ok(condition)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    End,
    Word(&'a str),
    Integer(&'a str),
    Float(&'a str),
    /// A string literal, including its quotes.
    Text(&'a str),
    Symbol(&'static str),
}

struct Parser<'a> {
    text: &'a str,
    /// The byte offset after the current token.
    at: usize,
    /// The byte offset of the current token.
    start: usize,
    token: Token<'a>,
    depth: usize,
}

const SYMBOLS: [&str; 11] = ["<>", "<=", ">=", "=", "<", ">", "(", ")", ",", "+", "-"];
const KEYWORDS: [&str; 12] =
    ["NOT", "AND", "OR", "BETWEEN", "IN", "TRUE", "FALSE", "NULL", "IS", "CONTAINS", "STARTSWITH", "ENDSWITH"];

impl Parser<'_> {
    fn error<T>(&self, reason: &'static str) -> Result<T, ParseError> {
        Err(ParseError { at: self.start, reason })
    }

    /// Reads the next token.
    fn advance(&mut self) -> Result<(), ParseError> {
        self.skip_whitespace();
        self.start = self.at;
        let rest = &self.text[self.at..];
        let count = |from: usize, predicate: fn(u8) -> bool| {
            rest.as_bytes()[from..].iter().take_while(|b| predicate(**b)).count()
        };
        let (token, len) = match rest.as_bytes().first() {
            None => (Token::End, 0),
            Some(b'\'') => {
                let mut end = 1;
                loop {
                    match rest[end..].find('\'') {
                        None => return self.error("unterminated string literal"),
                        Some(n) if rest[end + n + 1..].starts_with('\'') => end += n + 2,
                        Some(n) => break (Token::Text(&rest[..=end + n]), end + n + 1),
                    }
                }
            }
            Some(b'0'..=b'9' | b'.') => {
                let digits = count(0, |b| b.is_ascii_digit());
                let mut end = digits;
                if rest[end..].starts_with('.') && (digits > 0 || count(end + 1, |b| b.is_ascii_digit()) > 0) {
                    end += 1 + count(end + 1, |b| b.is_ascii_digit());
                }
                let mut exponent = end;
                if end > 0 && rest[end..].starts_with(['e', 'E']) {
                    exponent += 1 + usize::from(rest[end + 1..].starts_with(['+', '-']));
                }
                if exponent > end && count(exponent, |b| b.is_ascii_digit()) > 0 {
                    end = exponent + count(exponent, |b| b.is_ascii_digit());
                }
                if end == 0 {
                    return self.error("expected a number, a string, a property or an opening parenthesis");
                } else if end > digits {
                    (Token::Float(&rest[..end]), end)
                } else if rest.starts_with('0') {
                    (Token::Integer("0"), 1)
                } else {
                    (Token::Integer(&rest[..end]), end + usize::from(rest[end..].starts_with(['l', 'L'])))
                }
            }
            Some(b) if is_identifier_start(*b) => {
                let len = count(0, |b| is_identifier_start(b) || b.is_ascii_digit());
                (Token::Word(&rest[..len]), len)
            }
            Some(_) => match SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
                Some(symbol) => (Token::Symbol(symbol), symbol.len()),
                None => return self.error("unexpected character"),
            },
        };
        self.token = token;
        self.at += len;
        Ok(())
    }

    /// Skips whitespace and comments. An unterminated comment is not skipped.
    fn skip_whitespace(&mut self) {
        loop {
            let rest = &self.text[self.at..];
            let spaces = rest.len() - rest.trim_start_matches([' ', '\t', '\n', '\r', '\u{c}']).len();
            let rest = &rest[spaces..];
            let comment = match rest.as_bytes().first_chunk() {
                Some(b"--") => rest.find(['\n', '\r']).map(|n| n + 1),
                Some(b"/*") => rest[2..].find("*/").map(|n| n + 4),
                _ => None,
            };
            self.at += spaces + comment.unwrap_or(0);
            if comment.is_none() {
                return;
            }
        }
    }

    fn is_word(&self, keyword: &str) -> bool {
        matches!(self.token, Token::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    fn eat_keyword(&mut self, keyword: &str) -> Result<bool, ParseError> {
        let found = self.is_word(keyword);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn eat_symbol(&mut self, symbol: &str) -> Result<bool, ParseError> {
        let found = self.token == Token::Symbol(SYMBOLS.iter().find(|s| **s == symbol).copied().unwrap_or_default());
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, ParseError>) -> Result<T, ParseError> {
        if self.depth == MAX_DEPTH {
            return self.error("the expression is nested too deeply");
        }
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        result
    }

    /// Converts `expr` to a condition. Boolean expressions and bare properties are accepted, and any other value is an
    /// error.
    fn condition(&self, expr: Expr) -> Result<Expr, ParseError> {
        match expr {
            Expr::Property(_) => Ok(Expr::Cast(Box::new(expr))),
            expr if is_condition(&expr) => Ok(expr),
            _ => self.error("expected a condition but found a value; add a comparison"),
        }
    }

    fn or(&mut self) -> Result<Expr, ParseError> {
        self.chain("OR", Expr::Or, |parser| parser.chain("AND", Expr::And, Self::equality))
    }

    fn chain(
        &mut self,
        keyword: &str,
        combine: fn(Vec<Expr>) -> Expr,
        read: fn(&mut Self) -> Result<Expr, ParseError>,
    ) -> Result<Expr, ParseError> {
        let first = read(self)?;
        if !self.is_word(keyword) {
            return Ok(first);
        }
        let mut operands = alloc::vec![self.condition(first)?];
        while self.eat_keyword(keyword)? {
            let next = read(self)?;
            operands.push(self.condition(next)?);
        }
        Ok(combine(operands))
    }

    fn equality(&mut self) -> Result<Expr, ParseError> {
        let mut left = self.comparison()?;
        let mut chained = 0;
        loop {
            left = if self.eat_symbol("=")? {
                let right = self.comparison()?;
                self.equal(left, right)?
            } else if self.eat_symbol("<>")? {
                let right = self.comparison()?;
                Expr::Not(Box::new(self.equal(left, right)?))
            } else if self.eat_keyword("IS")? {
                let not = self.eat_keyword("NOT")?;
                if !self.eat_keyword("NULL")? {
                    return self.error("expected NULL after IS");
                }
                let equal = Expr::Equal(Box::new(left), Box::new(Expr::Null));
                if not { Expr::Not(Box::new(equal)) } else { equal }
            } else {
                return Ok(left);
            };
            chained += 1;
            if chained == MAX_DEPTH {
                return self.error("the expression is nested too deeply");
            }
        }
    }

    fn equal(&self, left: Expr, right: Expr) -> Result<Expr, ParseError> {
        if matches!(left, Expr::Null) || matches!(right, Expr::Null) {
            return self.error("cannot compare with NULL; use IS NULL or IS NOT NULL");
        }
        let constant = matches!(right, Expr::Int(_) | Expr::Long(_) | Expr::Double(_) | Expr::Text(_));
        if matches!(left, Expr::Bool(_)) && constant {
            return self.error("cannot compare a Boolean value (TRUE or FALSE) with a number or a string");
        }
        Ok(Expr::Equal(Box::new(left), Box::new(right)))
    }

    fn comparison(&mut self) -> Result<Expr, ParseError> {
        let mut left = self.unary()?;
        let operators = [
            (">=", CompareOp::GreaterEqual),
            (">", CompareOp::Greater),
            ("<=", CompareOp::LessEqual),
            ("<", CompareOp::Less),
        ];
        let mut chained = 0;
        'next: loop {
            chained += 1;
            if chained > MAX_DEPTH {
                return self.error("the expression is nested too deeply");
            }
            for (symbol, compare_op) in operators {
                if self.eat_symbol(symbol)? {
                    let right = self.unary()?;
                    left = self.relational(compare_op, left, right)?;
                    continue 'next;
                }
            }
            // NOT is valid here only before a string operator, BETWEEN or IN. Otherwise the parser backtracks.
            let saved = (self.at, self.start, self.token);
            let not = self.eat_keyword("NOT")?;
            for (word, op) in [
                ("CONTAINS", StringOp::Contains),
                ("STARTSWITH", StringOp::StartsWith),
                ("ENDSWITH", StringOp::EndsWith),
            ] {
                if self.eat_keyword(word)? {
                    left = Expr::StringMatch { op, operand: Box::new(left), text: self.text()?, not };
                    continue 'next;
                }
            }
            if self.eat_keyword("BETWEEN")? {
                left = self.between(left, not)?;
            } else if self.eat_keyword("IN")? {
                left = self.in_list(left, not)?;
            } else {
                (self.at, self.start, self.token) = saved;
                return Ok(left);
            }
        }
    }

    fn relational(&self, op: CompareOp, left: Expr, right: Expr) -> Result<Expr, ParseError> {
        let number = |expr: &Expr| {
            let value = matches!(expr, Expr::Int(_) | Expr::Long(_) | Expr::Double(_));
            value || matches!(expr, Expr::Property(_) | Expr::Negate(_))
        };
        if !number(&left) || !number(&right) {
            return self.error("the operands of <, <=, >, >= and BETWEEN must be numbers or properties");
        }
        Ok(Expr::Compare(op, Box::new(left), Box::new(right)))
    }

    fn between(&mut self, value: Expr, not: bool) -> Result<Expr, ParseError> {
        let low = self.unary()?;
        if !self.eat_keyword("AND")? {
            return self.error("expected AND between the bounds of BETWEEN");
        }
        let high = self.unary()?;
        let order = match (constant(&high), constant(&low)) {
            (Some(high), Some(low)) => compare(high, low).ok(),
            _ => Some(Ordering::Equal),
        };
        if !not && order.is_none_or(Ordering::is_lt) {
            return self.error("the lower bound of BETWEEN is greater than the upper bound");
        }
        let (low_op, high_op) =
            if not { (CompareOp::Less, CompareOp::Greater) } else { (CompareOp::GreaterEqual, CompareOp::LessEqual) };
        let both = alloc::vec![self.relational(low_op, value.clone(), low)?, self.relational(high_op, value, high)?];
        Ok(if not { Expr::Or(both) } else { Expr::And(both) })
    }

    fn in_list(&mut self, property: Expr, not: bool) -> Result<Expr, ParseError> {
        if !matches!(property, Expr::Property(_)) {
            return self.error("the left operand of IN must be a property");
        }
        if !self.eat_symbol("(")? {
            return self.error("expected a list in parentheses after IN");
        }
        let mut values = alloc::vec![self.text()?];
        while self.eat_symbol(",")? {
            values.push(self.text()?);
        }
        if !self.eat_symbol(")")? {
            return self.error("expected a closing parenthesis after the IN list");
        }
        Ok(Expr::In { property: Box::new(property), values, not })
    }

    fn unary(&mut self) -> Result<Expr, ParseError> {
        if self.eat_symbol("+")? {
            self.nested(Self::unary)
        } else if self.eat_symbol("-")? {
            Ok(Expr::Negate(Box::new(self.nested(Self::unary)?)))
        } else if self.eat_keyword("NOT")? {
            let expr = self.nested(Self::unary)?;
            Ok(Expr::Not(Box::new(self.condition(expr)?)))
        } else {
            self.primary()
        }
    }

    fn primary(&mut self) -> Result<Expr, ParseError> {
        let expr = match self.token {
            Token::Text(_) => return self.text().map(Expr::Text),
            Token::Integer(digits) => match digits.parse::<i64>() {
                Ok(value) => i32::try_from(value).map_or(Expr::Long(value), Expr::Int),
                Err(_) => return self.error("the number is too large"),
            },
            // Apache checks the range against `Double.MIN_VALUE`, the smallest positive double, so it rejects 0.0.
            Token::Float(digits) => match digits.parse::<f64>() {
                Ok(value) if value.is_finite() && value > 0.0 => Expr::Double(value),
                _ => return self.error(
                    "the floating-point literal is 0.0 or does not fit in a double; for zero, write 0 instead of 0.0",
                ),
            },
            Token::Word(word) => match KEYWORDS.iter().find(|k| word.eq_ignore_ascii_case(k)) {
                None => Expr::Property(word.into()),
                Some(&"TRUE") => Expr::Bool(true),
                Some(&"FALSE") => Expr::Bool(false),
                Some(&"NULL") => Expr::Null,
                Some(_) => return self.error("expected a value but found a keyword"),
            },
            Token::Symbol("(") => {
                self.advance()?;
                let expr = self.nested(Self::or)?;
                if !self.eat_symbol(")")? {
                    return self.error("expected a closing parenthesis");
                }
                return Ok(expr);
            }
            _ => return self.error("expected a number, a string, a property or an opening parenthesis"),
        };
        self.advance()?;
        Ok(expr)
    }

    fn text(&mut self) -> Result<String, ParseError> {
        let Token::Text(quoted) = self.token else {
            return self.error("expected a string in single quotes");
        };
        let text = quoted[1..quoted.len() - 1].replace("''", "'");
        self.advance()?;
        Ok(text)
    }
}

fn is_identifier_start(b: u8) -> bool {
    b.is_ascii_alphabetic() || matches!(b, b'_' | b'$')
}

fn is_condition(expr: &Expr) -> bool {
    !matches!(
        expr,
        Expr::Int(_) | Expr::Long(_) | Expr::Double(_) | Expr::Text(_) | Expr::Property(_) | Expr::Negate(_)
    )
}

fn constant(expr: &Expr) -> Option<super::Value<'_>> {
    Some(match expr {
        Expr::Bool(value) => super::Value::Bool(*value),
        Expr::Int(value) => super::Value::Int(*value),
        Expr::Long(value) => super::Value::Long(*value),
        Expr::Double(value) => super::Value::Double(*value),
        Expr::Text(text) => super::Value::Text(text),
        _ => return None,
    })
}
