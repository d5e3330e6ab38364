//! Tests for group membership, heartbeat expiry and the client memory budget.

use super::*;
use skylark_core::prelude::*;
use skylark_core::wire::types::ConsumerData;

fn consumer_heartbeat(id: &str, topics: &[(&str, i64)]) -> Heartbeat {
    let subscriptions = topics
        .iter()
        .map(|(topic, version)| Subscription { topic: (*topic).into(), version: *version, ..Default::default() })
        .collect();
    Heartbeat {
        client_id: id.into(),
        consumers: vec![ConsumerData {
            group: "G".into(),
            consume_type: "CONSUME_PASSIVELY".into(),
            message_model: "CLUSTERING".into(),
            from: "CONSUME_FROM_LAST_OFFSET".into(),
            read_mode: skylark_core::wire::types::ReadMode::Unknown,
            subscriptions,
        }],
        ..Default::default()
    }
}

fn apply(groups: &mut ConnectedGroups, conn: u64, heartbeat: &Heartbeat) -> (Vec<String>, bool) {
    groups.apply_heartbeat(Instant(0), (ConnId(conn), &Principal::Anonymous), heartbeat, &mut |_| Some(Filter::All))
}

#[test]
fn members_are_notified_of_joins_but_not_of_version_changes() {
    let mut groups = ConnectedGroups::default();
    assert_eq!(apply(&mut groups, 1, &consumer_heartbeat("a", &[("T", 1)])).0.len(), 1);
    assert_eq!(apply(&mut groups, 2, &consumer_heartbeat("b", &[("T", 1)])).0, ["G"]);
    assert!(apply(&mut groups, 1, &consumer_heartbeat("a", &[("T", 2)])).0.is_empty());
    assert_eq!(groups.consumers("G").map(ConsumerGroup::client_ids), Some(vec!["a".into(), "b".into()]));
    assert_eq!(groups.on_closed(ConnId(2)), ["G"]);
    assert!(groups.on_closed(ConnId(1)).is_empty());
    assert!(groups.consumers("G").is_none());
}

#[test]
fn full_group_refuses_only_new_members() {
    let mut groups = ConnectedGroups::default();
    let heartbeat = consumer_heartbeat("a", &[("T", 1)]);
    let mut join = |conn: usize| {
        let conn = conn as u64;
        let admitted = groups.check_capacity((ConnId(conn), &Principal::Anonymous), &heartbeat, usize::MAX);
        admitted.map(|()| apply(&mut groups, conn, &heartbeat)).map_err(|refusal| refusal.remark)
    };
    assert!((0..MAX_MEMBERS).all(|conn| join(conn).is_ok()));
    assert!(join(MAX_MEMBERS).is_err_and(|remark| remark.contains("maximum of 4096 members")));
    assert!(join(0).is_ok());
}

#[test]
fn closing_a_connection_visits_only_its_own_groups() {
    let mut groups = ConnectedGroups::default();
    for conn in 0..10_000 {
        let mut heartbeat = consumer_heartbeat("c", &[]);
        heartbeat.consumers[0].group = alloc::format!("own{conn}");
        heartbeat.producers = vec!["P".into()];
        apply(&mut groups, conn, &heartbeat);
    }
    // A scan of all groups would remove this empty one.
    groups.consumers.insert("sentinel".into(), ConsumerGroup::default());
    for conn in 0..10_000 {
        assert!(groups.on_closed(ConnId(conn)).is_empty());
    }
    assert!(groups.consumers.keys().eq(["sentinel"]) && groups.producers.is_empty() && groups.joined.is_empty());
}

#[test]
fn conflict_clears_when_either_member_leaves() {
    let leave_fns: [fn(&mut ConnectedGroups, ConnId) -> Vec<String>; 2] =
        [ConnectedGroups::on_closed, |groups, conn| groups.unregister(conn, None, Some("G"))];
    for (leave, conn) in leave_fns.into_iter().flat_map(|leave| [(leave, 1), (leave, 2)]) {
        let mut groups = ConnectedGroups::default();
        for (conn, id, topic) in [(1, "a", "T"), (2, "b", "U")] {
            apply(&mut groups, conn, &consumer_heartbeat(id, &[(topic, 1), ("%RETRY%G", 1)]));
        }
        let has_conflict =
            |groups: &ConnectedGroups| groups.consumers("G").expect("members").find_conflict(&|_, _| None).is_some();
        assert!(has_conflict(&groups));
        leave(&mut groups, ConnId(conn));
        assert!(!has_conflict(&groups), "{conn} left");
    }
}

#[test]
fn member_expires_after_two_minutes_without_heartbeat() {
    let mut groups = ConnectedGroups::default();
    apply(&mut groups, 1, &consumer_heartbeat("a", &[("T", 1)]));
    groups.expire(Instant(0).plus_ms(EXPIRY_MS));
    assert!(groups.consumers("G").is_some());
    groups.expire(Instant(0).plus_ms(EXPIRY_MS + 1));
    assert!(groups.consumers("G").is_none());
}

#[test]
fn client_keeps_connection_while_any_producer_is_alive() {
    let register = |groups: &mut ConnectedGroups, at, conn, group: &str| {
        let heartbeat = Heartbeat { client_id: "c".into(), producers: vec![group.into()], ..Default::default() };
        let at = Instant(0).plus_ms(at);
        groups.apply_heartbeat(at, (ConnId(conn), &Principal::Anonymous), &heartbeat, &mut |_| None);
        groups.expire(at);
        groups.client("c")
    };
    let mut groups = ConnectedGroups::default();
    let late = EXPIRY_MS + 1;
    register(&mut groups, 0, 1, "A");
    register(&mut groups, 1, 1, "B");
    assert_eq!(register(&mut groups, late, 1, "B"), Some(ConnId(1)), "only group A expired");

    // The client has producers on connections 1 and 2, and the broker reaches it through connection 2. When that one
    // closes, the broker must fall back to connection 1, even if the producer on connection 2 has already expired.
    assert_eq!(register(&mut groups, late, 2, "A"), Some(ConnId(2)));
    register(&mut groups, late + 1, 1, "B");
    register(&mut groups, 2 * late, 1, "B");
    groups.on_closed(ConnId(2));
    assert_eq!(register(&mut groups, 2 * late, 1, "B"), Some(ConnId(1)));
}

#[test]
fn heartbeat_without_subscriptions_keeps_stored_ones() {
    let mut groups = ConnectedGroups::default();
    apply(&mut groups, 1, &consumer_heartbeat("a", &[("T", 1)]));
    let light = Heartbeat { without_sub: true, ..consumer_heartbeat("a", &[]) };
    assert!(apply(&mut groups, 1, &light).0.is_empty());
    assert!(groups.consumers("G").and_then(|g| g.subscription("T")).is_some());
}

#[test]
fn unknown_fingerprint_requests_full_heartbeat() {
    let mut groups = ConnectedGroups::default();
    let full = |fingerprint| Heartbeat { fingerprint, ..consumer_heartbeat("a", &[("T", 1)]) };
    let light = |fingerprint| Heartbeat { fingerprint, without_sub: true, ..consumer_heartbeat("a", &[]) };
    let mut changed = |conn, heartbeat: &Heartbeat| apply(&mut groups, conn, heartbeat).1;
    // A heartbeat can carry a fingerprint (hash) of its subscriptions instead of the subscriptions themselves. A
    // restarted broker does not know the fingerprint, so it asks for a full heartbeat.
    assert!(changed(1, &light(7)));
    assert!(changed(2, &light(7)), "until a member sends them");
    assert!(!changed(1, &full(7)));
    assert!(!changed(2, &light(7)));
    assert!(changed(2, &full(8)), "other members have different subscriptions");
    assert!(changed(1, &full(0)), "V1");
}

fn producer(id: &str, groups: impl Iterator<Item = usize>) -> Heartbeat {
    let producers = groups.map(|n| alloc::format!("P{n}")).collect();
    Heartbeat { client_id: id.into(), producers, ..Default::default() }
}

#[test]
fn client_state_memory_is_limited() {
    // This test covers guarantees SEC-8 and SEC-10.
    let mut groups = ConnectedGroups::default();
    let anonymous = Principal::Anonymous;
    let single = consumer_heartbeat("a", &[("T", 1)]);
    let size = groups.memory_delta(ConnId(1), &single);
    let check = |groups: &ConnectedGroups, conn, heartbeat: &Heartbeat, max| {
        groups.check_capacity((ConnId(conn), &anonymous), heartbeat, max)
    };
    let max = 16 * size.connection;
    check(&groups, 1, &single, max).expect("within the budget");
    apply(&mut groups, 1, &single);
    assert!(check(&groups, 1, &consumer_heartbeat("a", &[("T", 2)]), max).is_ok(), "a new version adds no memory");
    assert!(
        check(&groups, 1, &consumer_heartbeat("a", &[("U", 1)]), max).is_ok(),
        "replacing a subscription adds no memory"
    );
    let both = consumer_heartbeat("a", &[("T", 2), ("U", 1)]);
    assert!(check(&groups, 1, &both, max).is_err_and(|refusal| refusal.remark.contains("this connection")));
    // A group's subscriptions count against the memory budget only once, regardless of the number of members.
    (2..60).for_each(|conn| drop(apply(&mut groups, conn, &single)));
    let full = check(&groups, 99, &single, max).expect_err("the budget is exhausted");
    assert!(full.remark.contains("bytes of client state"), "{}", full.remark);
    (1..60).for_each(|conn| drop(groups.on_closed(ConnId(conn))));
    groups.expire(Instant(0));
    assert_eq!(groups.budget.total, 0);
    assert!(check(&groups, 99, &single, max).is_ok());
}

#[test]
fn connection_and_user_shares_leave_capacity_for_others() {
    // This test covers guarantee SEC-10.
    let mut groups = ConnectedGroups::default();
    let max = 64 << 20;
    let alice = Principal::User("alice".into());
    let bob = Principal::User("bob".into());
    let fill = |groups: &mut ConnectedGroups, conn, principal: &Principal| {
        for at in (0..).step_by(1000) {
            let heartbeat = producer("c", at..at + 1000);
            if let Err(refusal) = groups.check_capacity((ConnId(conn), principal), &heartbeat, max) {
                return refusal.remark;
            }
            groups.apply_heartbeat(Instant(0), (ConnId(conn), principal), &heartbeat, &mut |_| None);
        }
        String::new()
    };
    assert!(fill(&mut groups, 1, &Principal::Anonymous).contains("this connection"));
    groups
        .check_capacity((ConnId(2), &Principal::Anonymous), &producer("d", 0..1000), max)
        .expect("other connections are unaffected");
    let remarks: Vec<String> = (10..20).map(|conn| fill(&mut groups, conn, &alice)).collect();
    assert!(remarks[0].contains("this connection") && remarks[9].contains("the user [alice]"), "{remarks:?}");
    groups.expire(Instant(0));
    assert!(fill(&mut groups, 20, &alice).contains("the user [alice]"), "still exceeded after a recount");
    groups.check_capacity((ConnId(30), &bob), &producer("b", 0..1000), max).expect("other users are unaffected");
}

#[test]
fn disconnected_users_client_id_is_reserved_and_counted() {
    let mut groups = ConnectedGroups::default();
    let alice = Principal::User("alice".into());
    for (principal, reserved) in [(&alice, member_size("", "p")), (&Principal::Anonymous, 0)] {
        for id in ["before", "p"] {
            groups.apply_heartbeat(Instant(0), (ConnId(1), principal), &producer(id, 0..1), &mut |_| None);
        }
        groups.on_closed(ConnId(1));
        groups.expire(Instant(0));
        assert_eq!(groups.budget.total, reserved, "{principal:?}");
        groups.expire(Instant(0).plus_ms(EXPIRY_MS + 1));
        assert_eq!(groups.budget.total, 0);
    }
}
