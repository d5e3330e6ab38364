//! Decides whether a broker has the store that its name had before. `store` acts on the decisions.

use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::{Holder, StoreMark};

/// A store at the time at which its broker became the master.
#[derive(Clone, Debug, Default)]
pub struct Baseline {
    pub id: Option<String>,
    pub end: u64,
}

impl Baseline {
    /// Returns whether the store lacks a part of the log that `mark` covers. Only its length speaks for a store without an ID.
    pub fn lacks(&self, mark: &StoreMark) -> bool {
        match &self.id {
            Some(id) if *id != mark.id && mark.start < mark.end => true,
            _ => self.end < mark.end,
        }
    }
}

/// Returns the start of a store ID. An older copy of a store keeps it when it gets a new ID.
fn origin(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

/// Returns the ID of a store that has replaced a lost one. `random` has 16 digits.
pub fn successor_id(former: Option<&str>, random: &str) -> String {
    let origin = former.map_or("", origin);
    [origin, &random[origin.len()..]].concat()
}

/// Returns why the store of `holder` must not serve as `name`. `expected` is the last mark of that name, and `masters` has
/// the store ID of each running master.
pub fn conflict(
    name: &str,
    holder: &Holder,
    expected: Option<&StoreMark>,
    masters: &[(String, String)],
) -> Option<String> {
    let is_original = |(other, id): &&(String, String)| match &holder.store_id {
        _ if other == name => false,
        Some(own) if !id.is_empty() => own == id,
        _ => *other == holder.name,
    };
    if let Some((original, _)) = masters.iter().find(is_original) {
        return Some(format!(
            "{name} has a copy of the store that {original} is using, and would deliver its messages again; restart \
             the broker that has the wrong data directory with its own or an empty one, or stop {original} first to rename it"
        ));
    }
    let former = &holder.name;
    let own = holder.store_id.as_ref()?;
    expected.filter(|mark| former != name && origin(&mark.id) != origin(own)).map(|_| {
        format!(
            "{name} has the store of {former} instead of its own; restart it with the right data directory, or run \
             `skylark retire {name}` first to give its name to this store"
        )
    })
}

/// Like [`conflict`], for a replica, which would replace the log of `holder` with that of its master.
pub fn replica_conflict(name: &str, holder: &Holder, expected: Option<&StoreMark>) -> Option<String> {
    let former = &holder.name;
    (former != name && origin(&expected?.id) != origin(holder.store_id.as_ref()?)).then(|| {
        format!("this replica of {name} has the store of {former}; restart it with its own or an empty data directory")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(id: &str, start: u64, end: u64) -> StoreMark {
        StoreMark { id: id.into(), start, end, started_at: 0 }
    }

    #[test]
    fn a_store_lacks_what_its_name_has_served_from_another_log() {
        for (case, id, end, mark, expected) in [
            ("the same store", Some("x"), 9, mark("x", 0, 9), false),
            ("an empty store", None, 0, mark("x", 0, 9), true),
            ("an empty store after an unused one", None, 0, mark("x", 0, 0), false),
            ("an older backup", Some("x"), 8, mark("x", 0, 9), true),
            ("a store without catalog.json", None, 9, mark("x", 0, 9), false),
            ("the original after an unused replacement", Some("x"), 9, mark("y", 5, 5), false),
            ("the original after a used replacement", Some("x"), 9, mark("y", 5, 6), true),
        ] {
            assert_eq!(Baseline { id: id.map(String::from), end }.lacks(&mark), expected, "{case}");
        }
    }

    #[test]
    fn only_a_clone_or_a_swapped_store_conflicts() {
        // The store of broker `a` starts under a name, beside one running master.
        for (case, name, id, expected, master, conflicts) in [
            ("a restart", "a", Some("x"), Some("x"), ("a", "x"), false),
            ("a rename", "c", Some("x"), None, ("b", "y"), false),
            ("a rename whose former name has a new store", "c", Some("x"), None, ("a", "y"), false),
            ("the undo of a rename", "c", Some("x"), Some("x"), ("b", "y"), false),
            ("a copy from before a restore and a rename", "c", Some("01234567x"), Some("01234567y"), ("b", "y"), false),
            ("a member of an earlier release", "a", None, None, ("b", ""), false),
            ("a clone", "c", Some("x"), None, ("a", "x"), true),
            ("a clone of an earlier release", "c", None, None, ("a", "x"), true),
            ("the original of a running clone", "a", Some("x"), Some("x"), ("c", "x"), true),
            ("a swapped store", "b", Some("x"), Some("y"), ("d", "z"), true),
        ] {
            let holder = Holder { name: "a".into(), store_id: id.map(String::from), ..Holder::default() };
            let expected = expected.map(|id| mark(id, 0, 0));
            let masters = [(master.0.into(), master.1.into())];
            assert_eq!(conflict(name, &holder, expected.as_ref(), &masters).is_some(), conflicts, "{case}");
        }
    }
}
