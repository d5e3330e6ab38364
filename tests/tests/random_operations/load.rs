//! Runs the clients of tests/browser/shop-load.mjs and GrowLoad.java, and passes their events to the ledger.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skylark_tests::JavaClient;

use super::ledger::{KINDS, Ledger, SEND_TIMEOUT_MS};
use super::servers::Servers;
use super::{Features, eventually};

pub const USER: &str = "shop";
pub const SECRET: &str = "SHOP-SECRET";
const INTERVAL_MS: &str = "400";

#[derive(Default)]
pub struct Load {
    ledger: Arc<Mutex<Ledger>>,
    /// Node.js, and then the JVM.
    processes: Processes,
}

impl Load {
    pub fn start(&mut self, java: &JavaClient, servers: &Servers, features: &Features) {
        let namesrvs = servers.namesrvs();
        let kinds = KINDS.join(",");
        let ca = if features.tls { servers.dir.join("ca.pem") } else { "".into() };
        let mut node = Command::new("node");
        node.args(["tests/random_operations/clients.mjs", &namesrvs]).arg(&ca).args([
            &kinds,
            INTERVAL_MS,
            &SEND_TIMEOUT_MS.to_string(),
            &features.users.to_string(),
            &features.mixed.to_string(),
        ]);
        let mut java = java.command(servers.dir.path(), "skylark.tests.Main");
        java.args(["grow", &namesrvs, USER, SECRET]).arg(&ca).args([&kinds, INTERVAL_MS]);
        for mut command in [node, java] {
            let open = || {
                File::options().create(true).append(true).open(servers.dir.join("clients.log")).expect("open the log")
            };
            let mut process =
                command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(open()).spawn().expect("start the clients");
            let stdout = process.stdout.take().expect("stdout is piped");
            let ledger = Arc::clone(&self.ledger);
            let mut log = open();
            std::thread::spawn(move || {
                for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                    let event = serde_json::from_str(&line).unwrap_or_default();
                    ledger.lock().unwrap_or_else(PoisonError::into_inner).record(&event);
                    drop(log.write_all((line + "\n").as_bytes()));
                }
            });
            self.processes.0.push(process);
        }
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_worker_running(&self, is_running: bool) {
        self.call(if is_running { "startWorker" } else { "stopWorker" });
    }

    /// Starts or stops the second member of a mixed group.
    pub fn set_member_running(&self, is_running: bool) {
        self.call(if is_running { "startMember" } else { "stopMember" });
    }

    /// Reads the keyed topic with the ordered group `shop-replay`, up to the messages that are acknowledged now.
    pub fn replay(&self, has_retention: bool) {
        let end = self.ledger().sent_count();
        self.ledger().begin_replay();
        self.call("startReplay");
        eventually(|| self.ledger().check_replay(end, has_retention));
        self.call("stopReplay");
        eventually(|| {
            std::mem::take(&mut self.ledger().has_replay_ended).then_some(()).ok_or("the replay runs on".into())
        });
    }

    /// Opens another HTTP stream at the end of a topic.
    pub fn open_tail(&self) {
        self.ledger().begin_tail();
        self.call("openTail");
    }

    fn call(&self, method: &str) {
        let mut stdin = self.processes.0[0].stdin.as_ref().expect("stdin is piped");
        writeln!(stdin, "{method}").expect("Node.js is running");
    }

    /// Waits until each client has sent further messages of every kind.
    pub fn wait_for_sends(&self) {
        let start = self.ledger().sent_count();
        eventually(|| self.ledger().check_progress(start));
        self.ledger().assert_no_violations();
    }

    /// Waits until each client has received all messages that are acknowledged now.
    pub fn check_delivery(&self) {
        self.wait_for_sends();
        let end = self.ledger().sent_count();
        eventually(|| self.ledger().check_delivery(end));
        self.ledger().assert_no_violations();
    }
}

/// Processes that are killed on drop.
#[derive(Default)]
pub struct Processes(pub Vec<Child>);

impl Drop for Processes {
    fn drop(&mut self) {
        for process in &mut self.0 {
            drop(process.kill());
            drop(process.wait());
        }
    }
}
