//! Message filters. A tag filter needs only the tag hash in the ConsumeQueue entry. An SQL92 filter reads the record
//! and evaluates an expression over its properties (see `broker::sql`).
//!
//! Each expression is compiled once and shared by all pulls and subscriptions that use it. Both the memory for compiled
//! expressions and the work per message are limited (SEC-8, SEC-10).

use alloc::sync::Arc;

use crate::state::sql::Expression;
use skylark_core::config::BrokerConfig;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::{properties, tag_code};
use skylark_core::sorted::sort;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::Subscription;

/// Maximum number of tags in one subscription.
const MAX_TAGS: usize = 1024;
/// Maximum number of property references in one expression, including repeats.
const MAX_PROPERTY_REFS: usize = 256;
/// Approximate memory limit for all compiled expressions, in bytes.
const MAX_BYTES: usize = 64 << 20;

/// Selects the messages that a consumer receives.
#[derive(Clone, Debug)]
pub enum Filter {
    /// Matches every message.
    All,
    /// Matches messages whose tag has one of these hashes. Clients check the tag itself again.
    Tags(Arc<[i64]>),
    /// Matches messages whose properties satisfy an SQL92 expression.
    Sql(Arc<SqlFilter>),
}

/// A filter as a client wrote it.
#[derive(Clone, Copy, Debug)]
pub struct FilterText<'a> {
    pub is_sql: bool,
    /// `*` if the filter matches every message.
    pub text: &'a str,
}

impl<'a> FilterText<'a> {
    /// `kind` is the expression type of a request.
    pub fn new(kind: &str, text: &'a str) -> Self {
        match text.trim() {
            "" | "*" => Self { is_sql: false, text: "*" },
            text => Self { is_sql: kind == "SQL92", text },
        }
    }

    pub fn of(subscription: &'a Subscription) -> Self {
        Self::new(&subscription.expression_type, &subscription.expression)
    }

    pub const fn kind(self) -> &'static str {
        if self.is_sql { "SQL92" } else { "TAG" }
    }

    /// Returns whether two filters are the same expression, or list the same tags.
    pub fn is_equivalent(self, other: FilterText<'_>) -> bool {
        let sorted = |text| {
            let mut tags: Vec<&str> = split_tags(text).collect();
            sort(&mut tags);
            tags
        };
        let has_lists = !self.is_sql && self.text.contains("||") && other.text.contains("||");
        self.is_sql == other.is_sql && (self.text == other.text || has_lists && sorted(self.text) == sorted(other.text))
    }
}

/// A compiled SQL92 expression.
#[derive(Debug)]
pub struct SqlFilter {
    expression: Expression,
    /// The distinct properties that the expression references, sorted.
    names: Vec<String>,
    /// The number of property references, including repeats.
    ref_count: usize,
    source_len: usize,
}

impl Filter {
    /// Returns whether a message with the tag hash `tag_hash` can match. For an SQL92 filter this is always `true`, and
    /// the caller must still evaluate the expression on the message's properties.
    pub fn matches(&self, tag_hash: i64) -> bool {
        match self {
            Self::All | Self::Sql(_) => true,
            Self::Tags(codes) => codes.contains(&tag_hash),
        }
    }

    fn tags<'t>(tags: impl Iterator<Item = &'t str>) -> Result<Self, Refusal> {
        let codes: Vec<i64> = tags.take(MAX_TAGS + 1).map(|tag| tag_code(Some(tag))).collect();
        if codes.len() > MAX_TAGS {
            let remark =
                format!("the subscription has more than {MAX_TAGS} tags; use fewer tags, or subscribe to all with *");
            return Err(Refusal::new(Code::SUBSCRIPTION_PARSE_FAILED, remark));
        }
        Ok(if codes.is_empty() { Self::All } else { Self::Tags(codes.into()) })
    }
}

impl SqlFilter {
    /// Compiles an expression.
    pub fn new(text: &str) -> Result<Self, Refusal> {
        let refuse = |reason: &str| Err(Refusal::new(Code::SUBSCRIPTION_PARSE_FAILED, reason));
        let expression = match Expression::parse(text) {
            Ok(expression) => expression,
            Err(reason) => {
                let rest: String = text.get(reason.at..).unwrap_or_default().chars().take(20).collect();
                let rest = rest.replace(char::is_control, " ");
                let context = if rest.is_empty() { "end of input".into() } else { format!("[{rest}]") };
                let at = reason.at;
                let reason = reason.reason;
                return refuse(&format!("invalid SQL92 expression at byte {at}, {context}: {reason}"));
            }
        };
        let mut names = expression.property_names();
        let ref_count = names.len();
        if ref_count > MAX_PROPERTY_REFS {
            return refuse(&format!(
                "the SQL92 expression has more than {MAX_PROPERTY_REFS} property references; shorten it"
            ));
        }
        sort(&mut names);
        names.dedup();
        let names = names.into_iter().map(ToOwned::to_owned).collect();
        Ok(Self { expression, names, ref_count, source_len: text.len() })
    }

    /// Returns whether a message with the encoded properties `text` satisfies the expression.
    pub fn matches(&self, text: &str) -> bool {
        let index_of = |name: &str| self.names.binary_search_by(|existing| (**existing).cmp(name)).ok();
        let mut values: Vec<Option<&str>> = alloc::vec![None; self.names.len()];
        for (name, value) in properties::iter(text) {
            if let Some(slot) = index_of(name).and_then(|at| values.get_mut(at)) {
                *slot = Some(value);
            }
        }
        self.expression.matches(&|name| index_of(name).and_then(|at| values.get(at).copied().flatten()))
    }

    /// Returns an approximate upper bound on the number of bytes that [`Self::matches`] examines for the encoded
    /// properties `text`.
    pub fn cost(&self, text: &str) -> usize {
        self.source_len + text.len() * (1 + self.ref_count)
    }

    /// Estimates the memory that the compiled expression uses, in bytes. The factor is large because a few characters
    /// of source text can become a syntax node that owns several strings.
    fn memory_size(&self) -> usize {
        1024 + 40 * self.source_len
    }
}

/// A cache of compiled SQL92 expressions, keyed by source text.
#[derive(Debug, Default)]
pub struct FilterCache {
    compiled: OrdMap<String, Arc<SqlFilter>>,
    bytes: usize,
}

impl FilterCache {
    /// Returns the filter for the expression in a pull or pop request. `kind` is `SQL92` or `TAG`. A tag expression is
    /// `*`, empty, or tags joined by `||`.
    pub fn for_expression(&mut self, config: &BrokerConfig, kind: &str, expression: &str) -> Result<Filter, Refusal> {
        if is_sql(config, kind)? {
            return self.sql(expression).map(Filter::Sql);
        }
        if expression.trim() == "*" {
            return Ok(Filter::All);
        }
        Filter::tags(split_tags(expression))
    }

    /// Returns the filter for a subscription in a heartbeat. Tag hashes are recomputed from the tags, because clients
    /// differ in how they compute them.
    pub fn for_subscription(&mut self, config: &BrokerConfig, subscription: &Subscription) -> Result<Filter, Refusal> {
        if is_sql(config, &subscription.expression_type)? {
            return self.sql(&subscription.expression).map(Filter::Sql);
        }
        Filter::tags(subscription.tags.iter().map(|tag| &**tag))
    }

    fn sql(&mut self, text: &str) -> Result<Arc<SqlFilter>, Refusal> {
        if let Some(existing) = self.compiled.get(text) {
            return Ok(Arc::clone(existing));
        }
        let sql = SqlFilter::new(text)?;
        if self.bytes + sql.memory_size() > MAX_BYTES {
            self.evict_unused();
        }
        if self.bytes + sql.memory_size() > MAX_BYTES {
            let remark = "the broker's SQL92 filter cache is full; use fewer or shorter expressions";
            return Err(Refusal::new(Code::SYSTEM_BUSY, remark));
        }
        self.bytes += sql.memory_size();
        let sql = Arc::new(sql);
        self.compiled.insert(text.into(), Arc::clone(&sql));
        Ok(sql)
    }

    /// Evicts the expressions that no subscription or request uses.
    pub fn evict_unused(&mut self) {
        self.compiled.retain(|_, sql| Arc::strong_count(sql) > 1);
        self.bytes = self.compiled.values().map(|sql| sql.memory_size()).sum();
    }
}

/// Returns the tags of an expression such as `a || b`.
pub fn split_tags(expression: &str) -> impl Iterator<Item = &str> {
    expression.split("||").map(str::trim).filter(|tag| !tag.is_empty())
}

/// Returns `true` for SQL92 and `false` for tags. Fails if the expression type is unknown or SQL92 filtering is
/// disabled.
pub fn is_sql(config: &BrokerConfig, kind: &str) -> Result<bool, Refusal> {
    let remark = match kind {
        "" | "TAG" => return Ok(false),
        "SQL92" if config.property_filter => return Ok(true),
        "SQL92" => {
            "The broker does not support consumer to filter message by SQL92; set enablePropertyFilter to true".into()
        }
        _ => format!("unsupported expression type [{}]; use TAG or SQL92", kind.escape_debug()),
    };
    Err(Refusal::new(Code::SYSTEM_ERROR, remark))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sql(text: &str) -> SqlFilter {
        SqlFilter::new(text).expect("valid expression")
    }

    #[test]
    fn expression_evaluates_referenced_properties() {
        let text = properties::encode([("a", "7"), ("b", "x"), ("a", "5")]);
        for (expression, expected) in [
            ("a = 5", true),
            ("a = 7", false),
            ("b = 'x' AND a BETWEEN 1 AND 5", true),
            ("c IS NULL", true),
            ("c <> 'x'", false),
            ("TAGS IS NOT NULL OR b IN ('y', 'x')", true),
        ] {
            assert_eq!(sql(expression).matches(&text), expected, "{expression}");
        }
        assert_eq!(sql("a = 5 OR a = 6 OR b = 'x'").cost("1234"), 25 + 4 * 4);
    }

    #[test]
    fn parse_error_reports_position() {
        let refusal = SqlFilter::new("a > AND b = 'x'").expect_err("invalid expression");
        assert_eq!(refusal.code, Code::SUBSCRIPTION_PARSE_FAILED);
        assert!(refusal.remark.contains("at byte 4, [AND b = 'x']"), "{}", refusal.remark);
        assert!(SqlFilter::new("a >").expect_err("invalid expression").remark.contains("end of input"));
        let many = alloc::vec!["a = 1"; MAX_PROPERTY_REFS + 1].join(" OR ");
        assert!(SqlFilter::new(&many).is_err(), "SEC-8: the work per message is limited");
    }

    #[test]
    fn filter_cache_shares_expressions_and_is_bounded() {
        // This test covers guarantees SEC-8 and SEC-10.
        let mut filters = FilterCache::default();
        let config = BrokerConfig::default();
        let compile = |filters: &mut FilterCache, text: &str| match filters.for_expression(&config, "SQL92", text) {
            Ok(Filter::Sql(sql)) => Some(sql),
            Ok(_) => None,
            Err(refusal) => {
                assert_eq!(refusal.code, Code::SYSTEM_BUSY, "{}", refusal.remark);
                None
            }
        };
        let first = compile(&mut filters, "a = 1").expect("the cache has capacity");
        assert!(Arc::ptr_eq(&first, &compile(&mut filters, "a = 1").expect("cached")));
        let long = |n: usize| format!("a = '{n:0>16000}'");
        let mut used = Vec::new();
        while let Some(sql) = compile(&mut filters, &long(used.len())) {
            used.push(sql);
        }
        assert!((50..200).contains(&used.len()), "{}", used.len());
        used.clear();
        assert!(compile(&mut filters, &long(1000)).is_some(), "unused expressions are evicted");
        assert_eq!(filters.compiled.len(), 2);
    }

    #[test]
    fn tag_expressions_are_parsed_and_limited() {
        let mut filters = FilterCache::default();
        let config = BrokerConfig::default();
        let mut filter = |kind: &str, text: &str| filters.for_expression(&config, kind, text);
        assert!(matches!(filter("", "*"), Ok(Filter::All)));
        assert!(matches!(filter("TAG", " || "), Ok(Filter::All)));
        assert!(filter("TAG", "a || b").is_ok_and(|f| f.matches(tag_code(Some("b"))) && !f.matches(0)));
        assert!(filter("CLASS", "a").is_err());
        let many: Vec<String> = (0..=MAX_TAGS).map(|n| format!("{n}")).collect();
        assert!(filter("TAG", &many.join("||")).is_err(), "SEC-10");
    }
}
