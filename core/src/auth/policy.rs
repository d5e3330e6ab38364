//! ACL policies, which specify the actions that a user may perform on a resource from a source address, and their JSON
//! encoding in Apache's format.
//!
//! The matching entry with the highest precedence decides: `Custom` before `Default`, a specific resource kind before
//! `*`, a lite topic before a whole topic, an exact name before a prefix, and a longer prefix before a shorter one. If no
//! entry matches, access is denied.
//! Apache 5.3.3 intends the same order but sorts incorrectly; later versions sort correctly.

use core::fmt;
use core::net::IpAddr;

use ipnet::IpNet;

use super::Subject;
use super::pattern::{Pattern, Resource, ResourceKind};
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::codes::Code;
use crate::wire::json::{Object, Reader};
use crate::wire::reply::Refusal;

/// Maximum number of policy entries per user (SEC-10).
const MAX_ENTRIES: usize = 1000;

/// A bit set of actions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Actions(u8);

impl Actions {
    pub const PUB: Self = Self(1);
    pub const SUB: Self = Self(2);
    pub const CREATE: Self = Self(4);
    pub const UPDATE: Self = Self(8);
    pub const DELETE: Self = Self(16);
    pub const GET: Self = Self(32);
    pub const LIST: Self = Self(64);
    const ALL: Self = Self(127);
    const NAMES: [(Self, &'static str); 7] = [
        (Self::PUB, "Pub"),
        (Self::SUB, "Sub"),
        (Self::CREATE, "Create"),
        (Self::UPDATE, "Update"),
        (Self::DELETE, "Delete"),
        (Self::GET, "Get"),
        (Self::LIST, "List"),
    ];

    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    const fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Adds an action by its name.
    fn add(&mut self, name: &str) -> Result<(), Refusal> {
        let named =
            Self::NAMES.iter().chain(&[(Self::ALL, "All")]).find(|(_, candidate)| candidate.eq_ignore_ascii_case(name));
        let (action, _) = named.ok_or_else(|| {
            let name = name.escape_debug();
            invalid(format!("unknown action [{name}]: expected Pub, Sub, Create, Update, Delete, Get, List or All"))
        })?;
        *self = self.or(*action);
        Ok(())
    }

    fn names(self) -> impl Iterator<Item = &'static str> {
        let all = self == Self::ALL;
        let each = Self::NAMES.iter().filter(move |(action, _)| !all && self.0 & action.0 != 0);
        all.then_some("All").into_iter().chain(each.map(|(_, name)| *name))
    }
}

impl fmt::Display for Actions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.names().enumerate().try_for_each(|(at, name)| write!(f, "{}{name}", if at > 0 { "," } else { "" }))
    }
}

/// An IP address range in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cidr(IpNet);

impl Cidr {
    /// Parses `ADDRESS/BITS`, or a single address.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let text = text.trim();
        let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(Self).map_err(|_| {
            invalid(format!(
                "invalid source IP [{}]: expected an address or a CIDR range such as 10.0.0.0/8",
                text.escape_debug()
            ))
        })
    }

    pub fn contains(self, address: IpAddr) -> bool {
        match (self.0, address) {
            // A dual-stack host shows its IPv4 peers as `::ffff:a.b.c.d`, so people copy that form into rules.
            (IpNet::V6(network), IpAddr::V4(address)) => {
                network.prefix_len() >= 96 && network.contains(&address.to_ipv6_mapped())
            }
            (network, address) => network.contains(&address),
        }
    }
}

/// Omits the prefix length of a single address, unless the alternate form (`{:#}`) is requested.
impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_host = self.0.prefix_len() == self.0.max_prefix_len();
        if is_host && !f.alternate() { write!(f, "{}", self.0.addr()) } else { write!(f, "{}", self.0) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PolicyEntry {
    /// Whether this is a fallback entry, which applies only if no custom entry matches. Java: `policyType` `Default`.
    default: bool,
    resource: Pattern,
    actions: Actions,
    /// The source addresses that the entry matches. An empty list matches any address.
    sources: Vec<Cidr>,
    allow: bool,
}

impl PolicyEntry {
    /// Returns whether the entry decides about `actions` on `resource`, regardless of the source address.
    fn applies_to(&self, resource: Resource<'_>, mut actions: Actions, subject: Option<&Subject>) -> bool {
        if self.resource.is_grant() && resource.0 != ResourceKind::Route {
            actions.0 &= subject.map_or(0, |subject| subject.grants.actions(resource.1, self.allow).0);
        }
        let subject = subject.map(|subject| &*subject.name);
        let is_within = || self.resource.is_within(resource.1, subject);
        self.actions.overlaps(actions)
            && match resource.0 {
                ResourceKind::Route if self.allow && is_within() => true,
                // Reading a parent reads all its lite topics, so denying one of them denies the parent.
                ResourceKind::Topic if !self.allow && is_within() => {
                    Actions(self.actions.0 & actions.0).overlaps(Actions::SUB.or(Actions::GET))
                }
                ResourceKind::GroupTopic if self.allow && subject.is_some() && self.resource.is_shared_group() => false,
                _ => self.resource.matches(resource, subject),
            }
    }

    /// Returns whether the entry equals `other`, except that it may have more actions.
    fn covers(&self, other: &Self) -> bool {
        self.actions.or(other.actions) == self.actions
            && (self.default, &self.resource, &self.sources, self.allow)
                == (other.default, &other.resource, &other.sources, other.allow)
    }
}

/// The policy entries of one user, in order of precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policies(Vec<PolicyEntry>);

impl Policies {
    /// Finds the first entry that matches the resource, the source address and any of `actions`, and returns whether
    /// that entry allows access. Returns `None` if no entry matches. `subject` is that of the sender's token.
    pub fn decide(
        &self,
        resource: Resource<'_>,
        actions: Actions,
        peer_ip: IpAddr,
        subject: Option<&Subject>,
    ) -> Option<bool> {
        let matches = |entry: &&PolicyEntry| {
            entry.applies_to(resource, actions, subject)
                && (entry.sources.is_empty() || entry.sources.iter().any(|cidr| cidr.contains(peer_ip)))
        };
        self.0.iter().find(matches).map(|entry| entry.allow)
    }

    /// Returns whether some subject may be able to read messages of `topic`.
    pub fn may_read(&self, topic: &str) -> bool {
        let reads = Actions::SUB.or(Actions::GET);
        self.0.iter().any(|entry| entry.allow && entry.actions.overlaps(reads) && entry.resource.may_cover(topic))
    }

    /// Returns whether these policies may deny something that `earlier` allowed.
    pub fn is_narrower_than(&self, earlier: &Self) -> bool {
        let is_covered = |entry: &PolicyEntry, by: &Self| by.0.iter().any(|other| other.covers(entry));
        earlier.0.iter().any(|entry| entry.allow && !is_covered(entry, self))
            || self.0.iter().any(|entry| !entry.allow && !is_covered(entry, earlier))
    }

    /// Adds the entries in a `{"policies":[..]}` body. Each replaces an existing entry with the same resource and
    /// policy type. On an error, nothing changes.
    pub fn merge_json(&mut self, body: &[u8]) -> Result<(), Refusal> {
        let mut new = Vec::new();
        let mut status = Ok(());
        let parsed = Reader::new(body).object(|r, key| match &*key {
            "policies" => read_policies(r, &mut new, &mut status),
            _ => r.skip(),
        });
        parsed.map_err(|error| invalid(format!("cannot parse the policies: {error}")))?;
        status?;
        new.iter().try_for_each(|entry| entry.resource.check())?;
        let mut merged = self.clone();
        merged.add(new)?;
        *self = merged;
        Ok(())
    }

    fn add(&mut self, new: Vec<PolicyEntry>) -> Result<(), Refusal> {
        if new.is_empty() {
            return Err(invalid(
                "The policies is empty: an ACL needs at least one policy; specify a resource, actions and a decision",
            ));
        }
        for entry in new {
            self.0.retain(|old| old.default != entry.default || old.resource != entry.resource);
            self.0.push(entry);
        }
        if self.0.len() > MAX_ENTRIES {
            return Err(invalid(format!(
                "a user can have at most {MAX_ENTRIES} policy entries; combine them with prefixes such as Topic:orders-*"
            )));
        }
        crate::sorted::stable_sort_by_key(&mut self.0, |entry| (entry.default, entry.resource.precedence()));
        Ok(())
    }

    /// Removes the entry for `resource`. `default` selects the entry's policy type: `Default` if `true`, `Custom` if
    /// `false`.
    ///
    /// If `resource` is `None`, removes all entries of both types.
    pub fn remove(&mut self, default: bool, resource: Option<&Pattern>) {
        self.0.retain(|entry| resource.is_some_and(|removed| entry.default != default || entry.resource != *removed));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the entries whose resource pattern contains `part`.
    #[must_use]
    pub fn filter_by_resource(&self, part: &str) -> Self {
        Self(self.0.iter().filter(|entry| entry.resource.to_string().contains(part)).cloned().collect())
    }

    /// Writes the `policies` JSON field.
    pub fn write(&self, o: &mut Object<'_>) {
        let kinds = [false, true].into_iter().filter(|kind| self.0.iter().any(|entry| entry.default == *kind));
        o.list("policies", kinds, |out, default| {
            crate::wire::json::object(out, |o| {
                o.list("entries", self.0.iter().filter(|entry| entry.default == default), |out, entry| {
                    crate::wire::json::object(out, |o| {
                        o.strings("actions", entry.actions.names());
                        o.str("decision", if entry.allow { "Allow" } else { "Deny" });
                        o.str("resource", &entry.resource.to_string());
                        o.strings("sourceIps", entry.sources.iter().map(ToString::to_string));
                    });
                });
                o.str("policyType", if default { "Default" } else { "Custom" });
            });
        });
    }

    /// Parses the `policies` JSON field that [`Self::write`] produces.
    pub fn restore(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut entries = Vec::new();
        let mut status = Ok(());
        let mut policies = Self::default();
        read_policies(r, &mut entries, &mut status)?;
        if entries.is_empty() || status.is_ok() && policies.add(entries).is_ok() {
            return Ok(policies);
        }
        Err(WireError::Malformed { item: "policy list", at: 0 })
    }
}

/// Parses a policy type and returns whether it is `Default`.
pub fn is_default(kind: &str) -> Result<bool, Refusal> {
    match kind {
        "" => Ok(false),
        kind if kind.eq_ignore_ascii_case("Custom") => Ok(false),
        kind if kind.eq_ignore_ascii_case("Default") => Ok(true),
        _ => Err(invalid(format!("invalid policy type [{}]: expected Custom or Default", kind.escape_debug()))),
    }
}

/// Parses policy entries into `out`. An invalid entry is skipped and reported through `status`.
fn read_policies(
    r: &mut Reader<'_>,
    out: &mut Vec<PolicyEntry>,
    status: &mut Result<(), Refusal>,
) -> Result<(), WireError> {
    r.list(|r| {
        let mut kind = String::new();
        let first = out.len();
        r.object(|r, key| match &*key {
            "policyType" => r.string().map(|text| kind = text),
            "entries" => r.list(|r| {
                let parsed = read_entry(r)?;
                match parsed {
                    // Keep at most `MAX_ENTRIES + 1` entries. The extra one tells the caller that the request exceeds
                    // the limit.
                    Ok(entry) if out.len() <= MAX_ENTRIES => out.push(entry),
                    Ok(_) => {}
                    Err(refusal) => *status = core::mem::replace(status, Ok(())).and(Err(refusal)),
                }
                Ok(())
            }),
            _ => r.skip(),
        })?;
        match is_default(&kind) {
            Ok(default) => out.iter_mut().skip(first).for_each(|entry| entry.default = default),
            Err(refusal) => *status = Err(refusal),
        }
        Ok(())
    })
}

fn read_entry(r: &mut Reader<'_>) -> Result<Result<PolicyEntry, Refusal>, WireError> {
    let mut resource = String::new();
    let mut decision = String::new();
    let mut actions = Ok(Actions::default());
    let mut sources = Ok(Vec::new());
    r.object(|r, key| match &*key {
        "resource" => r.string().map(|text| resource = text),
        "decision" => r.string().map(|text| decision = text),
        "actions" => r.list(|r| {
            let name = r.text()?;
            if let Ok(parsed) = &mut actions
                && let Err(refusal) = parsed.add(&name)
            {
                actions = Err(refusal);
            }
            Ok(())
        }),
        "sourceIps" => r.list(|r| {
            let text = r.text()?;
            if let Ok(parsed) = &mut sources {
                match Cidr::parse(&text) {
                    Ok(cidr) if parsed.len() < MAX_ENTRIES => parsed.push(cidr),
                    Ok(_) => {
                        sources = Err(invalid(format!(
                            "a policy entry can have at most {MAX_ENTRIES} source IPs; use CIDR ranges"
                        )));
                    }
                    Err(refusal) => sources = Err(refusal),
                }
            }
            Ok(())
        }),
        _ => r.skip(),
    })?;
    Ok(validate_entry(&resource, &decision, actions, sources))
}

fn validate_entry(
    resource: &str,
    decision: &str,
    actions: Result<Actions, Refusal>,
    sources: Result<Vec<Cidr>, Refusal>,
) -> Result<PolicyEntry, Refusal> {
    let actions = actions?;
    if actions == Actions::default() {
        return Err(invalid(
            "The actions is empty: a policy needs at least one action; specify Pub, Sub, Create, Update, Delete, Get, List or All",
        ));
    }
    let allow = decision.eq_ignore_ascii_case("Allow");
    if !allow && !decision.eq_ignore_ascii_case("Deny") {
        let decision = decision.escape_debug().to_string();
        return Err(invalid(format!("The decision is null or illegal, [{decision}]: expected Allow or Deny")));
    }
    Ok(PolicyEntry { default: false, resource: Pattern::parse(resource)?, actions, sources: sources?, allow })
}

/// Returns the error for an invalid user or ACL request. Apache uses `NO_PERMISSION` for these too.
pub(super) fn invalid(reason: impl AsRef<str>) -> Refusal {
    Refusal::new(Code::NO_PERMISSION, reason.as_ref().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT_IP: IpAddr = IpAddr::V4(core::net::Ipv4Addr::new(10, 1, 2, 3));

    fn policies(entries: &[(&str, &str, &str, &str, &str)]) -> Policies {
        let mut all = Policies::default();
        for (kind, resource, actions, from, decision) in entries {
            let body = format!(
                r#"{{"policies":[{{"policyType":"{kind}","entries":[{{"resource":"{resource}","actions":[{actions}],"sourceIps":[{from}],"decision":"{decision}"}}]}}]}}"#
            );
            all.merge_json(body.as_bytes()).expect(resource);
        }
        all
    }

    fn named(name: &str) -> Subject {
        Subject { name: name.into(), ..Subject::default() }
    }

    fn can_publish(all: &Policies, name: &str) -> Option<bool> {
        all.decide(Resource::topic(name), Actions::PUB, CLIENT_IP, None)
    }

    #[test]
    fn a_network_matches_its_addresses_in_either_notation() {
        let matches = |network: &str| Cidr::parse(network).unwrap().contains([10, 1, 2, 3].into());
        for network in ["10.1.2.3", " 10.0.0.0/8", "10.9.9.9/8", "0.0.0.0/0", "::ffff:10.1.2.3", "::ffff:10.0.0.0/104"]
        {
            assert!(matches(network), "{network}");
        }
        for network in ["10.1.2.4", "11.0.0.0/8", "::/0", "::ffff:10.1.2.4"] {
            assert!(!matches(network), "{network}");
        }
    }

    #[test]
    fn most_specific_entry_decides() {
        let mut entries = [
            ("", "*", r#""All""#, "", "Deny"),
            ("Custom", "Topic:*", r#""Pub""#, "", "Allow"),
            ("Custom", "Topic:a*", r#""Pub""#, "", "Deny"),
            ("Custom", "Topic:ab*", r#""Pub""#, "", "Allow"),
            ("Custom", "Topic:abc", r#""Pub""#, "", "Deny"),
            ("Default", "Topic:abc", r#""Pub""#, "", "Allow"),
        ];
        for _ in 0..entries.len() {
            // The result must not depend on insertion order.
            entries.rotate_left(1);
            let all = policies(&entries);
            for (name, allowed) in [("abc", false), ("abcd", true), ("ac", false), ("x", true), ("%RETRY%x", false)] {
                assert_eq!(can_publish(&all, name), Some(allowed), "{name} {all:?}");
            }
        }
    }

    #[test]
    fn partially_matching_entry_is_skipped() {
        let all = policies(&[
            ("Custom", "Topic:t", r#""Sub""#, "", "Deny"),
            ("Custom", "Topic:t*", r#""pub","GET""#, r#""192.168.0.0/16""#, "Deny"),
            ("Default", "Topic:t", r#""Pub""#, r#""10.0.0.0/8","::1""#, "Allow"),
        ]);
        assert_eq!(can_publish(&all, "t"), Some(true));
        assert_eq!(
            all.decide(Resource::topic("t"), Actions::PUB, "11.0.0.1".parse().expect("valid address"), None),
            None
        );
        assert_eq!(
            all.decide(Resource::topic("t"), Actions::PUB, "::1".parse().expect("valid address"), None),
            Some(true)
        );
        assert_eq!(
            all.decide(Resource(ResourceKind::Group, "t"), Actions::PUB, CLIENT_IP, None),
            None,
            "a topic entry must not match a group"
        );
        assert_eq!(all.decide(Resource::topic("t"), Actions::CREATE, CLIENT_IP, None), None);
        let any = Actions::SUB.or(Actions::CREATE);
        assert_eq!(all.decide(Resource::topic("t"), any, CLIENT_IP, None), Some(false));
    }

    #[test]
    fn retry_and_dlq_topics_use_group_policy_sec_4() {
        let all = policies(&[("Custom", "Group:G", r#""Sub""#, "", "Allow")]);
        for name in ["%RETRY%G", "%DLQ%G"] {
            assert_eq!(all.decide(Resource::topic(name), Actions::SUB, CLIENT_IP, None), Some(true), "{name}");
        }
        assert_eq!(all.decide(Resource::topic("%RETRY%H"), Actions::SUB, CLIENT_IP, None), None);
    }

    #[test]
    fn denied_lite_topic_cannot_be_read_through_its_parent() {
        let all = policies(&[
            ("Custom", "Topic:inbox", r#""Pub","Sub""#, "", "Allow"),
            ("Custom", "Topic:inbox/admin*", r#""All""#, "", "Deny"),
            ("Custom", "Topic:inbox/admin-news", r#""Sub""#, "", "Allow"),
        ]);
        let decide = |kind, name, actions| all.decide(Resource(kind, name), actions, CLIENT_IP, None);
        for (name, actions, allowed) in [
            ("%LMQ%$inbox$alice", Actions::SUB, true),
            ("%LMQ%$inbox$admin", Actions::SUB, false),
            ("%LMQ%$inbox$admin", Actions::PUB, false),
            ("%LMQ%$inbox$admin-news", Actions::SUB, true),
            ("inbox", Actions::SUB, false),
            ("inbox", Actions::PUB, true),
        ] {
            assert_eq!(decide(ResourceKind::Topic, name, actions), Some(allowed), "{name} {actions}");
        }
        assert_eq!(decide(ResourceKind::Route, "inbox", Actions::SUB), Some(true));
    }

    #[test]
    fn literal_name_takes_precedence_over_subject() {
        let all = policies(&[
            ("Custom", "Topic:inbox/${sub}", r#""Sub""#, "", "Allow"),
            ("Custom", "Topic:inbox/b", r#""Sub""#, "", "Deny"),
            ("Custom", "Topic:inbox/*", r#""Sub""#, "", "Deny"),
        ]);
        for (subject, allowed) in [("a", true), ("b", false)] {
            let queue = format!("%LMQ%$inbox${subject}");
            assert_eq!(
                all.decide(Resource::topic(&queue), Actions::SUB, CLIENT_IP, Some(&named(subject))),
                Some(allowed)
            );
        }
    }

    #[test]
    fn token_holder_reads_retry_topics_only_of_private_or_listed_groups() {
        let all = policies(&[
            ("Custom", "Group:shared*", r#""Sub""#, "", "Allow"),
            ("Custom", "Group:${sub}", r#""Sub""#, "", "Allow"),
            ("Custom", "Group:${sub}__*", r#""Sub""#, "", "Allow"),
            ("Custom", "Topic:%RETRY%shared-work", r#""Sub""#, "", "Allow"),
        ]);
        for (topic, decision) in [
            ("%RETRY%shared", None),
            ("%DLQ%shared", None),
            ("%RETRY%a_b", None),
            ("%RETRY%a_b__app", Some(true)),
            ("%RETRY%shared-work", Some(true)),
        ] {
            assert_eq!(
                all.decide(Resource::topic(topic), Actions::SUB, CLIENT_IP, Some(&named("a_b"))),
                decision,
                "{topic}"
            );
        }
    }

    #[test]
    fn policies_round_trip_with_one_entry_per_resource() {
        let mut all = policies(&[
            ("Custom", "Topic:t", r#""Pub","Sub""#, r#""10.0.0.0/8","1.2.3.4""#, "Allow"),
            ("Default", "*", r#""All""#, "", "Deny"),
            ("Custom", "Topic:t", r#""Get""#, "", "Deny"),
        ]);
        let write = |all: &Policies| {
            let mut out = Vec::new();
            crate::wire::json::object(&mut out, |o| all.write(o));
            String::from_utf8(out).expect("valid UTF-8")
        };
        assert_eq!(
            write(&all),
            r#"{"policies":[{"entries":[{"actions":["Get"],"decision":"Deny","resource":"Topic:t","sourceIps":[]}],"policyType":"Custom"},{"entries":[{"actions":["All"],"decision":"Deny","resource":"*","sourceIps":[]}],"policyType":"Default"}]}"#
        );
        let mut decoded = Policies::default();
        decoded.merge_json(write(&all).as_bytes()).expect("valid policies");
        assert_eq!(decoded, all);
        all.remove(false, Some(&Pattern::parse("Topic:t").expect("valid resource")));
        assert_eq!(write(&all).matches("entries").count(), 1);
        all.remove(false, None);
        assert!(all.is_empty());
    }

    #[test]
    fn invalid_policy_is_refused_with_hint_and_changes_nothing() {
        let mut all = policies(&[("Custom", "Topic:t", r#""Pub""#, "", "Allow")]);
        let before = all.clone();
        let entry = |resource, actions, from, decision| {
            format!(
                r#"{{"policies":[{{"entries":[{{"resource":{resource},"actions":{actions},"sourceIps":{from},"decision":{decision}}}]}}]}}"#
            )
        };
        for (body, remark) in [
            (String::from("{"), "cannot parse"),
            (String::from("{}"), "empty"),
            (entry("null", r#"["Pub"]"#, "null", r#""Allow""#), "Topic:"),
            (entry(r#""Tpic:t""#, r#"["Pub"]"#, "null", r#""Allow""#), "Topic:"),
            (entry(r#""Topic:a*b""#, r#"["Pub"]"#, "null", r#""Allow""#), "Topic:"),
            (entry(r#""Topic:t""#, "[]", "null", r#""Allow""#), "Pub, Sub"),
            (entry(r#""Topic:t""#, r#"["Any"]"#, "null", r#""Allow""#), "Pub, Sub"),
            (entry(r#""Topic:t""#, r#"["Pub"]"#, r#"["10.0.0.0/33"]"#, r#""Allow""#), "10.0.0.0/8"),
            (entry(r#""Topic:t""#, r#"["Pub"]"#, "[]", "null"), "Allow or Deny"),
        ] {
            let refusal = all.merge_json(body.as_bytes()).expect_err(&body);
            assert!(refusal.remark.contains(remark), "{body}: {refusal:?}");
            assert_eq!(all, before);
        }
    }
}
