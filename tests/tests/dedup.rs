//! Tests Apache's Java producer on a topic with `message.dedup`, behind proxies that drop acknowledgments (DEL-18).

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::spawn;
use std::time::Duration;

use skylark_tests::{Cluster, Java, TempDir, key_of, soak, wait_for};

const TOPIC: &str = "once";
const DROPS_PER_KILL: usize = 50;

#[derive(Default)]
struct Proxy {
    leader: Mutex<String>,
    /// The number of acknowledgments so far. The proxy drops every other one, and all above `limit`.
    acks: AtomicUsize,
    limit: AtomicUsize,
}

impl Proxy {
    fn listen(self: &Arc<Self>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let proxy = Arc::clone(self);
        let address = listener.local_addr().expect("an address").to_string();
        spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = Arc::clone(&proxy);
                spawn(move || (proxy.forward(&client), client.shutdown(Shutdown::Both)));
            }
        });
        address
    }

    fn forward(&self, mut client: &TcpStream) -> io::Result<()> {
        let mut broker = TcpStream::connect(self.leader.lock().expect("lock").clone())?;
        let mut from = client.try_clone()?;
        let mut to = broker.try_clone()?;
        spawn(move || io::copy(&mut from, &mut to));
        loop {
            let mut len = [0; 4];
            broker.read_exact(&mut len)?;
            let mut frame = vec![0; u32::from_be_bytes(len) as usize];
            broker.read_exact(&mut frame)?;
            let count = |acks| (acks < self.limit.load(SeqCst)).then_some(acks + 1);
            let is_ack = String::from_utf8_lossy(&frame).contains("queueOffset");
            if is_ack && !self.acks.try_update(SeqCst, SeqCst, count).is_ok_and(|acks| acks % 2 == 1) {
                return Ok(());
            }
            client.write_all(&[&len[..], &frame].concat())?;
        }
    }
}

#[test]
fn dropped_acks_and_leader_kills_store_no_duplicate() {
    let kills = if soak() { 20 } else { 2 };
    let proxy = Arc::new(Proxy::default());
    let logs = TempDir::new();
    let mut group = Cluster::builder().raft(3).start_namesrv();
    let count = kills * DROPS_PER_KILL + 10;
    let addresses = [(); 3].map(|()| proxy.listen());
    let start = |group: &mut Cluster, id: usize| {
        group.settings = format!("brokerIP1={}\n", addresses[id]);
        group.start(id);
    };
    (0..3).for_each(|id| start(&mut group, id));
    group.node(group.leader()).connect().create_topic_with(TOPIC, 4, "+message.dedup=true");
    let arguments = format!(
        "send --topic {TOPIC} --mode sync --count {count} --patience-ms 60000 --poll-ms 1000 --namesrv {}",
        group.namesrv.namesrv
    );
    let java = Java::Latest.prepare().start(logs.path(), &arguments.split(' ').collect::<Vec<_>>());
    let allow = |group: &Cluster, acks| {
        proxy.limit.store(acks, SeqCst);
        wait_for("acknowledgments", Duration::from_mins(1), || {
            *proxy.leader.lock().expect("lock") = group.node(group.leader()).broker.clone();
            (proxy.acks.load(SeqCst) == acks).then_some(())
        });
    };
    for kill in 1..=kills {
        // An odd count leaves a message that is stored but not acknowledged, so the next leader gets its retry.
        allow(&group, kill * DROPS_PER_KILL * 2 + 1);
        group.wait_for_replication();
        let leader = group.leader();
        group.kill(leader);
        start(&mut group, leader);
    }
    allow(&group, count * 2);
    proxy.limit.store(usize::MAX, SeqCst);
    let (succeeded, reports) = java.finish();
    assert!(succeeded, "{reports:?}");

    let mut conn = group.node(group.leader()).connect();
    let mut stored: Vec<_> = (0..4).flat_map(|queue| conn.pull_all(TOPIC, queue, 0)).collect();
    stored.sort_by_key(|record| record.position);
    assert_eq!(stored.len(), count);
    assert!(stored.iter().enumerate().all(|(index, record)| record.property("KEYS") == key_of(TOPIC, index)));
}
