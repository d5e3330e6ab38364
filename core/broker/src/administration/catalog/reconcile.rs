//! Decides what a broker does when a row of its copy changes. `apply` carries out the decisions.

#[cfg(not(target_family = "wasm"))]
use skylark_core::catalog::is_retirement;
use skylark_core::config::shared::is_shared;
use skylark_core::wire::body::catalog::{Holder, Kind, Row, Text};

/// The replacement of `old` by `new` in the copy of one broker.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub broker: &'a str,
    pub is_slave: bool,
    pub old: Option<&'a Row>,
    pub new: &'a Row,
}

impl Step<'_> {
    fn is_new_deletion(&self) -> bool {
        self.old.is_some_and(|old| self.new.deleted_at > old.deleted_at)
    }

    /// Returns whether the broker deletes the item's messages. A slave copies the deletion from its master instead.
    pub fn deletes_data(&self) -> bool {
        self.is_new_deletion() && !self.is_slave
    }

    /// Returns whether the broker's name was retired while this store had it. The name may have a new store since.
    #[cfg(not(target_family = "wasm"))]
    pub fn retires_store(&self, holder: &Holder) -> bool {
        let is_own = self.new.kind == Kind::Broker && self.new.name == self.broker && holder.name == self.broker;
        let was_member = self.old.is_some_and(|old| !is_retirement(old));
        is_own && was_member && !self.is_slave && (self.is_new_deletion() || is_retirement(self.new))
    }

    /// Returns the index of the lockout that the owner has now adopted. A deletion ends the lockout too, which would
    /// otherwise report the user as deleted.
    pub fn ended_lockout(&self, holder: &Holder) -> Option<usize> {
        let reported = self.new.entry(self.broker).map_or(0, |entry| entry.report);
        let is_deleted = self.new.is_tombstone() && self.is_new_deletion();
        holder.lockouts.iter().position(|(user, at)| {
            self.new.kind == Kind::User && *user == self.new.name && (reported >= *at || is_deleted)
        })
    }

    /// Returns whether the row replaces the broker's own value, which `local` returns. The adoption of its own report does
    /// not, because the broker may have changed the item again since.
    pub fn must_apply(&self, holder: &Holder, local: &dyn Fn() -> Option<Text>) -> bool {
        let Self { broker, is_slave, old, new } = *self;
        let value = new.value(broker);
        let before = old.and_then(|old| old.value(broker));
        // A row that merely lacks a value says nothing about an item that the broker has yet to report.
        let is_definite = value.is_some() || new.deleted_at > old.map_or(0, |old| old.deleted_at);
        // A broker that joins keeps its values, which then become overrides. It gives no deleted user a way back.
        let is_exempt =
            new.kind == Kind::Setting && is_shared(&new.name) || new.kind == Kind::User && new.is_tombstone();
        if holder.is_joining.is_some() && !is_exempt {
            return false;
        }
        // Two owners whose clocks are behind a row's time give their changes the same time.
        let times = |row: &Row| (row.written_at, row.restricted_at);
        if is_definite && times(new) != old.map_or((0, 0), times) {
            return true;
        }
        match (new.entry(broker), old) {
            // A slave reports nothing, so it also follows a row that takes back an adopted report.
            _ if is_slave && value != before => true,
            (Some(entry), _) => {
                entry.report > old.and_then(|old| old.entry(broker)).map_or(0, |entry| entry.report)
                    && (is_slave || !holder.has_made_report(entry.report))
            }
            (None, None) => is_definite,
            // An entry disappears when its broker is retired, or when a row of another owner wins.
            (None, Some(old)) if old.entry(broker).is_some() => value.is_none() && is_definite,
            (None, Some(_)) => value != before && local().as_ref() == before,
        }
    }
}

#[cfg(test)]
mod tests {
    use skylark_core::wire::body::catalog::{Entry, ReportRange};

    use super::*;

    /// Returns a user that was last written cluster-wide at `written_at`.
    fn row(written_at: i64, definition: Option<&str>) -> Row {
        Row { kind: Kind::User, name: "u".into(), written_at, definition: definition.map(Text::from), ..Row::default() }
    }

    /// Returns `row(1, "x")` with an adopted report of broker `a`.
    fn reported(report: i64) -> Row {
        let entry = Entry { broker: "a".into(), report, inherits: false, value: Some("own".into()) };
        Row { entries: [entry].into(), ..row(1, Some("x")) }
    }

    fn deleted() -> Row {
        Row { deleted_at: 2, ..row(2, None) }
    }

    #[test]
    fn a_row_replaces_the_value_unless_the_broker_may_have_a_newer_one() {
        let holder = Holder { reports: [ReportRange { first: 5, last: 5 }].into(), ..Holder::default() };
        let x = || Some(row(1, Some("x")));
        // The case, the old and the new row, the broker's own value, and the decisions of a master and of a slave.
        let cases = [
            ("a new item", None, row(1, Some("x")), "own", [true, true]),
            ("a cluster-wide change", x(), row(2, Some("y")), "own", [true, true]),
            ("a cluster-wide write of the same value", x(), row(2, Some("x")), "own", [true, true]),
            (
                "another owner's lockout at the same time",
                x(),
                Row { restricted_at: 1, ..reported(0) },
                "x",
                [true, true],
            ),
            ("a cluster-wide deletion", x(), deleted(), "own", [true, true]),
            ("a row without a value", None, row(0, None), "own", [false, false]),
            ("an unchanged row", x(), row(1, Some("x")), "own", [false, false]),
            ("the adoption of the broker's report", x(), reported(5), "newer", [false, true]),
            ("a report that a restored store lacks", x(), reported(6), "x", [true, true]),
            ("a known report", Some(reported(6)), reported(6), "newer", [false, false]),
            ("the loss of the broker's entry", Some(reported(5)), row(1, Some("x")), "own", [false, true]),
            ("another definition, without a local change", x(), row(1, Some("y")), "x", [true, true]),
            ("another definition, with a local change", x(), row(1, Some("y")), "own", [false, true]),
        ];
        for (case, old, new, local, expected) in cases {
            let step = |is_slave| Step { broker: "a", is_slave, old: old.as_ref(), new: &new };
            let decisions = [false, true].map(|is_slave| step(is_slave).must_apply(&holder, &|| Some(local.into())));
            assert_eq!(decisions, expected, "{case}");
        }
    }

    #[test]
    fn only_a_new_deletion_deletes_data_and_an_adoption_ends_a_lockout() {
        let holder = Holder { lockouts: [("other".into(), 1), ("u".into(), 5)].into(), ..Holder::default() };
        let x = || Some(row(1, Some("x")));
        // The case, the old and the new row, whether a master deletes data, and the lockout that ends.
        let cases = [
            ("a new deletion", x(), deleted(), true, Some(1)),
            ("a known deletion", Some(deleted()), deleted(), false, None),
            ("the deletion of an unknown item", None, deleted(), false, None),
            ("an earlier report", x(), reported(4), false, None),
            ("the report of the lockout", x(), reported(5), false, Some(1)),
        ];
        for (case, old, new, deletes, lockout) in cases {
            let step = Step { broker: "a", is_slave: false, old: old.as_ref(), new: &new };
            assert_eq!((step.deletes_data(), step.ended_lockout(&holder)), (deletes, lockout), "{case}");
            assert!(!Step { is_slave: true, ..step }.deletes_data(), "{case}");
        }
    }
}
