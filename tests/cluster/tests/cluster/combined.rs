//! Tests that concurrent sends share a request, and that each keeps its own outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skylark_client_core::{ClientError, Dedup, ErrorKind, Event, OutgoingMessage, SendId, SendOptions, SendResult};
use skylark_core::wire::codes::Code;
use skylark_core::wire::codes::request::{SEND_COMBINED, SEND_MESSAGE_V2};
use skylark_test_cluster::World;

use crate::raft_restart;

type Outcome = (Result<SendResult, ClientError>, String, Option<Dedup>);

fn plain(number: usize) -> OutgoingMessage {
    OutgoingMessage::new("T", number.to_string())
}

fn start(world: &mut World, client: usize, messages: impl IntoIterator<Item = OutgoingMessage>) -> Vec<SendId> {
    let now = world.now;
    let send = |message| world.as_client(client).send(now, "P", message, &SendOptions::default()).expect("accepted");
    messages.into_iter().map(send).collect()
}

/// Returns the outcome of each send, and checks that no other send has one.
fn finish(world: &mut World, ids: &[SendId]) -> Vec<Outcome> {
    let mut outcomes = BTreeMap::new();
    for (_, event) in world.events.drain(..) {
        if let Event::Sent { id, result, recall_handle, dedup } = event {
            let outcome = (result.map(|mut results| results.remove(0)), recall_handle, dedup);
            assert!(outcomes.insert(id, outcome).is_none(), "{id:?} completed twice");
        }
    }
    assert_eq!(outcomes.keys().copied().collect::<Vec<_>>(), ids);
    outcomes.into_values().collect()
}

/// Adds a client that has learned that its broker takes combined requests.
fn combining_client(world: &mut World) -> usize {
    let client = world.client(&[0]);
    let ids = start(world, client, (0..4).map(plain));
    world.run(1_000);
    finish(world, &ids);
    world.frames.clear();
    client
}

fn single_broker() -> (World, usize) {
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, |config| config.max_message_size = 1024);
    world.run(1_000);
    let client = combining_client(&mut world);
    (world, client)
}

fn send_requests(world: &World) -> Vec<i32> {
    world.frames.iter().map(|frame| frame.2).filter(|code| [SEND_COMBINED, SEND_MESSAGE_V2].contains(code)).collect()
}

#[test]
fn burst_is_one_request_and_spreads_over_the_queues() {
    let (mut world, client) = single_broker();
    let ids = start(&mut world, client, (0..100).map(plain));
    world.settle();
    assert_eq!(send_requests(&world), [SEND_COMBINED]);
    let results: Vec<_> = finish(&mut world, &ids).into_iter().map(|outcome| outcome.0.expect("stored")).collect();
    for queue in 0..4 {
        let offsets = results.iter().filter(|sent| sent.queue.id == queue).filter_map(|sent| sent.offset);
        assert_eq!(offsets.collect::<Vec<_>>(), (1..=25).collect::<Vec<_>>());
    }
    let now = world.now;
    let options =
        skylark_client_core::SubscribeOptions { from: skylark_client_core::StartFrom::First, ..Default::default() };
    world.as_client(client).subscribe(now, "G", "T", options).expect("subscribed");
    world.run(2_000);
    let batches = world.events.iter().filter_map(|(_, event)| match event {
        Event::Messages { batch, .. } => Some(batch),
        _ => None,
    });
    let received: Vec<_> = batches.flatten().map(skylark_client_core::Received::to_message).collect();
    for (number, sent) in results.iter().enumerate() {
        let message = received.iter().find(|message| message.message_id == sent.message_id).expect("received");
        assert_eq!(message.text(), Some(&*number.to_string()));
        assert_eq!((&message.offset_message_id, &message.queue), (&sent.offset_message_id, &sent.queue));
    }
}

#[test]
fn each_send_keeps_its_outcome() {
    let (mut world, client) = single_broker();
    let first = start(&mut world, client, [plain(4).dedup_key("old")]);
    world.run(100);
    let first = finish(&mut world, &first).remove(0);
    world.frames.clear();
    let messages = [
        plain(0),
        OutgoingMessage::new("T", vec![0; 2048]),
        plain(2).delay(Duration::from_secs(60)),
        plain(3).dedup_key("new"),
        plain(4).dedup_key("old"),
        plain(5),
        plain(6),
    ];
    let mut ids = start(&mut world, client, messages);
    let now = world.now;
    world.as_client(client).cancel(now, ids.remove(5));
    world.run(100);
    assert_eq!(send_requests(&world), [SEND_COMBINED]);
    let outcomes = finish(&mut world, &ids);
    let errors: Vec<_> = outcomes.iter().map(|outcome| outcome.0.as_ref().err().map(|error| error.kind)).collect();
    assert_eq!(errors, [None, Some(ErrorKind::Refused(Code::MESSAGE_ILLEGAL)), None, None, None, None]);
    assert!(outcomes[0].1.is_empty() && !outcomes[2].1.is_empty(), "only a timer message has a recall handle");
    assert_eq!((outcomes[3].2, outcomes[4].2), (Some(Dedup::New), Some(Dedup::Duplicate)));
    assert_eq!(outcomes[4].0, first.0);
}

#[test]
fn key_keeps_its_order_around_a_send_that_is_not_combined() {
    let (mut world, client) = single_broker();
    let message = |number| if number == 2 { plain(number).property("WAIT", "true") } else { plain(number) };
    let ids = start(&mut world, client, (0..5).map(|number| message(number).by("key")));
    world.run(100);
    assert_eq!(send_requests(&world), [SEND_COMBINED, SEND_MESSAGE_V2, SEND_COMBINED]);
    let offsets: Vec<_> = finish(&mut world, &ids).into_iter().map(|it| it.0.expect("stored").offset).collect();
    assert_eq!(offsets, (1..6).map(Some).collect::<Vec<_>>());
}

#[test]
fn late_flush_fails_the_stored_sends_and_keeps_the_refusals() {
    let (mut world, client) = single_broker();
    world.stalled_flush = Some(1);
    let now = world.now;
    let options = SendOptions { timeout: Some(20_000), ..SendOptions::default() };
    let ids = [plain(0), OutgoingMessage::new("T", vec![0; 2048])]
        .map(|message| world.as_client(client).send(now, "P", message, &options).expect("accepted"));
    world.run(10_000);
    let kinds: Vec<_> = finish(&mut world, &ids).into_iter().map(|it| it.0.expect_err("not durable").kind).collect();
    assert_eq!(kinds, [Code::FLUSH_DISK_TIMEOUT, Code::MESSAGE_ILLEGAL].map(ErrorKind::Refused));
}

#[test]
fn each_send_times_out_by_its_own_deadline() {
    let (mut world, client) = single_broker();
    world.stalled_flush = Some(1);
    let now = world.now;
    let [long, short] = [2_000, 500].map(|ms| {
        let options = SendOptions { timeout: Some(ms), ..SendOptions::default() };
        world.as_client(client).send(now, "P", plain(0), &options).expect("accepted")
    });
    world.run(600);
    assert_eq!(finish(&mut world, &[short])[0].0.as_ref().map_err(|error| error.kind), Err(ErrorKind::Timeout));
    world.run(1_500);
    assert!(finish(&mut world, &[long])[0].0.is_err());
}

#[test]
fn retry_after_a_failover_stores_each_message_once() {
    let mut world = raft_restart::start();
    let client = combining_client(&mut world);
    let leader = raft_restart::leader(&mut world);
    // The followers get the messages, but the leader can no longer commit them.
    let followers: Vec<usize> = (1..=3).filter(|id| *id != leader).collect();
    world.stalled_flush = Some(leader);
    world.isolate(followers[1], &[leader]);
    let now = world.now;
    let options = SendOptions { timeout: Some(60_000), ..SendOptions::default() };
    let ids: Vec<_> = (0..20)
        .map(|number| world.as_client(client).send(now, "P", plain(number), &options).expect("accepted"))
        .collect();
    world.settle();
    assert_eq!(send_requests(&world), [SEND_COMBINED]);
    assert!(finish(&mut world, &[]).is_empty());
    world.kill(leader);
    world.run(40_000);
    let results = finish(&mut world, &ids).into_iter().map(|it| it.0.expect("stored"));
    let places: BTreeSet<_> = results.map(|sent| (sent.offset.expect("an offset"), sent.queue.id)).collect();
    assert_eq!(places, (2..12).flat_map(|offset| [(offset, 0), (offset, 1)]).collect());
}

#[test]
fn closing_waits_for_an_open_request() {
    let (mut world, client) = single_broker();
    let ids = start(&mut world, client, (0..3).map(plain));
    let now = world.now;
    world.as_client(client).close(now);
    world.run(100);
    assert!(finish(&mut world, &ids).iter().all(|outcome| outcome.0.is_ok()));
    assert!(world.as_client(client).is_closed());
}

#[test]
fn held_request_does_not_outlive_its_deadline() {
    let (mut world, client) = single_broker();
    world.run(10_000);
    world.as_client(client).hold_requests();
    world.stalled_flush = Some(1);
    let ids = start(&mut world, client, [plain(0)]);
    assert!(world.as_client(client).poll_open_request().is_some());
    world.run(2_900);
    assert!(send_requests(&world).is_empty());
    world.run(200);
    assert_eq!(finish(&mut world, &ids)[0].0.as_ref().map_err(|error| error.kind), Err(ErrorKind::Timeout));
}

#[test]
fn sends_of_one_key_share_the_failed_lookup_of_their_route() {
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, |config| config.auto_create_topic = false);
    world.run(1_000);
    let client = world.client(&names);
    world.frames.clear();
    let ids = start(&mut world, client, (0..200).map(|number| plain(number).by("key")));
    world.run(100);
    assert!(
        finish(&mut world, &ids).iter().all(|it| it.0.as_ref().is_err_and(|error| error.kind == ErrorKind::NoRoute))
    );
    assert!(world.frames.iter().filter(|frame| frame.0 == client).count() <= 2, "{:?}", world.frames);
}
