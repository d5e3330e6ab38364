//! Tests the bridge against Apache RocketMQ 5.5.0, as the center and as the source of a migration (BRG-1, BRG-3). The JVM
//! starts slowly, so one test runs all checks.

use skylark_tests::{Connection, Java, JavaClient, JavaRun, Options, Server, TempDir, metrics, soak, wait_for};

use super::faults::{self, Center, Fault, Size};
use super::load::{Audit, Load, QUEUES};
use super::{skylark, stdout, timeout};

/// Apache's NameServer and broker, in one JVM.
struct Apache {
    process: Option<JavaRun>,
    namesrv: String,
    broker: String,
    java: JavaClient,
    dir: TempDir,
}

impl Center for Apache {
    fn namesrv(&self) -> String {
        self.namesrv.clone()
    }

    fn master(&self) -> String {
        self.broker.clone()
    }

    fn kill_and_restart(&mut self) {
        self.process.take().into_iter().for_each(JavaRun::kill);
        let store = self.dir.join("store").display().to_string();
        let process = self.process.insert(self.java.start(self.dir.path(), &["--dir", &store, "--serve", "true"]));
        (self.namesrv, self.broker) = process.wait_for_addresses();
    }
}

#[test]
fn apache_loses_nothing_as_the_center_and_its_topics_migrate() {
    let java = Java::BrokerLatest.prepare();
    let dir = TempDir::new();
    let mut apache = Apache { process: None, namesrv: String::new(), broker: String::new(), java, dir };
    apache.kill_and_restart();
    let victims = [Fault::KillBridge, Fault::KillEdge, Fault::KillCenter];
    let victims = if soak() { &victims[..] } else { &victims[..2] };
    let [outbound, inbound] = faults::run("apache", &mut apache, Size::new(victims.len()), victims);
    assert_eq!(outbound, Audit { lost: 0, reordered_queues: 0, ..outbound });
    assert_eq!(inbound, Audit { lost: 0, duplicates: 0, reordered_queues: 0, ..inbound });
    check_migration(&apache);
}

fn check_migration(apache: &Apache) {
    let dir = TempDir::new();
    let server = Server::start(&dir, &Options::default());
    let mut pulled = Load::new("pulled");
    let mut pushed = Load::new("pushed");
    for load in [&mut pulled, &mut pushed] {
        Connection::connect(&apache.broker).expect("connect").create_topic(load.topic, QUEUES);
        server.create_topic(load.topic, QUEUES);
        load.send_up_to(500, || apache.master());
    }
    let exact = |source| Audit { source, lost: 0, duplicates: 0, reordered_queues: 0 };

    // Skylark is the local cluster. A second run copies only what is new.
    let new = &server.namesrv;
    let old = &apache.namesrv;
    for total in [500, 600] {
        pulled.send_up_to(total, || apache.master());
        stdout(&format!("bridge -n {new} --bridge-name pull --bridge-to tcp://{old} --bridge-in pulled --drain"));
        assert_eq!(pulled.audit(&apache.broker, &server.broker), exact(total));
    }

    // Apache is the local cluster, so only the bridge's own port has its metrics.
    let line = format!("bridge -n {old} --bridge-name push --bridge-to tcp://{new} --bridge-out pushed");
    let bridge = Server::run(&dir, &mut skylark(&format!("{line} --metrics 127.0.0.1:0 --json")));
    let is_total = |line: &str| line.contains("outcome=\"copied\"") && line.ends_with(" 500");
    wait_for("the metrics", timeout(), || metrics(&bridge.metrics).lines().any(is_total).then_some(()));
    assert!(bridge.stop().success());
    assert_eq!(pushed.audit(&apache.broker, &server.broker), exact(500));
    stdout(&format!("{line} --remove --yes"));
}
