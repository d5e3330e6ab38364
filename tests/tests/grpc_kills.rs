//! Kills the broker repeatedly while gRPC producers, push consumers and ordered push consumers are at work (RPC-18).
//!
//! The consumers behave like the official clients: they repeat a failed receive with the same attempt id, and retry
//! their acknowledgments after the restart. They also fail some first deliveries.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use skylark_tests::grpc::requests::{ack, duration, message, receive, resource};
use skylark_tests::grpc::{Client, Proto, Response};
use skylark_tests::{Options, Server, TempDir, binary, soak};

const TOPIC: &str = "orders";
/// The consumer groups. The index identifies a group in [`Progress`].
const GROUPS: [&str; 2] = ["unordered", "ordered"];
const ORDERED: usize = 1;
const PRODUCERS: usize = 4;
/// The number of message groups. Each has one producer.
const KEYS: usize = 32;
/// The first delivery of one in this many messages fails.
const FAIL_EVERY: usize = 211;
/// The longest wait for the consumers to accept another message.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);
/// Shortens the invisible time of a push consumer's messages from 30 s, which every kill would otherwise cost.
const SETTINGS: &str = "timerMaxDelaySec=3\n";

const OK: i64 = 20000;
const INVALID_RECEIPT_HANDLE: i64 = 40013;
const NO_MESSAGE: i64 = 40401;

#[test]
fn acknowledged_messages_and_their_order_survive_kills() {
    let (kills, messages_per_kill) = if soak() { (30, 1000) } else { (2, 200) };
    let dir = TempDir::new();
    let config = dir.join("broker.conf").display().to_string();
    std::fs::write(&config, SETTINGS).expect("write the config file");
    let state = State::default();
    let mut consumers: Vec<_> = (0..4).map(|id| Consumer { id, group: id % 2, ..Consumer::default() }).collect();
    for round in 0..=kills {
        let options = if round % 2 == 0 { Options::default() } else { Options::sync() };
        let mut server = Server::start(&dir, &options.with(&["-c", &config]));
        if round == 0 {
            set_up(&server);
        }
        state.lock().begin_round();
        let state = &state;
        let address = server.broker.clone();
        thread::scope(|scope| {
            for id in 0..if round < kills { PRODUCERS } else { 0 } {
                let client = Client::connect(&address).with_id(&format!("producer@{id}"));
                scope.spawn(move || produce(&client, id, messages_per_kill, state));
            }
            for consumer in &mut consumers {
                let client = Client::connect(&address).with_id(&format!("consumer@{}", consumer.id));
                scope.spawn(move || consumer.run(&client, state));
            }
            let target = state.lock().min_accepted() + messages_per_kill;
            let is_done = state.wait_for(|progress| {
                if round < kills { progress.min_accepted() >= target } else { progress.missing().is_empty() }
            });
            state.lock().is_killed = true;
            state.changed.notify_all();
            server.assert_healthy();
            server.kill();
            let missing = state.lock().missing();
            assert!(is_done, "round {round} stalled; never accepted: {:?}", &missing[..missing.len().min(20)]);
        });
        let progress = state.lock();
        eprintln!("round {round}: {} messages sent, {} redeliveries", progress.total_sent(), progress.redeliveries);
    }
}

fn set_up(server: &Server) {
    for line in [format!("topic create {TOPIC} --type FIFO --queues 8"), "group create ordered --orderly true".into()] {
        let output = Command::new(binary()).args(line.split(' ')).env("NAMESRV_ADDR", &server.namesrv).output();
        let output = output.expect("run skylark");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[derive(Default)]
struct State {
    progress: Mutex<Progress>,
    changed: Condvar,
}

impl State {
    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `is_done` holds. Returns `false` if the slower consumer group stalls first.
    fn wait_for(&self, is_done: impl Fn(&Progress) -> bool) -> bool {
        let mut progress = self.lock();
        let mut accepted = progress.min_accepted();
        let mut advanced_at = Instant::now();
        while !is_done(&progress) {
            if progress.min_accepted() > accepted {
                accepted = progress.min_accepted();
                advanced_at = Instant::now();
            }
            let Some(timeout) = STALL_TIMEOUT.checked_sub(advanced_at.elapsed()) else { return false };
            progress = self.changed.wait_timeout(progress, timeout).unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }

    /// Makes a call. Returns `None` if the kill interrupted it.
    fn call(&self, client: &Client, method: &str, request: &Proto) -> Option<Response> {
        let response = client.try_open(method).ok().map(|mut call| {
            call.send(request);
            call.finish()
        });
        let is_complete = response.as_ref().is_some_and(|response| response.grpc_status == Some(0));
        assert!(is_complete || self.lock().is_killed, "{method} failed before the kill: {response:?}");
        response.filter(|_| is_complete)
    }
}

/// The clients' observations. A message is identified by its key and its number, which counts from 0 for each key.
#[derive(Default)]
struct Progress {
    /// The number of acknowledged sends of each key.
    sent: [usize; KEYS],
    /// The messages that each consumer group has accepted.
    accepted: [BTreeSet<(usize, usize)>; 2],
    /// The last number of each key that the ordered group has received from the running broker.
    last_ordered: [Option<usize>; KEYS],
    redeliveries: usize,
    is_killed: bool,
}

impl Progress {
    fn begin_round(&mut self) {
        self.last_ordered = [None; KEYS];
        self.is_killed = false;
    }

    fn total_sent(&self) -> usize {
        self.sent.iter().sum()
    }

    fn min_accepted(&self) -> usize {
        self.accepted[0].len().min(self.accepted[1].len())
    }

    /// Returns the acknowledged messages that a consumer group has not accepted yet.
    fn missing(&self) -> Vec<(&'static str, usize, usize)> {
        let mut missing = Vec::new();
        for (group, accepted) in GROUPS.into_iter().zip(&self.accepted) {
            let sent = self.sent.iter().enumerate().flat_map(|(key, &count)| (0..count).map(move |n| (key, n)));
            missing.extend(sent.filter(|id| !accepted.contains(id)).map(|(key, number)| (group, key, number)));
        }
        missing
    }

    /// Asserts that the ordered group may receive a message. Only a restart may go back to an earlier message.
    fn check_order(&mut self, key: usize, number: usize) {
        let is_next = number == 0 || self.accepted[ORDERED].contains(&(key, number - 1));
        assert!(is_next, "message {number} of key {key} was delivered before its predecessor was accepted");
        if let Some(last) = self.last_ordered[key].replace(number) {
            assert!(number == last || number == last + 1, "message {number} of key {key} followed message {last}");
        }
    }
}

fn body(key: usize, number: usize) -> Vec<u8> {
    format!("{key}-{number} ").repeat(1 + (key * 31 + number * 17) % 200).into_bytes()
}

/// Sends the messages of the producer's keys until the kill, and pauses while a consumer group lags by `max_lag`
/// messages. The next round repeats an interrupted send.
fn produce(client: &Client, producer: usize, max_lag: usize, state: &State) -> Option<()> {
    let is_blocked =
        |progress: &mut Progress| !progress.is_killed && progress.total_sent() >= progress.min_accepted() + max_lag;
    for key in (producer..KEYS).step_by(PRODUCERS).cycle() {
        let number = state.changed.wait_while(state.lock(), is_blocked).ok()?.sent[key];
        let system = Proto::new().int(6, 2).string(17, &format!("key-{key}"));
        let message = message(TOPIC, &format!("{key}-{number}"), &body(key, number), &system);
        let response = state.call(client, "SendMessage", &Proto::new().message(1, &message))?;
        assert_eq!(response.code(), OK, "{}", response.remark());
        state.lock().sent[key] += 1;
    }
    None
}

/// A push consumer, which outlives the broker's restarts.
#[derive(Default)]
struct Consumer {
    id: usize,
    group: usize,
    /// The number of completed receives, from which the attempt id is derived.
    receives: usize,
    /// The acknowledgments and changes of the invisible time that the broker has not answered, last one first.
    unanswered: Vec<(&'static str, Proto)>,
}

impl Consumer {
    /// Consumes until the kill.
    fn run(&mut self, client: &Client, state: &State) -> Option<()> {
        loop {
            while let Some((method, request)) = self.unanswered.last() {
                let response = state.call(client, method, request)?;
                assert!([OK, INVALID_RECEIPT_HANDLE].contains(&response.code()), "{method}: {}", response.remark());
                self.unanswered.pop();
            }
            let attempt_id = format!("{}-{}", self.id, self.receives);
            let request = receive(GROUPS[self.group], TOPIC, 0, 20_000).int(6, 1).string(8, &attempt_id);
            let response = state.call(client, "ReceiveMessage", &request)?;
            assert!([OK, NO_MESSAGE].contains(&response.code()), "{}", response.remark());
            self.receives += 1;
            let mut progress = state.lock();
            self.unanswered = response.received().iter().map(|message| self.process(message, &mut progress)).collect();
            self.unanswered.reverse();
            state.changed.notify_all();
        }
    }

    /// Checks a delivery, and returns the call that accepts or fails it.
    fn process(&self, message: &Proto, progress: &mut Progress) -> (&'static str, Proto) {
        let group = GROUPS[self.group];
        let system = message.get(3);
        let id = system.text(3);
        let (key, number) = id.split_once('-').expect("KEY-NUMBER");
        let key: usize = key.parse().expect("a key");
        let number: usize = number.parse().expect("a number");
        assert!(message.data(4) == body(key, number), "the body of {id} changed");
        if self.group == ORDERED {
            progress.check_order(key, number);
        }
        if system.number(16) == 1 && (number * KEYS + key).is_multiple_of(FAIL_EVERY) {
            let request = Proto::new().message(1, &resource(group)).message(2, &resource(TOPIC));
            return ("ChangeInvisibleDuration", request.string(3, &system.text(12)).message(4, &duration(20)));
        }
        progress.redeliveries += usize::from(!progress.accepted[self.group].insert((key, number)));
        ("AckMessage", ack(group, message))
    }
}
