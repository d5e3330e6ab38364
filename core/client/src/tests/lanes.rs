//! The steps of a conditional send. The tests of the npm outbox run them against a real broker.

use super::*;

fn start(world: &mut World, queue: Option<MessageQueue>, step: LaneStep) -> SendId {
    let now = world.time();
    let options = SendOptions { queue, ..SendOptions::default() };
    let id = world.client.lane_step(now, "p", OutgoingMessage::new("T", "x"), &options, step).unwrap();
    world.run();
    id
}

fn select(world: &mut World) -> MessageQueue {
    let id = start(world, None, LaneStep::Select);
    world.sent(id).unwrap().remove(0).queue
}

fn open() -> LaneStep {
    LaneStep::Open { topic: "T".into(), lane: "lane".into(), writer: "writer".into() }
}

#[test]
fn selections_send_nothing_and_leave_the_rotation_of_sends_alone() {
    let mut world = World::new(&["a"]).topic("T", 4);
    for _ in 0..4 {
        select(&mut world);
        let now = world.time();
        world.client.send(now, "p", OutgoingMessage::new("T", "x"), &SendOptions::default()).unwrap();
        world.run();
    }
    assert_eq!([0, 1, 2, 3].map(|queue| world.count(&format!("send T/{queue}"))), [1; 4]);
}

#[test]
fn append_uses_the_given_id_and_never_opens_a_connection() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let queue = select(&mut world);
    let append = LaneStep::Append { lane: "lane".into(), end: 7, message_id: "ID".into() };
    let id = start(&mut world, Some(queue.clone()), append.clone());
    assert_eq!(world.sent(id).unwrap_err().kind, ErrorKind::Refused(Code::LANE_CONFLICT));
    assert_eq!(world.count("send T/0"), 0);

    let id = start(&mut world, Some(queue.clone()), open());
    assert_eq!(world.sent(id).unwrap_err().kind, ErrorKind::Refused(Code::REQUEST_CODE_NOT_SUPPORTED));
    let id = start(&mut world, Some(queue), append);
    assert_eq!(world.sent(id).unwrap()[0].message_id, "ID");
}

#[test]
fn broker_that_does_not_open_a_lane_in_time_is_avoided() {
    let mut world = World::new(&["a", "b"]).topic("T", 1);
    let queue = select(&mut world);
    let address = world.address(&queue.broker);
    world.cluster.silent.insert(address);
    let id = start(&mut world, Some(queue.clone()), open());
    world.advance(4_000);
    assert_eq!(world.sent(id).unwrap_err().kind, ErrorKind::Timeout);
    assert!((0..4).all(|_| select(&mut world).broker != queue.broker));
}
