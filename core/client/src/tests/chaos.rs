//! Tests a consumer under random faults: dropped connections, servers that are down or unresponsive, members that join
//! and leave, and messages that are acked, nacked or ignored.
//!
//! After every step, no committed offset may have passed an unacked message (DEL-4). After the faults are healed, every
//! message must be delivered and the committed offsets must reach the end of every queue (DEL-1).

use proptest::prelude::*;

use super::*;
use skylark_core::prelude::*;

#[derive(Clone, Debug)]
enum Step {
    Put { broker: usize, queue: i32 },
    Ack(usize),
    Nack(usize),
    Ignore(usize),
    Disconnect(usize),
    Dead(usize),
    Silent(usize),
    Heal,
    Join,
    Quit,
    Advance(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (0..2_usize, 0..2_i32).prop_map(|(broker, queue)| Step::Put { broker, queue }),
        6 => (0..50_usize).prop_map(Step::Ack),
        1 => (0..50_usize).prop_map(Step::Nack),
        1 => (0..50_usize).prop_map(Step::Ignore),
        1 => (0..3_usize).prop_map(Step::Disconnect),
        1 => (0..3_usize).prop_map(Step::Dead),
        1 => (0..3_usize).prop_map(Step::Silent),
        2 => Just(Step::Heal),
        1 => Just(Step::Join),
        1 => Just(Step::Quit),
        4 => (0..25_000_u64).prop_map(Step::Advance),
    ];
    proptest::collection::vec(step, 0..60)
}

struct Scenario {
    world: World,
    consumer: ConsumerId,
    outstanding: Vec<Arc<Message>>,
    /// The acked messages, by broker name, queue ID and offset.
    acked: BTreeSet<(String, i32, u64)>,
}

impl Scenario {
    fn address(&self, server: usize) -> String {
        match server {
            0 => self.world.address("a"),
            1 => self.world.address("b"),
            _ => NAMESRV.to_owned(),
        }
    }

    fn collect_delivered(&mut self) {
        let new = self.world.delivered();
        self.outstanding.extend(new);
        self.world.events.clear();
    }

    fn ack(&mut self, message: &Message) {
        self.acked.insert((message.queue.broker.to_string(), message.queue.id, message.offset));
        self.world.ack(self.consumer, message);
    }

    fn pick(&mut self, index: usize) -> Option<Arc<Message>> {
        (!self.outstanding.is_empty()).then(|| self.outstanding.remove(index % self.outstanding.len()))
    }

    fn heal(&mut self) {
        self.world.cluster.dead.clear();
        self.world.cluster.silent.clear();
    }

    fn quit(&mut self) {
        if let Some(members) = self.world.cluster.members.get_mut("g") {
            members.remove("he");
        }
    }

    fn run(&mut self, step: &Step) {
        match *step {
            Step::Put { broker, queue } => {
                self.world.put(if broker == 0 { "a" } else { "b" }, "T", queue, "", "x");
            }
            Step::Ack(at) => {
                if let Some(message) = self.pick(at) {
                    self.ack(&message);
                }
            }
            Step::Nack(at) => {
                if let Some(message) = self.pick(at).filter(|message| message.reconsume_times < 2) {
                    let now = self.world.time();
                    self.world.client.nack(now, self.consumer, &message.queue, message.offset);
                }
            }
            Step::Ignore(at) => drop(self.pick(at)),
            Step::Disconnect(which) => self.world.disconnect(&self.address(which)),
            Step::Dead(which) => {
                let address = self.address(which);
                self.world.cluster.dead.insert(address.clone());
                self.world.disconnect(&address);
            }
            Step::Silent(which) => {
                let address = self.address(which);
                self.world.cluster.silent.insert(address);
            }
            Step::Heal => self.heal(),
            Step::Join => {
                self.world.cluster.members.entry("g".to_owned()).or_default().insert("he".to_owned());
            }
            Step::Quit => self.quit(),
            Step::Advance(ms) => self.world.advance(ms),
        }
        self.world.run();
        self.collect_delivered();
    }

    fn check_commits(&self) -> Result<(), TestCaseError> {
        for ((_, topic, address, queue), offset) in &self.world.cluster.offsets {
            if topic == "T" {
                let broker = &self.world.cluster.brokers.iter().find(|(_, at)| at == address).unwrap().0;
                for earlier in 0..*offset as u64 {
                    let acked = self.acked.contains(&(broker.clone(), *queue, earlier));
                    prop_assert!(acked, "{broker}/{queue}: {offset} is committed, {earlier} was never acked");
                }
            }
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]
    #[test]
    fn faults_lose_no_message_and_commit_no_unacked_offset(steps in steps()) {
        let mut world = World::new(&["a", "b"]).topic("T", 2);
        let now = world.time();
        let options = SubscribeOptions { from: StartFrom::First, prefetch: 4, ..SubscribeOptions::default() };
        let consumer = world.client.subscribe(now, "g", "T", options).unwrap();
        world.run();
        let mut scenario = Scenario { world, consumer, outstanding: Vec::new(), acked: BTreeSet::new() };
        for step in &steps {
            scenario.run(step);
            scenario.check_commits()?;
        }
        // End all faults. The test left some messages neither acked nor nacked, so also restart the consumer to have
        // them redelivered.
        scenario.heal();
        scenario.quit();
        let now = scenario.world.time();
        scenario.world.client.unsubscribe(now, consumer);
        scenario.world.advance(10_000);
        scenario.collect_delivered();
        scenario.outstanding.clear();
        let now = scenario.world.time();
        let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
        scenario.consumer = scenario.world.client.subscribe(now, "g", "T", options).unwrap();
        for _ in 0..10 {
            scenario.world.advance(10_000);
            scenario.collect_delivered();
            while let Some(message) = scenario.pick(0) {
                scenario.ack(&message);
            }
            scenario.check_commits()?;
        }
        for broker in ["a", "b"] {
            for queue in 0..2 {
                let key = (scenario.world.address(broker), "T".to_owned(), queue);
                let end = scenario.world.cluster.next.get(&key).copied().unwrap_or(0);
                let committed = scenario.world.offset("g", "T", broker, queue).unwrap_or(0);
                prop_assert_eq!(committed as u64, end, "{}/{}", broker, queue);
            }
        }
    }
}

#[test]
fn same_seed_and_inputs_produce_same_requests() {
    let run = || {
        let mut world = World::new(&["a", "b"]).topic("T", 4);
        let now = world.time();
        world.client.subscribe(now, "g", "T", SubscribeOptions::default()).unwrap();
        for i in 0..20 {
            let now = world.time();
            let message = OutgoingMessage::new("T", format!("{i}"));
            world.client.send(now, "p", message, &SendOptions::default()).unwrap();
            world.advance(700);
        }
        world.cluster.log
    };
    assert_eq!(run(), run());
}
