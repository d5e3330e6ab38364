//! Tests that a consumer loses and repeats nothing in ordinary operation: topic growth, handovers, long jobs and
//! shutdown.

use skylark_client_core::{
    Allocation, ConsumerId, ErrorKind, Event, Message, OutgoingMessage, RetryPolicy, SendOptions, StartFrom,
    SubscribeOptions,
};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{QueueRef, Request, SendMessage};
use skylark_core::wire::types::{ConsumerData, Heartbeat, Subscription, TopicConfig};
use skylark_test_cluster::World;

use crate::replication::{message, topic};

const NAMESRV: usize = 0;
const BROKER: usize = 1;

/// One consumer of the group `G`.
#[derive(Clone, Copy)]
struct Member {
    client: usize,
    consumer: ConsumerId,
}

/// Starts a NameServer and a broker with the topic `T`.
fn cluster(queues: i32) -> World {
    let mut world = World::new();
    world.namesrv();
    world.broker(&[NAMESRV], |_| {});
    set_queues(&mut world, BROKER, "T", queues);
    world
}

fn set_queues(world: &mut World, broker: usize, name: &str, queues: i32) {
    let config = TopicConfig { name: name.into(), read_queues: queues, write_queues: queues, ..topic() };
    world.request(broker, Request::UpdateTopic { config });
    world.run(1_000);
}

fn put(world: &mut World, broker: usize, queue_id: i32, body: &str) {
    store(world, broker, SendMessage { queue_id, ..message("T", body.as_bytes()) });
}

fn store(world: &mut World, broker: usize, send: SendMessage<'_>) {
    assert!(matches!(world.request(broker, Request::Send(send)), Some(Reply::Sent(_))));
}

fn from_first() -> SubscribeOptions {
    SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() }
}

fn texts(messages: &[Message]) -> Vec<&str> {
    let mut texts: Vec<&str> = messages.iter().map(|message| message.text().expect("text")).collect();
    texts.sort_unstable();
    texts
}

impl Member {
    /// Creates a client and joins the group. A lower `id` gets the lower queues.
    fn join(world: &mut World, id: &str, options: SubscribeOptions) -> Self {
        let client = world.client_with(&[NAMESRV], |config| config.client_id = id.into());
        Self::subscribe(world, client, "T", options)
    }

    fn subscribe(world: &mut World, client: usize, topic: &str, options: SubscribeOptions) -> Self {
        let now = world.now;
        let consumer = world.as_client(client).subscribe(now, "G", topic, options).expect("subscribed");
        world.run(1_000);
        Self { client, consumer }
    }

    /// Returns the messages that arrived since the last call.
    fn take(self, world: &mut World) -> Vec<Message> {
        let mut messages = Vec::new();
        world.events.retain(|(client, event)| match event {
            Event::Messages { consumer, batch, .. } if (*client, *consumer) == (self.client, self.consumer) => {
                messages.extend(batch.iter().map(skylark_client_core::Received::to_message));
                false
            }
            _ => true,
        });
        messages
    }

    fn count(self, world: &World, is_match: impl Fn(&Event) -> bool) -> usize {
        world.events.iter().filter(|(client, event)| *client == self.client && is_match(event)).count()
    }

    fn stalls(self, world: &World) -> usize {
        self.count(
            world,
            |event| matches!(event, Event::ConsumerError { error, .. } if error.kind == ErrorKind::Stalled),
        )
    }

    fn recoveries(self, world: &World) -> usize {
        self.count(world, |event| matches!(event, Event::ConsumerRecovered { .. }))
    }

    fn ack(self, world: &mut World, messages: &[Message]) {
        let now = world.now;
        for message in messages {
            world.as_client(self.client).ack(now, self.consumer, &message.queue, message.offset);
        }
        world.settle();
    }

    fn nack(self, world: &mut World, message: &Message, retries: Option<u32>) {
        let now = world.now;
        let policy = RetryPolicy { delay: Some(1_000), retries };
        world.as_client(self.client).nack_with(now, self.consumer, &message.queue, message.offset, policy, "");
    }

    fn release(self, world: &mut World, message: &Message) {
        let now = world.now;
        world.as_client(self.client).release_messages(now, self.consumer, &message.queue, &[message.offset]);
    }

    fn leave(self, world: &mut World) {
        let now = world.now;
        world.as_client(self.client).unsubscribe(now, self.consumer);
        world.run(1_000);
    }
}

#[test]
fn stopped_group_reads_new_queues_and_brokers_from_their_start() {
    // This test covers guarantee DEL-1.
    for (allocation, ordered) in [(Allocation::Average, false), (Allocation::Average, true), (Allocation::Pop, false)] {
        let options = SubscribeOptions { allocation, ordered, ..SubscribeOptions::default() };
        let mut world = cluster(2);
        put(&mut world, BROKER, 0, "old");
        put(&mut world, BROKER, 1, "old");
        let first = Member::join(&mut world, "a", options.clone());
        assert_eq!(first.take(&mut world), [], "a new group skips the stored messages: {options:?}");
        first.leave(&mut world);

        set_queues(&mut world, BROKER, "T", 4);
        let added = world.broker(&[NAMESRV], |_| {});
        set_queues(&mut world, added, "T", 1);
        put(&mut world, BROKER, 3, "new queue");
        put(&mut world, added, 0, "new broker");
        let second = Member::join(&mut world, "b", options.clone());
        assert_eq!(texts(&second.take(&mut world)), ["new broker", "new queue"], "{options:?}");
    }
}

#[test]
fn members_that_start_a_group_together_skip_stored_messages() {
    let mut world = cluster(4);
    (0..4).for_each(|queue| put(&mut world, BROKER, queue, "old"));
    let now = world.now;
    let members = [(); 3].map(|()| {
        let client = world.client(&[NAMESRV]);
        let consumer = world.as_client(client).subscribe(now, "G", "T", SubscribeOptions::default());
        Member { client, consumer: consumer.expect("subscribed") }
    });
    world.run(2_000);
    (0..4).for_each(|queue| put(&mut world, BROKER, queue, "new"));
    world.run(100);
    let all: Vec<Message> = members.iter().flat_map(|member| member.take(&mut world)).collect();
    assert_eq!(texts(&all), ["new"; 4]);
}

#[test]
fn late_member_of_a_new_group_starts_where_the_first_one_did() {
    for by_time in [false, true] {
        let mut world = cluster(4);
        (0..4).for_each(|queue| put(&mut world, BROKER, queue, "old"));
        world.run(1_000);
        let from = if by_time { StartFrom::Time(world.now.wall) } else { StartFrom::Last };
        let options = SubscribeOptions { from, ..SubscribeOptions::default() };
        // This member is assigned half of the queues, and is too slow to start them.
        let subscription = Subscription { topic: "T".into(), expression: "*".into(), ..Subscription::default() };
        let consumer = ConsumerData { group: "G".into(), subscriptions: vec![subscription], ..ConsumerData::default() };
        let heartbeat = Heartbeat { client_id: "b".into(), consumers: vec![consumer], ..Heartbeat::default() };
        world.request(BROKER, Request::Heartbeat(heartbeat));
        Member::join(&mut world, "a", options.clone());
        (0..4).for_each(|queue| put(&mut world, BROKER, queue, "new"));
        let late = Member::join(&mut world, "c", options);
        assert_eq!(texts(&late.take(&mut world)), ["new"]);
    }
}

/// Returns a member that has the messages "running" and "buffered", and a new member that is assigned their queue.
fn handover(world: &mut World) -> (Member, Member, Vec<Message>) {
    put(world, BROKER, 0, "running");
    put(world, BROKER, 0, "buffered");
    let old = Member::join(world, "b", from_first());
    let messages = old.take(world);
    let new = Member::join(world, "a", from_first());
    assert_eq!(old.count(world, |event| matches!(event, Event::Revoking { .. })), 1);
    old.release(world, &messages[1]);
    world.run(5_000);
    assert_eq!(new.take(world), [], "the new owner waits for the running handler");
    (old, new, messages)
}

#[test]
fn queue_moves_after_its_running_handler_finishes() {
    let mut world = cluster(1);
    let (old, new, messages) = handover(&mut world);
    old.ack(&mut world, &messages[..1]);
    world.run(1_000);
    assert_eq!(texts(&new.take(&mut world)), ["buffered"]);
    assert_eq!(old.count(&world, |event| matches!(event, Event::QueueLost { .. })), 0);
}

#[test]
fn queue_moves_at_once_if_its_owner_crashes() {
    let mut world = cluster(1);
    let (old, new, _) = handover(&mut world);
    world.kill(old.client);
    world.run(1_000);
    assert_eq!(texts(&new.take(&mut world)), ["buffered", "running"]);
}

#[test]
fn unordered_queue_moves_without_a_handler_that_never_finishes() {
    let mut world = cluster(1);
    let (old, new, _) = handover(&mut world);
    world.run(30_000);
    assert_eq!(texts(&new.take(&mut world)), ["buffered", "running"]);
    assert_eq!(old.count(&world, |event| matches!(event, Event::QueueLost { .. })), 1);
    assert_eq!((new.stalls(&world), new.recoveries(&world)), (1, 1));
}

#[test]
fn canceled_handover_delivers_the_released_messages_again() {
    let mut world = cluster(1);
    let (old, new, _) = handover(&mut world);
    new.leave(&mut world);
    assert_eq!(texts(&old.take(&mut world)), ["buffered"]);
}

#[test]
fn ordered_queue_stays_locked_while_its_handler_runs() {
    // This test covers guarantee ORD-4.
    let mut world = cluster(1);
    put(&mut world, BROKER, 0, "first");
    put(&mut world, BROKER, 0, "second");
    let options = SubscribeOptions { ordered: true, ..from_first() };
    let old = Member::join(&mut world, "b", options.clone());
    let running = old.take(&mut world);
    let new = Member::join(&mut world, "a", options);
    world.run(300_000);
    assert_eq!((new.take(&mut world), new.stalls(&world)), (vec![], 1));
    old.ack(&mut world, &running);
    world.run(2_000);
    assert_eq!((texts(&new.take(&mut world)), new.recoveries(&world)), (vec!["second"], 1));
}

#[test]
fn ordered_message_is_retried_without_limit_by_default() {
    let mut world = cluster(1);
    put(&mut world, BROKER, 0, "first");
    put(&mut world, BROKER, 0, "second");
    let member = Member::join(&mut world, "a", SubscribeOptions { ordered: true, ..from_first() });
    for _ in 0..40 {
        let messages = member.take(&mut world);
        assert_eq!(texts(&messages), ["first"]);
        member.nack(&mut world, &messages[0], None);
        world.run(1_100);
    }
}

#[test]
fn leaving_consumer_commits_past_a_message_that_it_just_nacked() {
    let mut world = cluster(1);
    put(&mut world, BROKER, 0, "failed");
    put(&mut world, BROKER, 0, "done");
    let member = Member::join(&mut world, "a", from_first());
    let messages = member.take(&mut world);
    member.ack(&mut world, &messages[1..]);
    member.nack(&mut world, &messages[0], None);
    member.leave(&mut world);
    let query = Request::QueryOffset { group: "G", queue: QueueRef { topic: "T", queue_id: 0 }, zero_if_none: false };
    assert_eq!(world.request(BROKER, query), Some(Reply::Offset(2)));
}

#[test]
fn popped_message_stays_invisible_while_it_is_held() {
    // The ack is tried at many points of the renewal cycle, including while a renewal is in flight.
    for extra_ms in (0..17_500).step_by(500) {
        let mut world = cluster(1);
        put(&mut world, BROKER, 0, "job");
        let options = SubscribeOptions { allocation: Allocation::Pop, ..from_first() };
        let slow = Member::join(&mut world, "a", options.clone());
        let job = slow.take(&mut world);
        let idle = Member::join(&mut world, "b", options);
        world.run(70_000 + extra_ms);
        let now = world.now;
        let later = skylark_core::time::Now { mono: now.mono.plus_ms(500), ..now };
        skylark_core::machine::Machine::handle_timeout(world.as_client(slow.client), later);
        slow.ack(&mut world, &job);
        world.run(70_000);
        assert_eq!((texts(&job), slow.take(&mut world), idle.take(&mut world)), (vec!["job"], vec![], vec![]));
    }
}

#[test]
fn ack_of_a_popped_message_is_repeated_after_an_outage() {
    let mut world = cluster(1);
    put(&mut world, BROKER, 0, "job");
    let options = SubscribeOptions { allocation: Allocation::Pop, prefetch: 1, ..from_first() };
    let member = Member::join(&mut world, "a", options);
    let job = member.take(&mut world);
    world.isolate(member.client, &[BROKER]);
    member.ack(&mut world, &job);
    world.run(10_000);
    world.blocked.clear();
    world.run(120_000);
    assert_eq!((texts(&job), member.take(&mut world)), (vec!["job"], vec![]));
}

#[test]
fn handover_continues_after_the_broker_has_lost_its_claims() {
    let mut world = cluster(1);
    let (old, new, messages) = handover(&mut world);
    // The waiting member reconnects first.
    world.isolate(old.client, &[BROKER]);
    world.disconnect_node(BROKER);
    world.run(1_500);
    world.blocked.clear();
    world.run(15_000);
    assert_eq!(new.take(&mut world), []);
    old.ack(&mut world, &messages[..1]);
    world.run(2_000);
    assert_eq!(texts(&new.take(&mut world)), ["buffered"]);
}

#[test]
fn popped_message_that_is_released_uses_no_retry() {
    let mut world = cluster(1);
    put(&mut world, BROKER, 0, "job");
    for restart in 0..20 {
        let options = SubscribeOptions { allocation: Allocation::Pop, ..from_first() };
        let member = Member::join(&mut world, &format!("worker-{restart}"), options);
        let messages = member.take(&mut world);
        assert_eq!((texts(&messages), messages[0].reconsume_times), (vec!["job"], 0));
        member.leave(&mut world);
    }
}

fn put_many(world: &mut World, count: usize) {
    let producer = world.client(&[NAMESRV]);
    let now = world.now;
    let messages = vec![OutgoingMessage::new("T", "later"); count];
    world.as_client(producer).send_batch(now, "P", &messages, &SendOptions::default()).expect("accepted");
    world.run(1_000);
}

/// Acks every message that arrives until none is left, and returns their number.
fn ack_all(world: &mut World, member: Member) -> usize {
    let mut total = 0;
    loop {
        let messages = member.take(world);
        if messages.is_empty() {
            return total;
        }
        total += messages.len();
        member.ack(world, &messages);
    }
}

#[test]
fn broadcast_consumer_skips_a_message_after_its_retries_and_continues_meanwhile() {
    let mut world = cluster(1);
    put(&mut world, BROKER, 0, "poison");
    let member = Member::join(&mut world, "a", SubscribeOptions { broadcast: true, ..from_first() });
    let poison = member.take(&mut world);
    put_many(&mut world, 3_000);
    member.nack(&mut world, &poison[0], Some(1));
    assert_eq!(ack_all(&mut world, member), 3_000);
    world.run(2_000);
    let retried = member.take(&mut world);
    assert_eq!(texts(&retried), ["poison"]);
    member.nack(&mut world, &retried[0], Some(1));
    world.run(60_000);
    assert_eq!(member.take(&mut world), []);
}

#[test]
fn unacked_message_that_stops_its_queue_is_reported() {
    let mut world = cluster(1);
    put(&mut world, BROKER, 0, "stuck");
    let member = Member::join(&mut world, "a", from_first());
    let stuck = member.take(&mut world);
    put_many(&mut world, 3_000);
    let before = ack_all(&mut world, member);
    world.run(15_000);
    assert_eq!((member.stalls(&world), member.recoveries(&world)), (1, 0));
    member.ack(&mut world, &stuck);
    assert_eq!((before + ack_all(&mut world, member), member.recoveries(&world)), (3_000, 1));
}

#[test]
fn idle_consumer_reports_its_recovery() {
    let mut world = cluster(1);
    let client = world.client(&[NAMESRV]);
    let member = Member::subscribe(&mut world, client, "late", from_first());
    set_queues(&mut world, BROKER, "late", 2);
    world.run(4_000);
    assert_eq!(member.recoveries(&world), 1);
    world.disconnect_node(BROKER);
    world.run(3_000);
    assert_eq!(member.count(&world, |event| matches!(event, Event::ConsumerError { .. })), 2);
    assert_eq!(member.recoveries(&world), 2);
}

#[test]
fn retried_message_waits_for_a_consumer_of_its_topic() {
    for absence_ms in [20_000, 3_600_000] {
        let mut world = cluster(1);
        set_queues(&mut world, BROKER, "mails", 1);
        put(&mut world, BROKER, 0, "invoice");
        let invoices = Member::join(&mut world, "a", from_first());
        let mails = Member::subscribe(&mut world, invoices.client, "mails", from_first());
        let messages = invoices.take(&mut world);
        invoices.nack(&mut world, &messages[0], Some(1));
        invoices.leave(&mut world);
        world.run(absence_ms);
        assert_eq!(mails.take(&mut world), []);
        let invoices = Member::subscribe(&mut world, invoices.client, "T", from_first());
        world.run(601_000);
        assert_eq!(texts(&invoices.take(&mut world)), ["invoice"]);
    }
}

#[test]
fn prefetch_limit_counts_decompressed_bytes_of_all_queues() {
    const BODY: usize = 100_000;
    let compressed = miniz_oxide::deflate::compress_to_vec_zlib(&vec![b'x'; BODY], 6);
    for allocation in [Allocation::Average, Allocation::Pop] {
        let mut world = cluster(4);
        for n in 0..100 {
            let sys_flag = skylark_core::record::sys_flag::COMPRESSED;
            store(&mut world, BROKER, SendMessage { queue_id: n % 4, sys_flag, ..message("T", &compressed) });
        }
        let options = SubscribeOptions { prefetch_bytes: 8 * BODY, allocation, ..from_first() };
        let member = Member::join(&mut world, "a", options);
        let mut received = 0;
        while received < 100 {
            let messages = member.take(&mut world);
            assert!((1..=8).contains(&messages.len()), "{allocation:?}: {} messages", messages.len());
            assert!(messages.iter().all(|message| message.text().is_some_and(|text| text.len() == BODY)));
            received += messages.len();
            member.ack(&mut world, &messages);
            world.run(500);
        }
        assert_eq!((received, member.take(&mut world).len()), (100, 0));
    }
}
