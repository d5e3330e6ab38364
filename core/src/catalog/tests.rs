//! Tests the rules by which the owner writes rows and copies merge them.

use proptest::prelude::*;

use super::*;
use crate::prelude::*;
use crate::time::Unix;
use crate::wire::body::catalog::{ACTIVE, CatalogFile, Report, ReportItem, Text};
use crate::wire::sign::Secret;

fn two_brokers() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.merge_head(&Head { id: "c1".into(), epoch: 1, owner: "a".into(), ..Head::default() });
    for name in ["a", "b"] {
        write(&mut catalog, Kind::Broker, name, Some(ACTIVE), 1);
    }
    catalog
}

fn write(catalog: &mut Catalog, kind: Kind, name: &str, value: Option<&str>, at: i64) {
    let mut draft = catalog.draft(kind, name);
    draft.set_all(value.map(Text::from).as_ref());
    assert!(catalog.merge(&catalog.finish(draft, Unix(at))));
}

fn report(catalog: &mut Catalog, broker: &str, number: i64, value: &str) -> bool {
    let item = ReportItem { kind: Kind::Group, name: "g".into(), value: Some(value.into()), ..ReportItem::default() };
    let draft = catalog.adopt(&Report { broker: broker.into(), number, items: Vec::new() }, &item, 0);
    draft.is_some_and(|draft| catalog.merge(&catalog.finish(draft, Unix(5))))
}

fn copy(from: &Catalog, to: &mut Catalog) {
    to.merge_head(from.head());
    let mut next = Some(0);
    while let Some(after) = next {
        let rows;
        (rows, next) = from.page(after, true);
        for row in &rows {
            to.merge(row);
        }
    }
}

#[test]
fn reported_value_becomes_the_definition_once_all_brokers_have_it() {
    let mut catalog = two_brokers();
    let has = |catalog: &Catalog| ["a", "b", "new"].map(|at| catalog.rows(Kind::Group).all(|g| g.value(at).is_some()));
    assert!(report(&mut catalog, "a", 7, "x"));
    assert_eq!(has(&catalog), [true, false, false]);
    assert!(!report(&mut catalog, "a", 6, "earlier"));
    assert!(report(&mut catalog, "b", 3, "x"));
    assert_eq!(has(&catalog), [true, true, true]);
    write(&mut catalog, Kind::Group, "g", None, 9);
    assert!(!report(&mut catalog, "b", 4, "from before the deletion"));
}

#[test]
fn later_change_by_a_restored_owner_does_not_bring_back_a_deleted_user() {
    let mut current = two_brokers();
    write(&mut current, Kind::User, "u", Some("first"), 10);
    let mut restored = current.clone();
    write(&mut current, Kind::User, "u", None, 20);
    (30..40).for_each(|at| write(&mut restored, Kind::User, "u", Some("second"), at));
    copy(&restored, &mut current);
    assert_eq!(current.get(Kind::User, "u").map(|row| row.is_tombstone()), Some(true));
}

#[test]
fn old_deletions_are_dropped_except_those_of_users() {
    let mut catalog = two_brokers();
    write(&mut catalog, Kind::User, "u", None, 2);
    (0..2 * owner::KEPT_TOMBSTONES).for_each(|n| write(&mut catalog, Kind::Group, &format!("g{n}"), None, 3));
    assert!(catalog.merge_head(&catalog.pruned_head().expect("there are too many deletions")));
    assert_eq!([Kind::Group, Kind::User].map(|kind| catalog.rows(kind).count()), [owner::KEPT_TOMBSTONES, 1]);
    let mut new = Catalog::default();
    copy(&catalog, &mut new);
    assert_eq!(new.stamp(true), catalog.stamp(true));
}

#[test]
fn users_leave_a_server_only_encrypted() {
    let mut catalog = two_brokers();
    write(&mut catalog, Kind::User, "u", Some("hunter2"), 2);
    let has_secret = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains("hunter2");
    let file = |with_users| CatalogFile { rows: catalog.page(0, with_users).0, ..CatalogFile::default() };
    assert!(!has_secret(&file(false).encode()) && !has_secret(&file(true).for_archive().encode()));
    let sealed = seal::seal(Some(&Secret::new("inner")), file(true).encode());
    assert!(!has_secret(&sealed));
    assert!(seal::open(Some(&Secret::new("inner")), &sealed).is_some_and(|opened| has_secret(&opened)));
    assert_eq!(seal::open(Some(&Secret::new("other")), &sealed), None);
}

proptest! {
    #[test]
    fn copies_of_two_owners_converge(changes in prop::collection::vec((0..2usize, "[a-c]", prop::option::of("[xy]"), 0..9i64), 0..30)) {
        let mut owners = [two_brokers(), two_brokers()];
        for (owner, name, value, at) in changes {
            write(&mut owners[owner], Kind::Group, &name, value.as_deref(), at);
        }
        let [mut first, mut second] = owners.clone();
        copy(&owners[1], &mut first);
        copy(&owners[0], &mut second);
        prop_assert_eq!(first.stamp(true), second.stamp(true));
        prop_assert!(first.all_rows().eq(second.all_rows()));
        let file = CatalogFile { rows: first.all_rows().cloned().collect(), ..CatalogFile::default() };
        prop_assert_eq!(CatalogFile::decode(&file.encode()), Ok(file));
    }
}
