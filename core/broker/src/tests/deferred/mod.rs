//! Tests for delay-level and timer messages across restarts, crashes, corruption and clock changes. The submodules
//! cover transactions, request-reply, recall and storage failures.

mod failures;
mod recall;
mod transactions;

use core::ops::{Deref, DerefMut};

use super::*;
use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::{Record, SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_store::light::LightWrite;
use skylark_store::recovery::{Recovery, RecoveryStep, StoreInventory};
use skylark_store::timer::{MemoryTimerFiles, SLOT, SLOTS, TimerCheckpoint, TimerLoad, TimerLogUnit, TimerWrite, UNIT};
use skylark_store::{CacheMiss, ReadResult};

const T0: i64 = testing::START.wall.0;
const DAY: i64 = 86_400_000;

/// A broker together with its simulated storage, which outlives restarts. Only this type's own methods record writes in
/// that storage, so a test must not drive the inner [`World`].
pub(super) struct RestartableBroker {
    world: World,
    pub config: BrokerConfig,
    log: Vec<u8>,
    flushed: usize,
    tables: OrdMap<Table, Vec<u8>>,
    timer: MemoryTimerFiles,
    /// Whether writes of the timer files fail.
    fail_timer_writes: bool,
    /// The peak number of timer log entries in memory.
    peak_near: usize,
}

impl Deref for RestartableBroker {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl DerefMut for RestartableBroker {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.world
    }
}

impl RestartableBroker {
    pub fn new() -> Self {
        let config = BrokerConfig { flush_interval: 100, ..BrokerConfig::default() };
        let store = MemoryStore::new(1 << 30);
        let recovered = RecoveredStore::empty(1 << 20, true);
        let broker = Broker::new(config.clone(), store, recovered, SavedTables::default(), 7, testing::START);
        let world = World::undrained(broker);
        let (log, tables, timer) = Default::default();
        let mut node = Self { world, config, log, flushed: 0, tables, timer, fail_timer_writes: false, peak_near: 0 };
        node.drain();
        node
    }

    fn drain(&mut self) {
        loop {
            self.peak_near = self.peak_near.max(self.broker.deferred.timer.memory_use().1);
            let Some(request) = self.world.poll_store_request() else { return };
            let completion = match request {
                StoreRequest::Timer { .. } if self.fail_timer_writes => request.fail_with(StoreError::Full),
                StoreRequest::Timer { write } => {
                    self.timer.save(&write);
                    StoreCompletion::Stored { kind: StoreRequestKind::Timer, result: Ok(None) }
                }
                StoreRequest::Load { id, miss: CacheMiss::Timer(part) } => {
                    StoreCompletion::Loaded { id, result: self.timer.load(part) }
                }
                request => {
                    match &request {
                        StoreRequest::Write { at, bytes, .. } => {
                            self.log.resize(at.0 as usize, 0);
                            self.log.extend_from_slice(bytes);
                        }
                        StoreRequest::Flush => self.flushed = self.log.len(),
                        StoreRequest::WriteTable { table, bytes, .. } => {
                            self.tables.insert(*table, bytes.clone());
                        }
                        _ => {}
                    }
                    self.broker.store_mut().execute(request)
                }
            };
            self.world.broker.handle_store_completion(self.world.now, completion);
        }
    }

    fn advance_to(&mut self, mono: Instant) {
        self.world.tick(mono.0.div_ceil(1000).saturating_sub(self.now.mono.0 / 1000));
        self.drain();
    }

    /// Advances time by `ms`, stopping at each of the broker's deadlines.
    pub fn run(&mut self, ms: i64) {
        let end = self.now.mono.plus_ms(ms as u64);
        let mut iterations = 0;
        loop {
            let next = self.broker.poll_timeout().expect("a periodic scan is always scheduled");
            if next > end {
                return self.advance_to(end);
            }
            // A broker with leftover work sets a deadline that is already due. Fail if it does so too many times in a
            // row.
            iterations = if next > self.now.mono { 0 } else { iterations + 1 };
            assert!(iterations < 100, "the broker is busy-looping: deadline {next:?} at {:?}", self.now);
            self.advance_to(next);
        }
    }

    pub fn send(&mut self, body: &str, properties: &[(&str, &str)]) -> Reply<ChunkSlice> {
        let text = properties::encode([("UNIQ_KEY", body)].into_iter().chain(properties.iter().copied()));
        self.request(Request::Send(message("T", &text, body.as_bytes()))).expect("a response")
    }

    pub fn request(&mut self, request: Request<'_>) -> Option<Reply<ChunkSlice>> {
        self.world.submit(ConnId(1), request);
        self.drain();
        self.pop_reply()
    }

    pub fn pop_reply(&mut self) -> Option<Reply<ChunkSlice>> {
        self.replies.pop_back().map(|(_, reply)| reply)
    }

    /// Sends a timer message that is due at `T0 + at`. Its body is `at`.
    fn send_at(&mut self, at: i64) {
        let time = (T0 + at).to_string();
        let body = at.to_string();
        let reply = self.send(&body, &[("TIMER_DELIVER_MS", &time)]);
        assert!(matches!(reply, Reply::Sent(_)), "{reply:?}");
    }

    pub fn records(&mut self, topic: &str) -> Vec<(String, i64, String)> {
        let mut units = Vec::new();
        let broker = &mut self.broker;
        let Some(key) = broker.log.queues().topic_key(topic) else { return Vec::new() };
        for offset in broker.log.queues().range(key, 0) {
            while let Err(CacheMiss::Units { topic, queue_id, from, count, .. }) =
                broker.log.queues().read(key, 0, offset, 1, &mut units)
            {
                let miss = CacheMiss::Units { topic: topic.clone(), queue_id, from, count, checksum: None };
                let StoreCompletion::Loaded { result: Ok(bytes), .. } =
                    broker.store_mut().execute(StoreRequest::Load { id: LoadId(0), miss })
                else {
                    panic!("failed to load ConsumeQueue entries");
                };
                broker.log.queues_mut().on_page_loaded(&topic, queue_id, from, &bytes);
            }
        }
        let slices = units.iter().map(|unit| match broker.log.store().read(unit.at, unit.size as usize) {
            ReadResult::Ready(slice) => slice,
            other => panic!("{other:?}"),
        });
        let decode = |slice: ChunkSlice| {
            let (record, _) = Record::parse(&slice).expect("a record");
            let body = core::str::from_utf8(record.body).expect("text");
            (body.into(), record.stored_at.0, record.properties.into())
        };
        slices.map(decode).collect()
    }

    /// Returns the delivery count of each message in topic `T`, keyed by the due time in its body. Asserts that no
    /// message was delivered early.
    fn delivered(&mut self) -> OrdMap<i64, usize> {
        let mut counts = OrdMap::new();
        for (body, stored, _) in self.records("T") {
            let at: i64 = body.parse().expect("a time");
            assert!(stored >= T0 + at, "DEL-5: {body} was delivered early, at {}", stored - T0);
            *counts.entry(at).or_insert(0) += 1;
        }
        counts
    }

    /// Stops the broker as `kind` specifies, and starts a new one from the surviving data.
    pub fn restart(&mut self, kind: Shutdown) {
        if matches!(kind, Shutdown::Clean) {
            self.world.broker.handle_stop(self.world.now);
            self.drain();
            assert!(self.broker.is_stopped());
        }
        if matches!(kind, Shutdown::PowerLoss) {
            self.log.truncate(self.flushed);
        }
        self.flushed = self.log.len();
        let mut store = MemoryStore::new(1 << 30);
        store.write(LogPos(0), self.log.clone());
        let segment = 1 << 20;
        let log = LogPos(0)..LogPos(self.log.len() as u64);
        let levels = self.config.delay_levels.clone();
        let inventory = StoreInventory { segment, log, checkpoint: None, queues: vec![], light: 0..0, clean: false };
        let mut recovery = Recovery::new(inventory).expect("supported store format").with_levels(levels);
        let recovered = loop {
            match recovery.step() {
                RecoveryStep::Load(CacheMiss::Log { at, len }) => {
                    let from = at.0 as usize;
                    let mut bytes = self.log[from..self.log.len().min(from + len)].to_vec();
                    bytes.resize(len, 0);
                    recovery.handle_loaded(Ok(&bytes));
                }
                RecoveryStep::Save(runs, _) => {
                    store.execute(StoreRequest::WriteUnits { runs, light: LightWrite::default(), flush: false });
                    recovery.handle_saved();
                }
                RecoveryStep::Finished => break recovery.finish(),
                RecoveryStep::Load(other) => panic!("{other:?}"),
            }
        };
        let mut tables = SavedTables::default();
        for (table, bytes) in &self.tables {
            tables.read(*table, bytes).expect("a saved table decodes");
        }
        self.broker = Broker::new(self.config.clone(), store, recovered, tables, 8, self.now);
        self.drain();
    }

    /// Flips one bit in the wheel file if `slots` is set, or in the timer log otherwise.
    fn corrupt(&mut self, slots: bool) {
        let part =
            if slots { TimerLoad::Wheel { from: 0, count: SLOTS } } else { TimerLoad::Log { at: 0, len: 3 * UNIT } };
        let bytes = self.timer.load(part).expect("bytes");
        if slots {
            let at = bytes.chunks(SLOT).position(|slot| slot.iter().any(|b| *b != 0)).expect("a slot");
            let mut slot: [u8; SLOT] = bytes[at * SLOT..][..SLOT].try_into().expect("a slot");
            slot[23] ^= 4;
            self.timer.save(&TimerWrite { slots: vec![(at as u32, slot)], ..TimerWrite::default() });
        } else {
            let log = [bytes[UNIT] ^ 1].to_vec();
            self.timer.save(&TimerWrite { at: UNIT as u64, log, ..TimerWrite::default() });
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Shutdown {
    Clean,
    Kill,
    PowerLoss,
}

fn sent(reply: &Reply<ChunkSlice>) -> &SendResponse {
    match reply {
        Reply::Sent(sent) => sent,
        other => panic!("not stored: {other:?}"),
    }
}

#[test]
fn message_after_a_corrupt_one_is_delivered() {
    for (name, crashes) in [("DELAY", 0), ("DELAY", 1), ("TIMER_DELAY_SEC", 0), ("TIMER_DELAY_SEC", 1)] {
        let mut node = RestartableBroker::new();
        let delay = (name, "1");
        node.send("0", &[]);
        let body_at = node.log.len() + 88;
        node.send("1000", &[delay]);
        node.run(3000);
        node.log[body_at] ^= 1;
        node.restart(Shutdown::Kill);
        node.send("4000", &[delay]);
        (0..crashes).for_each(|_| node.restart(Shutdown::Kill));
        node.run(3000);
        assert_eq!(node.delivered().get(&4000), Some(&1), "{name}, {crashes} more crashes");
    }
}

#[test]
fn delay_level_message_is_delivered_on_time_in_java_format() {
    // This test covers guarantee DEL-5.
    let mut node = RestartableBroker::new();
    let reply = node.send("10000", &[("DELAY", "3"), ("TIMER_DELAY_MS", "1"), ("TAGS", "a")]);
    assert_eq!((sent(&reply).queue_id, sent(&reply).queue_offset), (0, 0));
    let schedule = node.broker.log.queues().topic_key(SCHEDULE_TOPIC).expect("topic exists");
    let mut units = vec![];
    node.broker.log.queues().read(schedule, 2, 0, 1, &mut units).expect("cached");
    assert_eq!(units[0].tags, T0 + 10_000);
    node.run(9_999);
    assert_eq!(node.records("T"), []);
    node.run(1);
    let (_, stored, properties) = node.records("T").remove(0);
    assert_eq!(stored, T0 + 10_000);
    let props = properties::SystemProperties::parse(&properties);
    assert_eq!((props.delay, props.tags, props.timer), (3, Some("a"), false));
    assert_eq!(properties::get(&properties, "REAL_TOPIC"), Some("T"));
    assert_eq!(properties::get(&properties, "REAL_QID"), Some("0"));
    let key = node.broker.log.queues().topic_key("T").expect("topic exists");
    units.clear();
    node.broker.log.queues().read(key, 0, 0, 1, &mut units).expect("cached");
    assert_eq!(units[0].tags, skylark_core::record::tag_code(Some("a")));
}

#[test]
fn delay_levels_keep_order_and_clamp_to_highest_level() {
    let mut node = RestartableBroker::new();
    node.config.delay_levels = skylark_core::record::DelayLevels::parse("1s 2s").expect("levels");
    node.restart(Shutdown::Clean);
    for n in 0..300 {
        node.send(&format!("{}", 1_000 + n / 100), &[("DELAY", "1")]);
        node.send("2000", &[("DELAY", "77")]);
        node.run(i64::from(n % 100 == 99));
    }
    node.run(1_000);
    let bodies: Vec<String> = node.records("T").into_iter().map(|(body, ..)| body).collect();
    let expected: Vec<String> = (0..300).map(|n| format!("{}", 1_000 + n / 100)).collect();
    assert_eq!(bodies, expected);
    node.run(1_000);
    assert_eq!(node.delivered()[&2_000], 300);
}

#[test]
fn pending_messages_cause_no_extra_wakeups() {
    let mut node = RestartableBroker::new();
    node.send_at(3_600_000);
    node.send("7200000", &[("DELAY", "18")]);
    node.run(120_000);
    let mut wakes = 0;
    while node.now.wall.0 < T0 + 3_000_000 {
        let next = node.broker.poll_timeout().expect("a scan");
        node.advance_to(next);
        wakes += 1;
    }
    // The only wakeups are the client expiry scans every 10 s.
    assert!(wakes <= 289, "{wakes}");
}

#[test]
fn timer_message_is_delivered_at_exact_millisecond() {
    // This test covers guarantee DEL-5.
    let mut node = RestartableBroker::new();
    for at in [1, 999, 1_000, 1_001, 1_002, 2_000, 2_500, 59_999, 60_001, DAY, 2 * DAY - 1, 2 * DAY, 3 * DAY] {
        node.send_at(at);
    }
    node.run(1_234);
    node.send("3234", &[("TIMER_DELAY_SEC", "2")]);
    node.send("3734", &[("TIMER_DELAY_MS", "2500"), ("TIMER_DELIVER_MS", "5")]);
    node.run(3 * DAY + 10_000);
    for (body, stored, properties) in node.records("T") {
        let at: i64 = body.parse().expect("a time");
        assert_eq!(stored - T0, at);
        let rolled = properties::get(&properties, "TIMER_ROLL_TIMES").map_or(0, |n| n.parse().expect("a number"));
        assert_eq!(rolled, i32::from(at > 2 * DAY), "{at}");
        assert_eq!(properties::get(&properties, "TIMER_DEQUEUE_MS"), Some(&*stored.to_string()));
    }
    assert!(node.delivered().values().all(|count| *count == 1));
    assert_eq!(node.delivered().len(), 15);
    // A timer message that is already due is stored as an ordinary message.
    node.send_at(5);
    assert_eq!(node.delivered()[&5], 1);
    assert!(node.broker.deferred.timer.is_empty());
}

#[test]
fn delayed_message_moves_to_a_readable_queue_if_its_topic_has_lost_queues() {
    // This test covers guarantee DEL-1.
    let mut node = RestartableBroker::new();
    node.request(Request::UpdateTopic { config: topics::plain_config("T", 8, 6) });
    node.send("plain", &[]);
    for (body, delay) in [("level", ("DELAY", "1")), ("timer", ("TIMER_DELAY_SEC", "2"))] {
        let text = properties::encode([delay]);
        let reply = node.request(Request::Send(SendMessage { queue_id: 4, ..message("T", &text, body.as_bytes()) }));
        assert!(matches!(reply, Some(Reply::Sent(_))), "{reply:?}");
    }
    // Without the topic table, recovery finds only queue 0, and assumes four queues.
    node.tables.remove(&Table::Topics);
    node.restart(Shutdown::Kill);
    assert_eq!(node.broker.tables.topics.get("T").map(|topic| topic.config.read_queues), Some(4));
    node.run(3_000);
    assert_eq!(node.records("T").into_iter().map(|(body, ..)| body).collect::<Vec<_>>(), ["plain", "level", "timer"]);
}

#[test]
fn timer_memory_grows_with_slots_not_messages() {
    let mut node = RestartableBroker::new();
    for n in 0..20_000 {
        node.send_at(3_600_000 + n % 10 * 1_000 + 1 + n % 7);
    }
    node.run(3_000);
    assert_eq!(node.broker.deferred.timer.memory_use(), (10, 0, 0));
    node.run(3_600_000 + 10_000);
    assert_eq!(node.delivered().values().sum::<usize>(), 20_000);
    assert!(node.broker.deferred.timer.is_empty());
}

#[test]
fn clean_restart_within_slot_causes_no_duplicates() {
    // This test covers guarantees DEL-2 and DEL-5.
    let mut node = RestartableBroker::new();
    let times: Vec<i64> = (1..400).map(|n| n * 37).collect();
    for at in &times {
        node.send_at(*at);
    }
    let mut expected: OrdMap<i64, usize> = times.iter().map(|at| (*at, 1)).collect();
    for n in 0..20 {
        node.run(633);
        let (level, delay) = [("1", 1_000), ("2", 5_000)][n % 2];
        let due = node.now.wall.0 - T0 + delay;
        node.send(&due.to_string(), &[("DELAY", level)]);
        *expected.entry(due).or_insert(0) += 1;
        node.restart(Shutdown::Clean);
    }
    node.run(20_000);
    assert_eq!(node.delivered(), expected);
}

#[test]
fn crash_neither_loses_nor_repeats_a_delivery() {
    // This test covers guarantees DEL-1 and DEL-2.
    for kind in [Shutdown::Kill, Shutdown::PowerLoss] {
        let mut node = RestartableBroker::new();
        for n in 1..1_000 {
            node.send_at(n * 41);
        }
        for _ in 0..10 {
            node.send("5000", &[("DELAY", "2")]);
        }
        node.run(200);
        for _ in 0..8 {
            node.run(3_917);
            node.restart(kind);
        }
        node.run(30_000);
        let delivered = node.delivered();
        assert!((1..1_000).all(|n| delivered.get(&(n * 41)) == Some(&1)), "{kind:?}");
        assert_eq!(delivered[&5_000], 10);
    }
}

#[test]
fn corrupt_wheel_and_timer_log_are_rebuilt() {
    // This test covers guarantees STO-2 and STO-4.
    for case in 0..5 {
        let mut node = RestartableBroker::new();
        for n in 1..200 {
            node.send_at(n * 203);
        }
        node.run(10_100);
        node.restart(Shutdown::Clean);
        match case {
            0 => node.corrupt(true),
            1 => {
                node.corrupt(true);
                node.corrupt(false);
            }
            2 => node.corrupt(false),
            3 => node.timer = MemoryTimerFiles::default(),
            _ => {
                let checkpoint = node.tables.get_mut(&Table::TimerCheck).expect("saved");
                checkpoint[20] ^= 1;
            }
        }
        node.restart(Shutdown::Clean);
        node.run(40_000);
        let delivered = node.delivered();
        assert_eq!(delivered.len(), 199, "{case}");
        assert!(delivered.values().all(|count| *count == 1), "{case}: {delivered:?}");
        node.send_at(60_001);
        node.restart(Shutdown::Clean);
        node.run(60_000);
        assert_eq!(node.delivered()[&60_001], 1);
    }
}

#[test]
fn java_timer_log_is_trusted_up_to_last_valid_entry() {
    let mut node = RestartableBroker::new();
    for n in 1..50 {
        node.send_at(n * 503);
    }
    node.run(8_700);
    node.restart(Shutdown::Clean);
    // Make the timer files look as if the Java broker wrote them: remove Skylark's entry checksums and wheel checksum,
    // and set the checkpoint behind the end of the timer log.
    let Ok(mut log) = node.timer.load(TimerLoad::Log { at: 0, len: 200 * UNIT }) else { panic!("bytes") };
    let units = log.as_chunks_mut::<UNIT>().0.iter_mut().filter(|unit| TimerLogUnit::decode(unit.as_slice()).is_some());
    units.for_each(|unit| unit[44..].fill(0));
    node.timer.save(&TimerWrite { log, clear_wheel: true, ..TimerWrite::default() });
    let checkpoint = node.tables.get_mut(&Table::TimerCheck).expect("saved");
    checkpoint[16..24].copy_from_slice(&10_u64.to_be_bytes());
    checkpoint[1024..].fill(0);
    node.restart(Shutdown::Kill);
    node.run(30_000);
    let delivered = node.delivered();
    assert_eq!(delivered.len(), 49);
    assert!(delivered.values().all(|count| *count == 1), "{delivered:?}");
}

#[test]
fn message_that_java_was_delivering_is_not_lost() {
    // This test covers guarantee DEL-1.
    for (before, after) in [(0, 1), (1, 1), (40, 10)] {
        let mut node = RestartableBroker::new();
        let mut times: Vec<i64> = (0..before + after).map(|n| 5_500 + n * 1000).collect();
        times.insert(before as usize, 500);
        for at in &times {
            node.send_at(*at);
        }
        node.restart(Shutdown::Clean);
        // Remove the overdue message's timer log entry, to imitate a store that a Java broker wrote. A Java broker
        // writes no entry for an overdue message. It delivers that message on one thread while another thread adds the
        // next message to the timer log.
        let log = node.timer.load(TimerLoad::Log { at: 0, len: times.len() * UNIT }).expect("bytes");
        let units = log
            .as_chunks::<UNIT>()
            .0
            .iter()
            .filter_map(|unit| TimerLogUnit::decode(unit))
            .filter(|unit| unit.due_ms() > T0 + 1000);
        let log = units.flat_map(|unit| unit.encode()).collect();
        node.timer.save(&TimerWrite { log, truncate: true, clear_wheel: true, ..TimerWrite::default() });
        let checkpoint = TimerCheckpoint { read_time_ms: T0 + 1000, ..TimerCheckpoint::default() };
        node.tables.insert(Table::TimerCheck, checkpoint.encode_java().to_vec());
        node.now.wall = Unix(T0 + 2000);
        node.restart(Shutdown::Kill);
        node.run(60_000);
        assert_eq!(node.delivered(), times.iter().map(|at| (*at, 1)).collect());
    }
}

#[test]
fn clock_set_back_delays_timers_but_not_delay_levels() {
    // This test covers guarantee DEL-5.
    let mut node = RestartableBroker::new();
    node.send_at(5_000);
    node.send("10000", &[("DELAY", "3")]);
    node.run(3_000);
    node.now.wall = node.now.wall + -3_600_000;
    node.run(7_000);
    let bodies: Vec<String> = node.records("T").into_iter().map(|(body, ..)| body).collect();
    assert_eq!(bodies, ["10000"]);
    node.send("level", &[("DELAY", "3")]);
    node.run(3_595_000 - 1);
    assert_eq!(node.records("T").len(), 2);
    node.run(1);
    assert_eq!(node.records("T").len(), 3);
    // After the clock jumps forward, the next scan delivers the messages that became due.
    node.send_at(5_000 + 3_600_000);
    node.now.wall = node.now.wall + 3_600_000;
    node.run(10_000);
    assert_eq!(node.records("T").len(), 4);
}

#[test]
fn timer_message_can_be_recalled_before_its_slot_starts() {
    let mut node = RestartableBroker::new();
    let time = |at: i64| (T0 + at).to_string();
    for at in [5_300, 5_600, 900, 2 * DAY + 900] {
        node.send_at(at);
    }
    node.run(3_900);
    let cancel = |node: &mut RestartableBroker, at: i64| {
        node.send("cancel", &[("TIMER_DELIVER_MS", &time(at)), ("TIMER_DEL_UNIQKEY", &format!("T+{at}"))])
    };
    for at in [5_600, 2 * DAY + 900] {
        let reply = cancel(&mut node, at);
        assert!(matches!(reply, Reply::Sent(_)));
    }
    node.restart(Shutdown::Clean);
    let Reply::Refused(late) = cancel(&mut node, 900) else { panic!("a late recall was accepted") };
    assert_eq!(late.code, Code::MESSAGE_ILLEGAL);
    node.run(3 * DAY);
    assert_eq!(node.delivered().into_keys().collect::<Vec<_>>(), [900, 5_300]);
    assert!(node.broker.deferred.timer.is_empty());
}

#[test]
fn backlog_after_downtime_is_delivered_once_in_bounded_memory() {
    // This test covers guarantees DEL-1 and SEC-10.
    let mut node = RestartableBroker::new();
    for n in 0..6_000 {
        node.send_at(10_000 + n * 3);
    }
    node.run(5_000);
    node.restart(Shutdown::Clean);
    node.now.wall = node.now.wall + 400_000;
    node.restart(Shutdown::Kill);
    node.restart(Shutdown::Clean);
    node.run(20_000);
    let delivered = node.delivered();
    assert!(delivered.len() == 6_000 && delivered.values().all(|count| *count == 1));
    assert!(node.broker.deferred.timer.is_empty());
    assert!((500..850).contains(&node.peak_near), "{}", node.peak_near);
}

#[test]
fn crash_during_rebuild_causes_no_duplicates() {
    // DEL-2: if a flush of the timer files starts while the timer log is being rebuilt, it must not write a timer
    // checkpoint. This holds even if the rebuild finishes before the flush does.
    for count in [1_300, 1_800, 2_300, 2_800] {
        let mut node = RestartableBroker::new();
        for at in 1..=count {
            node.send_at(at);
        }
        node.send_at(3_600_000);
        node.run(10_000);
        node.restart(Shutdown::Clean);
        node.timer = MemoryTimerFiles::default();
        node.restart(Shutdown::Kill);
        node.advance_to(node.now.mono.plus_ms(1_100));
        node.restart(Shutdown::Kill);
        node.run(3_600_000);
        let delivered = node.delivered();
        assert_eq!(delivered.len(), count as usize + 1);
        let duplicates = delivered.values().filter(|times| **times > 1).count();
        assert_eq!(duplicates, 0, "duplicates among {count} messages");
    }
}
