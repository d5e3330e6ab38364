//! Tests of heartbeats that a broker refuses, and of requests that it does not answer.

use super::*;

#[test]
fn forbidden_group_does_not_stop_the_permitted_one() {
    for groups in [["allowed", "forbidden"], ["forbidden", "allowed"]] {
        let mut world = World::new(&["a"]).topic("T", 1);
        world.cluster.forbidden_group = Some("forbidden".into());
        let now = world.time();
        let ids = groups.map(|group| world.client.subscribe(now, group, "T", SubscribeOptions::default()).unwrap());
        let forbidden = ids[usize::from(groups[0] == "allowed")];
        world.advance(2_000);
        // The permitted group must also register again after a reconnect.
        for body in ["first", "second"] {
            world.put("a", "T", 0, "", body);
            assert_eq!(bodies(&world.delivered()), [body]);
            world.cluster.members.clear();
            world.disconnect(&world.address("a"));
            world.advance(5_000);
            assert_eq!(world.cluster.members.keys().collect::<Vec<_>>(), ["allowed"]);
        }
        let refused = world.events.iter().filter_map(|event| match event {
            Event::ConsumerError { consumer, error } if error.kind == ErrorKind::Refused(Code::NO_PERMISSION) => {
                Some(*consumer)
            }
            _ => None,
        });
        assert_eq!(refused.collect::<BTreeSet<_>>(), [forbidden].into());

        world.cluster.forbidden_group = None;
        world.advance(2_000);
        world.put("a", "T", 0, "", "third");
        assert_eq!(bodies(&world.delivered()), ["third", "third"]);
    }
}

#[test]
fn unknown_transaction_outcome_needs_no_response() {
    let mut world = World::new(&["a"]);
    let broker = world.address("a");
    world.cluster.silent.insert(broker.clone());
    let request = AdminRequest::EndTransaction {
        group: "P".into(),
        broker,
        offset: 0,
        offset_message_id: String::new(),
        message_id: "K".into(),
        commit: None,
        checked: true,
    };
    let now = world.time();
    let id = world.client.admin(now, request).unwrap();
    world.advance(10_000);
    assert_eq!(world.events, [Event::Admin { id, result: Ok(AdminResponse::Done) }]);
    assert_eq!((world.count("code 37"), world.conns.len()), (1, 1));
}
