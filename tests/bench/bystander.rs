//! Measures the sends of an uninvolved producer while a Raft group does background work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use skylark_core::record::sys_flag;
use skylark_tests::{Cluster, Connection, code, metrics, wait_for};
use skylark_tools::bench::Latencies;

use crate::publisher::percentiles;
use crate::table::{Contender, Figures, contender};
use crate::work::{BODY, TOPIC, Workload};
use crate::{Args, load};

const TIMEOUT: Duration = Duration::from_mins(10);
const BYSTANDER: &str = "Bystander";
/// A rate at which a group certainly accepts messages, per second.
const FILL_RATE: usize = 20_000;
const POP_MESSAGE: i32 = 200_050;
const UPDATE_BROKER_CONFIG: i32 = 25;

pub(crate) fn contenders(args: &Args) -> Vec<Contender<'_>> {
    let count = args.timers as usize;
    let case = |count: usize, name: &str, work: fn(&mut Group) -> Figures| {
        contender(format!("{count} {name}"), move || work(&mut Group::start(count)))
    };
    vec![
        contender("no work", || Group::start(0).observe(|_| std::thread::sleep(Duration::from_secs_f64(args.seconds)))),
        case(count, "timers fall due", |group| {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs() as usize;
            group.fill(&format!("TIMER_DELIVER_MS\u{1}{}000\u{2}", now + group.fill_seconds()), 0);
            group.observe(|group| group.wait_for_all(TOPIC))
        }),
        case(count / 10, "delayed messages fall due", |group| {
            group.fill("DELAY\u{1}2\u{2}", 0);
            group.observe(|group| group.wait_for_all(TOPIC))
        }),
        case(count / 10, "transactions are checked", |group| {
            group.fill("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}bench\u{2}", sys_flag::TRANSACTION_PREPARED);
            let settings = b"transactionTimeOut=0\ntransactionCheckMax=0\n";
            assert_eq!(group.conn.call(UPDATE_BROKER_CONFIG, &[], settings).expect("a response").code, 0);
            group.observe(|group| group.wait_for_all("TRANS_CHECK_MAX_TIME_TOPIC"))
        }),
        case(count / 100, "pops expire", |group| {
            group.fill("", 0);
            let pop = [("consumerGroup", "G"), ("topic", TOPIC), ("queueId", "0"), ("maxMsgNums", "32")];
            let times = [("invisibleTime", "5000"), ("pollTime", "0"), ("bornTime", "0"), ("initMode", "0")];
            (0..group.count.div_ceil(32)).for_each(|_| drop(group.conn.call_ok(POP_MESSAGE, &[pop, times].concat())));
            group.observe(|group| group.wait_for_all(&format!("%RETRY%G_{TOPIC}")))
        }),
        case(count / 10, "lite topics expire", |group| {
            group.conn.create_topic_with(TOPIC, 4, "+message.type=LITE,+lite.topic.expiration=1");
            let mut sends = Workload::user_sends(BODY, true).for_users(group.count);
            load::send_count(&group.address, &mut sends, 512, group.count);
            group.observe(|group| {
                wait_for("expiry", TIMEOUT, || (group.metric("skylark_light_queues") == 0).then_some(()));
            })
        }),
        case(count / 5, "messages reach a restarted follower", |group| {
            let follower = (group.cluster.leader() + 1) % 3;
            group.cluster.stop(follower);
            group.fill("", 0);
            group.observe(|group| {
                group.cluster.start(follower);
                group.cluster.wait_for_replication();
            })
        }),
        case(count / 100, "topics are created", |group| {
            group.observe(|group| (0..group.count).for_each(|n| group.conn.create_topic(&format!("T{n}"), 1)))
        }),
        case(0, "new queues, then a failover", Group::fail_over),
        case(count * 6 / 100, "new queues, then a failover", Group::fail_over),
    ]
}

struct Group {
    cluster: Cluster,
    /// The leader's address.
    address: String,
    conn: Connection,
    /// The amount of work.
    count: usize,
}

impl Group {
    fn start(count: usize) -> Self {
        let settings = "transactionCheckInterval=1000\ntransactionTimeOut=3600000\n";
        let cluster = Cluster::builder().raft(3).settings(settings).start();
        let leader = cluster.node(cluster.leader());
        let address = leader.broker.clone();
        let mut conn = leader.connect();
        conn.create_topic(BYSTANDER, 1);
        Self { cluster, address, conn, count }
    }

    fn fill_seconds(&self) -> usize {
        2 + self.count / FILL_RATE
    }

    fn fill(&mut self, properties: &str, sys_flag: i32) {
        self.conn.create_topic(TOPIC, 1);
        load::send_count(&self.address, &mut Workload::sends_with(properties, sys_flag), 512, self.count);
    }

    fn wait_for_all(&mut self, topic: &str) {
        wait_for(topic, TIMEOUT, || {
            // The broker creates some of these topics with their first message.
            let end =
                self.conn.call(code::GET_MAX_OFFSET, &[("topic", topic), ("queueId", "0")], b"").expect("a response");
            (end.code == 0 && end.number("offset") as usize >= self.count).then_some(())
        });
    }

    fn metric(&self, name: &str) -> u64 {
        let text = metrics(&self.address);
        let line = text.lines().find(|line| line.starts_with(name));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect(name)
    }

    /// Sends one message at a time until `work` returns. A refused send, as after an election, ends the benchmark.
    fn observe(&mut self, work: impl FnOnce(&mut Self)) -> Figures {
        let mut conn = Connection::connect(&self.address).expect("connect");
        let is_done = AtomicBool::new(false);
        let mut latencies = Latencies::default();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    let started = Instant::now();
                    conn.send(BYSTANDER, 0, "", &[0; BODY]).expect("a response").expect("the leader accepts the send");
                    latencies.record(started.elapsed());
                    std::thread::sleep(Duration::from_millis(2));
                }
            });
            work(self);
            is_done.store(true, Ordering::Relaxed);
        });
        percentiles(&latencies, "")
    }

    fn fail_over(&mut self) -> Figures {
        self.conn.create_topic(TOPIC, self.count.max(1) as u32);
        let send = |queue: usize| {
            Connection::frame(code::SEND_MESSAGE_V2, 1, &Connection::send_fields(TOPIC, &queue.to_string(), ""), b"x")
        };
        load::send_count(&self.address, &mut Workload::requests((0..self.count).map(send).collect()), 512, self.count);
        self.cluster.kill(self.cluster.leader());
        let started = Instant::now();
        let send = || self.cluster.node(self.cluster.leader()).connect().send(BYSTANDER, 0, "", b"x").ok()?.ok();
        wait_for("a send", TIMEOUT, send);
        vec![("maximum, ms".into(), started.elapsed().as_secs_f64() * 1e3)]
    }
}
