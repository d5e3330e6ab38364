//! A NameServer and a Raft group with host names, wildcard bind addresses, users and enforced TLS.
//!
//! The harness's raw client has no TLS or credentials, so this module manages the servers with `skylark admin`.

use std::ops::{Deref, DerefMut};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Cluster, Network, TempDir, binary, wait_for, write_certificates};

use super::TIMEOUT;
use super::load::KINDS;

pub const NODES: usize = 3;

/// The user of the Java clients.
pub const USER: &str = "application";
/// The password of all users.
pub const SECRET: &str = "not-a-secret";
/// A user that is deleted before the first fault.
pub const DELETED_USER: &str = "departed";
/// A consumer group whose `retryMaxTimes` is changed to [`RETRY_MAX_TIMES`] before the first fault.
pub const CHANGED_GROUP: &str = "soak-changed";
pub const RETRY_MAX_TIMES: u32 = 3;

/// Small segments and short delays, so that a run of a minute covers segment rolls, retries and transaction checks.
pub const BROKER_SETTINGS: &str = "mappedFileSizeCommitLog=16777216
cleanFileForciblyEnable=false
messageDelayLevel=1s 2s 3s
transactionTimeOut=1000
transactionCheckInterval=1000
transactionCheckMax=1000
";

/// Interval between status queries, each of which starts a process.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct Deployment {
    cluster: Cluster,
    pub certificates: TempDir,
}

impl Deref for Deployment {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Deployment {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl Deployment {
    pub fn new(network: Network) -> Self {
        let certificates = TempDir::new();
        write_certificates(&certificates, network.all_names());
        let path = certificates.path().display();
        let shared = format!(
            r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={{"username":"admin","password":"{SECRET}"}}
innerClientAuthenticationCredentials={{"accessKey":"inner","secretKey":"{SECRET}"}}
tls.server.mode=enforcing
tls.server.certPath={path}/server.pem
tls.server.keyPath={path}/server.key
"#
        );
        let settings = format!("{BROKER_SETTINGS}tls.enable=true\ntls.client.trustCertPath={path}/ca.pem\n");
        let builder = Cluster::builder().raft(NODES).deployed_on(network).shared_settings(&shared).settings(&settings);
        Self { cluster: builder.start(), certificates }
    }

    /// Creates the topics, groups and users of the test, then deletes one user and changes one group.
    pub fn create_resources(&self) {
        let leader = format!("0 {}", self.address(self.wait_for_replication()));
        poll("all nodes to register", || {
            let list = self.admin("clusterList").ok()?.split_whitespace().collect::<Vec<_>>().join(" ");
            (list.contains(&leader) && (0..NODES).all(|node| list.contains(&self.address(node)))).then_some(())
        });
        let topics = KINDS.map(|kind| format!("updateTopic -t soak-{kind} -r 2 -w 2"));
        let others = [
            "updateSubGroup -g soak-reader".to_owned(),
            "setConsumeMode -t soak-popped -g soak-pop -m POP".to_owned(),
            format!("createUser -u {USER} -p {SECRET}"),
            format!("createAcl -s User:{USER} -r Topic:soak-*,Group:soak-* -a Pub,Sub"),
            format!("createUser -u {DELETED_USER} -p {SECRET}"),
            format!("updateSubGroup -g {CHANGED_GROUP} -r {}", RETRY_MAX_TIMES + 1),
            format!("deleteUser -u {DELETED_USER} --yes"),
            format!("updateSubGroup -g {CHANGED_GROUP} -r {RETRY_MAX_TIMES}"),
        ];
        for line in topics.iter().chain(&others) {
            self.admin(&format!("{line} -c DefaultCluster")).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    /// Runs `skylark admin` as the super user. Returns its standard output, or its standard error if it fails.
    pub fn admin(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(binary());
        command.arg("admin").args(line.split(' ')).args(["-n", &self.namesrv.namesrv, "--tls", "--tls-ca"]);
        command
            .arg(self.certificates.join("ca.pem"))
            .env("ROCKETMQ_ACCESS_KEY", "admin")
            .env("ROCKETMQ_SECRET_KEY", SECRET);
        let output = command.output().expect("run skylark");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Returns the address of a node's client port.
    pub fn address(&self, node: usize) -> String {
        format!("{}:{}", self.network().address(node), Cluster::BROKER_PORT)
    }

    /// Waits until there is one leader and every node has the log that the leader had at that time. Returns the leader.
    pub fn wait_for_replication(&self) -> usize {
        let mut target = None;
        poll("one leader and all nodes to catch up", || {
            let nodes: Vec<_> = (0..NODES).map(|node| self.status(node)).collect();
            let leaders: Vec<_> = (0..NODES).filter(|&node| nodes[node].is_leader).collect();
            let [leader] = leaders[..] else { return None };
            let target = *target.get_or_insert(nodes[leader].log_end);
            nodes.iter().all(|node| node.log_end >= target).then_some(leader)
        })
    }

    pub fn status(&self, node: usize) -> Status {
        let command = format!("brokerStatus -b {} -o json", self.address(node));
        let output = poll(&format!("n{node} to respond"), || self.admin(&command).ok());
        let info: Value = serde_json::from_str(&output).expect("JSON output");
        let value = |name: &str| info[name].as_str().unwrap_or_else(|| panic!("no {name} in {output}"));
        let log_end = value("commitLogMaxOffset").parse().expect("a physical offset");
        Status { is_leader: value("brokerRole") == "LEADER", log_end }
    }
}

pub struct Status {
    is_leader: bool,
    /// The physical offset at which the node's log ends.
    pub log_end: u64,
}

/// Like [`wait_for`], with [`POLL_INTERVAL`] between attempts.
pub fn poll<T>(description: &str, mut ready: impl FnMut() -> Option<T>) -> T {
    wait_for(description, TIMEOUT, || {
        let value = ready();
        if value.is_none() {
            std::thread::sleep(POLL_INTERVAL);
        }
        value
    })
}
