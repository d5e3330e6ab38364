//! Starts a DLedger group of three Apache RocketMQ brokers, without a NameServer.
//!
//! The group is started once for all rounds, because the JIT needs more than a round to warm up. DLedger's threads poll
//! even when the group is idle, so the group is suspended while other systems are measured.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use skylark_tests::{Connection, TempDir, wait_for};

use crate::peers::{apache_broker, free_addresses};
use crate::work::{QUEUES, TOPIC, Workload};
use crate::{ChildGuard, load};

const LEADER_TIMEOUT: Duration = Duration::from_mins(3);
/// Time for which a broker must accept sends to count as the leader. A resumed group may still replace its old leader,
/// because the followers have missed its heartbeats.
const STABLE_LEADER: Duration = Duration::from_secs(2);

pub(crate) struct Broker {
    pub(crate) address: String,
    process: ChildGuard,
}

impl Broker {
    pub(crate) fn pid(&self) -> u32 {
        self.process.0.id()
    }

    /// Returns whether the broker accepts every send for [`STABLE_LEADER`].
    fn is_stable_leader(&self) -> bool {
        let Ok(mut connection) = Connection::connect(&self.address) else { return false };
        let started = Instant::now();
        while started.elapsed() < STABLE_LEADER {
            if !matches!(connection.send(TOPIC, 0, "", b"probe"), Ok(Ok(_))) {
                return false;
            }
        }
        true
    }
}

/// A DLedger group, whose brokers are killed on drop.
pub(crate) struct DLedgerGroup {
    brokers: Vec<Broker>,
    _dir: TempDir,
}

impl DLedgerGroup {
    /// Starts the group, runs `workload` for `warm_up_seconds` and suspends the group. Returns `None` if Java or Maven
    /// is not installed.
    pub(crate) fn start(mut workload: Workload, warm_up_seconds: f64) -> Option<Self> {
        let java = apache_broker()?;
        let dir = TempDir::new();
        let peers: Vec<String> = (0..).zip(free_addresses(3)).map(|(id, address)| format!("n{id}-{address}")).collect();
        let spawn = |id| {
            let home = dir.join(&format!("n{id}"));
            std::fs::create_dir(&home).expect("create the broker's directory");
            // Fast failure would refuse sends that have waited for 200 ms, as they do before the JIT has warmed up.
            let text = format!(
                "brokerName=g\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort=0\n\
                 rocketmqHome={home}\nstorePathRootDir={home}/store\nbrokerFastFailureEnable=false\n\
                 enableDLegerCommitLog=true\ndLegerGroup=g\ndLegerPeers={}\ndLegerSelfId=n{id}\n",
                peers.join(";"),
                home = home.display()
            );
            std::fs::write(home.join("broker.conf"), text).expect("write the config file");
            let mut command = java.command(&home, "org.apache.rocketmq.broker.BrokerStartup");
            command.args(["-c", "broker.conf"]).env_remove("NAMESRV_ADDR").stdout(Stdio::piped());
            ChildGuard(command.spawn().expect("start Apache RocketMQ's broker"))
        };
        let brokers = [0, 1, 2].map(spawn).map(|mut process| Broker { address: read_address(&mut process), process });
        let group = Self { brokers: brokers.into(), _dir: dir };
        // DLedger does not replicate topics.
        for broker in &group.brokers {
            Connection::connect(&broker.address).expect("connect to the broker").create_topic(TOPIC, QUEUES as u32);
        }
        // Sends may time out until the JIT has warmed up.
        workload.is_response = |_| true;
        group.with_leader(|leader| load::run(&leader.address, leader.pid(), &mut workload, (1, 64), warm_up_seconds));
        Some(group)
    }

    /// Resumes the group, calls `measure` with its leader, and suspends the group again.
    pub(crate) fn with_leader<T>(&self, measure: impl FnOnce(&Broker) -> T) -> T {
        self.signal(Signal::SIGCONT);
        let find_leader = || self.brokers.iter().find(|broker| broker.is_stable_leader());
        let result = measure(wait_for("a DLedger leader", LEADER_TIMEOUT, find_leader));
        self.signal(Signal::SIGSTOP);
        result
    }

    fn signal(&self, signal: Signal) {
        for broker in &self.brokers {
            kill(Pid::from_raw(broker.pid() as i32), signal).expect("signal the broker");
        }
    }
}

/// Waits for the line `The broker[NAME, ADDRESS] boot success`, and returns the address.
fn read_address(process: &mut ChildGuard) -> String {
    let stdout = BufReader::new(process.0.stdout.take().expect("stdout is piped"));
    let address = stdout.lines().map_while(Result::ok).find_map(|line| {
        let (broker, _) = line.split_once("] boot success")?;
        Some(broker.rsplit_once(' ')?.1.to_owned())
    });
    address.expect("Apache RocketMQ's broker exited during startup; see logs/rocketmqlogs in its directory")
}
