//! Measures the server's cost of delivering messages to many WebSocket subscribers, each of which reads its own lite
//! topic with its own token. With `--peers`, also measures NATS JetStream with a subject and a consumer per user.

pub(crate) mod skylark_server;

use std::time::{Duration, Instant};

use skylark_tests::Random;

use crate::latency::Percentiles;
use crate::load;
use crate::nats::Nats;
use crate::nats_users::{self, NatsProtocol, NatsUsers};
use crate::publisher::{Delivered, Publisher};
use crate::subscribers::{Protocol, Subscribers};
use crate::table::{host_description, print_table, spread};
use crate::work::{Workload, parse_number, user_body, user_name};

/// The name of this benchmark on the command line.
pub(crate) const NAME: &str = "inboxes";

/// Body size in bytes.
const BODY: usize = 100;
/// Total messages per second, over all users.
const RATES: [u32; 2] = [100, 2000];
/// File descriptors that a process needs besides those of the subscribers.
const SPARE_FILES: u64 = 200;

/// A server under measurement.
struct Target<'a> {
    pid: u32,
    /// The address of the WebSocket listener.
    websocket: &'a str,
    /// The address to which the publisher connects.
    address: &'a str,
    /// Encodes a message with the given body to the user with the given name.
    publish: &'a (dyn Fn(&str, &[u8]) -> Vec<u8> + Sync),
    /// Supplies the publisher's greeting, and recognizes its acks.
    acks: Workload,
}

/// The results of one server at one rate in one round.
struct Measurement {
    subscribers: usize,
    cpu_us_per_message: f64,
    memory_mib: f64,
    latency: Percentiles,
}

/// Measures `users` subscribers for `seconds` at each rate, and prints the results. `peer_limit` is the time that NATS
/// gets to connect the subscribers, or `None` to measure only Skylark.
pub(crate) fn measure(users: usize, peer_limit: Option<Duration>, rounds: u32, seconds: f64) {
    let max_files = load::raise_file_limit();
    assert!(
        users as u64 + SPARE_FILES <= max_files,
        "{users} subscribers exceed the limit of {max_files} open files; raise `ulimit -Hn` or lower --subscribers"
    );
    let nats = peer_limit.zip(Nats::version());
    let mut skylark_rounds = Vec::new();
    let mut nats_rounds = Vec::new();
    for round in 1..=rounds {
        eprint!("\rround {round} of {rounds}: inboxes, {:<40}", "Skylark");
        skylark_rounds.push(skylark_server::measure(users, seconds));
        if let Some((limit, _)) = nats {
            eprint!("\rround {round} of {rounds}: inboxes, {:<40}", "NATS");
            nats_rounds.push(measure_nats(users, limit, seconds));
        }
    }
    eprintln!();
    let mut servers = vec![("Skylark".to_owned(), skylark_rounds)];
    servers.extend(nats.map(|(_, version)| (format!("NATS {version}"), nats_rounds)));
    let mut rows = Vec::new();
    for (index, rate) in RATES.into_iter().enumerate() {
        for (name, rounds) in &servers {
            let cell = |value: fn(&Measurement) -> f64, decimals| {
                spread(rounds.iter().filter_map(|measurements| measurements.get(index)).map(value), decimals)
            };
            let cells = vec![
                cell(|result| result.subscribers as f64, 0),
                cell(|result| result.cpu_us_per_message, 0),
                cell(|result| result.memory_mib, 0),
                cell(|result| result.latency.p50, 2),
                cell(|result| result.latency.p99, 2),
            ];
            rows.push((format!("{name}, {rate} messages/s"), cells));
        }
    }
    println!("{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    let columns = ["subscribers", "CPU per message, us (goal: 100)", "anonymous memory, MiB", "p50, ms", "p99, ms"];
    print_table("inboxes", &columns, rows);
    println!();
}

fn measure_nats(users: usize, limit: Duration, seconds: f64) -> Vec<Measurement> {
    let nats = NatsUsers::start();
    let target = Target {
        pid: nats.pid(),
        websocket: &nats.websocket,
        address: &nats.address,
        publish: &nats_users::publish,
        acks: Workload::nats(BODY),
    };
    target.measure(NatsProtocol, users, limit, seconds)
}

impl Target<'_> {
    /// Connects as many of `users` subscribers as `limit` allows, and measures each of [`RATES`]. Stops at the first
    /// rate that the server cannot sustain.
    fn measure(&self, protocol: impl Protocol, users: usize, limit: Duration, seconds: f64) -> Vec<Measurement> {
        let started = Instant::now();
        let mut subscribers = Subscribers::new(protocol);
        while subscribers.len() < users && started.elapsed() < limit {
            subscribers.add(self.websocket);
            subscribers.poll(false, |_, _| panic!("a subscriber received a message before any was sent"));
        }
        RATES.into_iter().map_while(|rate| self.measure_rate(&mut subscribers, rate, seconds)).collect()
    }

    /// Sends to random users at `rate`, and checks that each message arrives once, at its own subscriber. Returns
    /// `None` if messages are missing.
    fn measure_rate(
        &self,
        subscribers: &mut Subscribers<impl Protocol>,
        rate: u32,
        seconds: f64,
    ) -> Option<Measurement> {
        let users = subscribers.len();
        let publish = self.publish;
        let recipient = |id: usize| Random::new(id as u64).below(users);
        let encode = &|id| publish(&user_name(recipient(id)), &user_body(&id.to_string(), BODY));
        let publisher = Publisher { address: self.address, pid: self.pid, encode, acks: Some(&self.acks), readers: 1 };
        let Delivered { cpu_us, latencies } = publisher.run(rate, seconds, |arrived| {
            subscribers.poll(true, |user, body| {
                let id = parse_number(body);
                assert_eq!((user, body.len()), (recipient(id), BODY), "recipient and size of message {id}");
                arrived(id);
            });
        })?;
        Some(Measurement {
            subscribers: users,
            cpu_us_per_message: cpu_us,
            memory_mib: load::anonymous_mib(self.pid),
            latency: Percentiles { p50: latencies.percentile_ms(50.0), p99: latencies.percentile_ms(99.0) },
        })
    }
}
