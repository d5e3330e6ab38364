//! Tests that a bridge skips its own echoes and nothing else (BRG-1, BRG-4).

use skylark_core::time::Unix;
use skylark_core::wire::request::SendMessage;

use crate::harness::{Harness, config, message, numbers};

#[test]
fn a_new_message_with_the_properties_of_a_copy_is_copied() {
    for is_at_edge in [true, false] {
        let (mut h, edge, center) = Harness::with_sites();
        let (near, far) = if is_at_edge { (edge.broker, center.broker) } else { (center.broker, edge.broker) };
        h.set_topic(near, "U", 1, 6);
        // The copies share the born time of their batch.
        h.produce(far, 0..1);
        h.store(far, SendMessage { born_at: Unix(5), ..message("T", b"1", "") });
        h.start(config("shop", (edge, center), "T,U", "T,U"));
        h.run(5_000);
        let inherited = h.read(near, "T", 0).remove(0).properties;
        h.store(near, message("U", b"0", &inherited));
        h.store(near, message("T", b"2", &inherited));
        h.store(near, SendMessage { born_at: Unix(7), ..message("T", b"0", &inherited) });
        h.run(20_000);
        for broker in [near, far] {
            assert_eq!((h.numbers(broker), h.numbers_in(broker, "U", 0)), (vec![0, 1, 2, 0], vec![0]));
        }
        let resent = h.read(far, "T", 0).remove(3);
        assert_eq!(["BRIDGE_VIA", "BRIDGE_BORN"].map(|name| resent.property(name)), [Some("shop"), Some("7")]);
    }
}

#[test]
fn edges_with_one_name_receive_each_others_messages() {
    let (mut h, first, center) = Harness::with_sites();
    let second = h.site(|_| {});
    for (edge, range) in [(first, 0..3), (second, 3..6)] {
        h.start(config("shop", (edge, center), "T", "T"));
        h.run(2_000);
        h.produce(edge.broker, range);
        h.run(2_000);
    }
    assert_eq!([first, second, center].map(|site| h.numbers(site.broker)), [0..6, 0..6, 0..6].map(numbers));
}

#[test]
fn a_wiped_edge_gets_its_own_messages_back() {
    for is_restarted in [true, false] {
        let mut h = Harness::new();
        let mut edge = h.site(|config| config.name = "edge".into());
        let center = h.site(|_| {});
        let config = config("shop", (edge, center), "T", "T");
        h.start(config.clone());
        h.produce(edge.broker, 0..3);
        h.run(2_000);
        if is_restarted {
            h.kill(0);
        }
        h.wipe(&mut edge, "edge");
        if is_restarted {
            h.start(config);
        }
        h.run(15_000);
        h.produce(edge.broker, 3..5);
        h.run(5_000);
        assert_eq!([edge, center].map(|site| h.numbers(site.broker)), [0..5, 0..5].map(numbers));
    }
}

#[test]
fn an_echo_is_recognized_after_a_restart_and_on_a_new_local_broker() {
    let (mut h, edge, center) = Harness::with_sites();
    h.produce(edge.broker, 0..3);
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(1_000);
    h.kill(0);
    let added = h.world.broker(&[edge.namesrv], |config| config.name = "a".into());
    h.set_topic(added, "U", 1, 6);
    h.produce(center.broker, 3..4);
    h.start(config("shop", (edge, center), "", "T:U"));
    h.sync(5_000);
    assert_eq!(h.numbers_in(added, "U", 0), [3]);
}

#[test]
fn a_path_that_an_older_bridge_wrote_or_extended_ends_a_loop() {
    let (mut h, edge, center) = Harness::with_sites();
    h.produce(edge.broker, 0..1);
    h.start(config("shop", (edge, center), "T", "T"));
    h.run(2_000);
    let extended = h.read(center.broker, "T", 0)[0].properties.replace("VIA\u{1}shop", "VIA\u{1}shop,old");
    h.store(center.broker, SendMessage { born_at: Unix(7), ..message("T", b"0", &extended) });
    h.store(center.broker, message("T", b"1", "BRIDGE_VIA\u{1}shop\u{2}"));
    h.store(center.broker, message("T", b"2", "BRIDGE_VIA\u{1}old\u{2}"));
    h.run(2_000);
    assert_eq!((h.numbers(edge.broker), h.numbers(center.broker)), (vec![0, 2], vec![0, 0, 1, 2]));
}
