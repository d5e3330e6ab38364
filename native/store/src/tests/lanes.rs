//! Tests of lanes on real files: restarts, rebuilds, archives, reads that need a load, and corrupt records.

use skylark_broker::Broker;
use skylark_core::config::{BrokerConfig, Role};
use skylark_core::ids::{Call, ConnId};
use skylark_core::machine::{Admission, Machine};
use skylark_core::output::Output;
use skylark_core::record::properties::{self, BRIDGE_AT, LANE, LANE_END};
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::body::lane::{LaneState, decode_entries};
use skylark_core::wire::codes::Code;
use skylark_core::wire::ha::ReplicationFrame;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Lane, Request, SendMessage};
use skylark_store::SavedTables;

use super::super::archive::{export, import};
use super::*;

const OPEN: Request<'_> = Request::Lane(Lane::Open { topic: "T", lane: "a", writer: "w", durable: true });

/// A broker whose storage requests run synchronously. Dropping it is like killing the process.
struct Node {
    broker: Broker<LogReader<Faulty>>,
    backend: FileStore<Faulty>,
    now: Now,
    loads: usize,
}

impl Node {
    fn start(dir: &Path) -> Self {
        Self::start_as(dir, Role::AsyncMaster)
    }

    fn start_as(dir: &Path, role: Role) -> Self {
        let OpenedStore { log, backend, recovered } = open_with(dir, SIZE);
        let mut tables = SavedTables::default();
        let now = Now { mono: Instant(0), wall: Unix(1_700_000_000_000) };
        for &table in Table::BROKER_TABLES {
            backend.table(table, |bytes| tables.read(table, bytes).is_ok()).expect("readable");
        }
        let config = BrokerConfig { role, in_sync_replicas: 2, ..BrokerConfig::default() };
        Self { broker: Broker::new(config, log, recovered, tables, 7, now), backend, now, loads: 0 }
    }

    /// Executes the due storage requests, and returns the code and the body of the last response.
    fn run(&mut self) -> Option<(Code, Vec<u8>)> {
        let mut response = None;
        while let Some(output) = self.broker.poll_output() {
            match output {
                Output::Store(request) => {
                    self.loads += usize::from(matches!(request, StoreRequest::Load { .. }));
                    self.broker.handle_store_completion(self.now, self.backend.execute(request));
                }
                Output::Reply { reply: Reply::Body(body), .. } => response = Some((Code::SUCCESS, body)),
                Output::Reply { reply, .. } => response = Some((reply.code(), Vec::new())),
                _ => {}
            }
        }
        response
    }

    fn request(&mut self, request: &Request<'_>) -> Option<(Code, Vec<u8>)> {
        while self.broker.handle_request(self.now, Call::new(ConnId(1), 1), request.clone()) != Admission::Accepted {
            self.run();
        }
        self.run()
    }

    fn report_slave_offset(&mut self, conn: ConnId, offset: i64) {
        let admission = self.broker.handle_replication(self.now, conn, ReplicationFrame::SlaveOffset(offset));
        assert_eq!(admission, Admission::Accepted);
    }

    fn wait(&mut self, ms: u64) {
        self.now = Now { mono: self.now.mono.plus_ms(ms), wall: self.now.wall + ms as i64 };
        self.broker.handle_timeout(self.now);
        self.run();
    }

    fn stop(mut self) {
        self.broker.handle_stop(self.now);
        self.run();
        assert!(self.broker.is_stopped());
        self.backend.close().expect("close");
    }

    fn send(&mut self, properties: &str, body: &[u8]) {
        let send = SendMessage {
            group: "P",
            topic: "T",
            default_topic: "TBW102",
            default_topic_queues: 1,
            queue_id: 0,
            sys_flag: 0,
            born_at: Unix(1),
            flag: 0,
            properties,
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: None,
            after: None,
            is_any_queue: false,
            body,
        };
        assert_eq!(self.request(&Request::Send(send)).map(|(code, _)| code), Some(Code::SUCCESS));
    }

    /// Opens the lane, and appends `count` entries whose positions are their indexes.
    fn append(&mut self, count: u64) {
        let end = self.open().0;
        for index in (end..end + count).map(|index| index.to_string()) {
            let text = properties::encode([(LANE, "a"), (LANE_END, &index), (BRIDGE_AT, &index)]);
            self.send(&text, format!("body of {index}.").as_bytes());
        }
    }

    /// Returns the lane's end and the position of its last entry.
    fn open(&mut self) -> (u64, String) {
        let state = LaneState::decode(&self.request(&OPEN).expect("a response").1).expect("a lane's state");
        (state.end, state.last.unwrap_or_default().position)
    }

    fn positions(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            let read = Request::Lane(Lane::Read { topic: "T", lane: "a", from: all.len() as u64, max: 256 });
            let entries = decode_entries(&self.request(&read).expect("a response").1).expect("entries");
            if entries.is_empty() {
                return all;
            }
            all.extend(entries.into_iter().map(|entry| entry.position));
        }
    }
}

fn numbers(count: u64) -> Vec<String> {
    (0..count).map(|n| n.to_string()).collect()
}

/// Creates a cleanly closed store whose lane has `count` entries.
fn store_with(count: u64) -> TempDir {
    let dir = TempDir::new();
    let mut node = Node::start(&dir.0);
    node.append(count);
    node.stop();
    dir
}

#[test]
fn a_lane_survives_a_restart_a_kill_a_rebuild_and_an_archive() {
    let dir = store_with(400);
    let mut node = Node::start(&dir.0);
    assert_eq!((node.open(), node.positions()), ((400, "399".into()), numbers(400)));
    assert!(node.loads > 0, "the records were not in memory");
    node.append(50);
    drop(node);
    assert_eq!(Node::start(&dir.0).open(), (450, "449".into()));
    fs::remove_dir_all(dir.0.join("skylark/light")).expect("delete");
    assert_eq!(Node::start(&dir.0).positions(), numbers(450));

    let mut archive = Vec::new();
    let target = TempDir::new();
    export(&open_with(&dir.0, SIZE), &mut archive, DiskGuard::default(), |_, _| ()).expect("export");
    import(&target.0.join("store"), &mut &archive[..], DelayLevels::default(), DiskGuard::default(), |_, _, _| ())
        .expect("import");
    let mut node = Node::start(&target.0.join("store"));
    node.append(1);
    assert_eq!(node.positions(), numbers(451));
}

#[test]
fn a_corrupt_last_entry_is_reported_and_renewed_from_the_entry_before() {
    let dir = TempDir::new();
    let mut node = Node::start(&dir.0);
    node.append(3);
    (0..10).for_each(|_| node.send("", &vec![7; 30_000]));
    node.stop();
    let segment = dir.0.join("commitlog").join(segments::segment_name(0));
    let mut bytes = fs::read(&segment).expect("read");
    let at = bytes.windows(10).position(|part| part == b"body of 2.").expect("the last entry");
    bytes[at] ^= 1;
    fs::write(segment, bytes).expect("write");

    let mut node = Node::start(&dir.0);
    assert_eq!((node.open(), node.positions()), ((3, String::new()), ["0", "1", ""].map(String::from).into()));
    node.stop();
    let mut node = Node::start(&dir.0);
    node.wait(10_000);
    assert_eq!(node.open(), (4, "1".into()));
}

#[test]
fn a_restarted_sync_master_does_not_assume_that_its_slave_has_the_lane() {
    let dir = store_with(3);
    let mut node = Node::start_as(&dir.0, Role::SyncMaster);
    let end = node.broker.status().end.0 as i64;
    node.report_slave_offset(ConnId(2), 0);
    assert_eq!(node.request(&OPEN), None);
    node.report_slave_offset(ConnId(3), end);
    node.report_slave_offset(ConnId(3), end);
    assert_eq!(node.run().map(|(code, _)| code), Some(Code::SUCCESS));
}
