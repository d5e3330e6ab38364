//! Measures the cost of many lite topics: send rates, memory and restart times. With `--peers`, also measures a NATS
//! JetStream stream with one subject per user.

use std::time::{Duration, Instant};

use skylark_core::ids::RequestId;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::request::Request;
use skylark_core::wire::sign::{self, Credentials};
use skylark_core::wire::types::TopicConfig;
use skylark_tests::{Connection, Options, Server, TempDir, pull_code};

use crate::load;
use crate::nats::Nats;
use crate::nats_users::{NatsUsers, create_consumers};
use crate::table::{host_description, print_table, spread};
use crate::work::{QUEUES, TOPIC, Workload, user_name};

/// The name of this benchmark on the command line.
pub(crate) const NAME: &str = "lite";

/// Body size in bytes. Small messages show the cost of a lite topic most clearly.
const BODY: usize = 128;
/// Number of sends in flight.
const WINDOW: usize = 64;
/// Number of evenly spaced lite topics that are read back after each restart.
const SAMPLES: usize = 1000;

/// The rows of the report, each with its goal and its number of decimal places.
const ROWS: [(&str, &str, usize); 12] = [
    ("users reached", "", 0),
    ("plain sends, thousand/s", "", 1),
    ("sends to new users, thousand/s", "", 1),
    ("sends to existing users, thousand/s", "", 1),
    ("new users / plain", "0.5", 2),
    ("existing users / plain", "0.5", 2),
    ("anonymous memory, MiB", "300", 0),
    ("readable after a clean stop, s", "10", 2),
    ("readable after a kill, s", "10", 2),
    ("anonymous memory after the kill, MiB", "300", 0),
    ("consumers created", "", 0),
    ("anonymous memory with the consumers, MiB", "", 0),
];

/// The results of one server in one round.
struct Round {
    /// The number of users that got a message within the time limit.
    users: usize,
    /// Sends per second to a single topic or subject, to new users and to existing users.
    rates: [f64; 3],
    /// The highest of the readings after each pass of sends, in MiB.
    memory: f64,
    /// Seconds from the start of the process to the first message read, after a clean stop and after a kill.
    restarts: [f64; 2],
    memory_after_kill: f64,
    /// The number of consumers that NATS created within the time limit, and its memory with them.
    consumers: Option<(usize, f64)>,
}

impl Round {
    /// Returns the values for [`ROWS`]. Skylark has none for the last rows, because its readers have no stored state.
    fn values(&self) -> Vec<f64> {
        let [plain, new, existing] = self.rates;
        let mut values = vec![self.users as f64, plain / 1e3, new / 1e3, existing / 1e3, new / plain, existing / plain];
        values.extend([self.memory, self.restarts[0], self.restarts[1], self.memory_after_kill]);
        values.extend(self.consumers.into_iter().flat_map(|(count, memory)| [count as f64, memory]));
        values
    }
}

/// Measures `max_users` lite topics and a tenth as many, and prints the results. `peer_limit` is the time that NATS gets
/// for each phase, or `None` to measure only Skylark.
pub(crate) fn measure(max_users: usize, peer_limit: Option<Duration>, rounds: u32) {
    let nats = peer_limit.zip(Nats::version());
    let sizes = [max_users / 10, max_users];
    let mut columns: Vec<(String, Vec<Vec<f64>>)> = Vec::new();
    for users in sizes {
        columns.push((format!("Skylark, {users}"), Vec::new()));
        columns.extend(nats.iter().map(|(_, version)| (format!("NATS {version}, {users}"), Vec::new())));
    }
    for round in 1..=rounds {
        let mut columns = columns.iter_mut();
        let mut run = |measure: &dyn Fn() -> Round| {
            let (name, results) = columns.next().expect("a column for each measurement");
            eprint!("\rround {round} of {rounds}: lite, {name:<40}");
            results.push(measure().values());
        };
        for users in sizes {
            run(&|| measure_skylark(users));
            if let Some((limit, _)) = nats {
                run(&|| measure_nats(users, limit));
            }
        }
    }
    eprintln!();
    println!("{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    let rows = ROWS.iter().enumerate().map(|(row, (name, goal, decimals))| {
        let cell = |rounds: &[Vec<f64>]| spread(rounds.iter().filter_map(|values| values.get(row).copied()), *decimals);
        ((*name).to_owned(), columns.iter().map(|(_, rounds)| cell(rounds)).chain([(*goal).to_owned()]).collect())
    });
    let names: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).chain(["goal"]).collect();
    print_table(
        "lite topics",
        &names,
        rows.filter(|(_, cells): &(_, Vec<String>)| cells.iter().any(|c| !c.is_empty())),
    );
    println!();
}

/// Creates the benchmark topic with the type LITE.
pub(crate) fn create_parent(server: &Server, credentials: Option<&Credentials>) {
    let config = TopicConfig {
        name: TOPIC.into(),
        read_queues: QUEUES,
        write_queues: QUEUES,
        perm: 6,
        sys_flag: 0,
        order: false,
        filter_type: "SINGLE_TAG".into(),
        attributes: vec![("message.type".into(), "LITE".into())],
    };
    let mut conn = server.connect();
    let request = sign::request(&Request::UpdateTopic { config }, RequestId(1), false, credentials);
    conn.write(&request).expect("send the create-topic request");
    let response = conn.read_response().expect("create-topic response");
    assert_eq!(response.code, 0, "cannot create the parent topic: {}", response.remark);
}

/// Returns the name of the light queue that holds a user's lite topic.
pub(crate) fn queue_of(user: usize) -> String {
    LiteTopic { parent: TOPIC, name: &user_name(user) }.queue()
}

fn measure_skylark(users: usize) -> Round {
    let send = |server: &Server, is_lite| {
        let mut workload = Workload::user_sends(BODY, is_lite).for_users(users);
        let started = Instant::now();
        load::send_count(&server.broker, &mut workload, WINDOW, users);
        users as f64 / started.elapsed().as_secs_f64()
    };
    let plain = {
        let (_dir, server) = crate::start(&Options::default());
        server.create_topic(TOPIC, QUEUES as u32);
        send(&server, false)
    };
    let (dir, server) = crate::start(&Options::default());
    create_parent(&server, None);
    let new = send(&server, true);
    let memory_when_new = load::anonymous_mib(server.pid());
    assert!(server.stop().success(), "the server did not stop cleanly");
    let (server, clean) = restart(&dir, users, 1);
    let existing = send(&server, true);
    let memory = load::anonymous_mib(server.pid());
    server.kill();
    let (server, killed) = restart(&dir, users, 2);
    Round {
        users,
        rates: [plain, new, existing],
        memory: memory.max(memory_when_new),
        restarts: [clean, killed],
        memory_after_kill: load::anonymous_mib(server.pid()),
        consumers: None,
    }
}

/// Starts the server and checks that a sample of the lite topics has `count` messages each. Returns the server, and
/// the seconds until the first lite topic was read.
fn restart(dir: &TempDir, users: usize, count: usize) -> (Server, f64) {
    let started = Instant::now();
    let server = Server::start(dir, &Options::default());
    let mut conn = server.connect();
    verify(&mut conn, users - 1, count);
    let seconds = started.elapsed().as_secs_f64();
    (0..SAMPLES).for_each(|sample| verify(&mut conn, sample * users / SAMPLES, count));
    (server, seconds)
}

/// Checks that a user's lite topic has `count` messages at consecutive offsets, all of which name that user.
fn verify(conn: &mut Connection, user: usize, count: usize) {
    let queue = queue_of(user);
    let name = user_name(user);
    let mut records = Vec::new();
    // A pull ends early at a record that the broker has yet to read from disk.
    while records.len() < count {
        let pulled = conn.pull(&queue, 0, records.len() as _, 32, "*").expect("pull response");
        assert_eq!((pulled.code, pulled.max as usize), (pull_code::FOUND, count), "{queue}: {pulled:?}");
        records.extend(pulled.records);
    }
    for (offset, record) in records.iter().enumerate() {
        assert!(record.body.starts_with(name.as_bytes()), "{queue} has another user's message: {record:?}");
        assert_eq!(record.properties["INNER_MULTI_QUEUE_OFFSET"], offset.to_string(), "{queue}");
    }
}

fn measure_nats(users: usize, limit: Duration) -> Round {
    let send = |nats: &NatsUsers, mut workload: Workload, count| {
        let started = Instant::now();
        let sent = load::send_within(&nats.address, &mut workload, WINDOW, count, limit);
        (sent, sent as f64 / started.elapsed().as_secs_f64())
    };
    let (_, plain) = send(&NatsUsers::start(), NatsUsers::publishes(BODY).for_users(1), users);
    let mut nats = NatsUsers::start();
    let (reached, new) = send(&nats, NatsUsers::publishes(BODY).for_users(users), users);
    let memory_when_new = load::anonymous_mib(nats.pid());
    // A workload starts with user 0, so that user has a message even if NATS ran out of time.
    let clean = nats.restart(true, 0);
    let (_, existing) = send(&nats, NatsUsers::publishes(BODY).for_users(users), reached);
    let memory = load::anonymous_mib(nats.pid()).max(memory_when_new);
    let killed = nats.restart(false, 0);
    let memory_after_kill = load::anonymous_mib(nats.pid());
    let consumers = create_consumers(&nats, users, reached, limit);
    Round {
        users: reached,
        rates: [plain, new, existing],
        memory,
        restarts: [clean, killed],
        memory_after_kill,
        consumers: Some((consumers, load::anonymous_mib(nats.pid()))),
    }
}
