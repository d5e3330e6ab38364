//! Starts Kafka in KRaft mode on loopback, from its Maven artifacts. Each node is both a broker and a controller.

use std::process::{Command, Stdio};

use skylark_tests::{Java, JavaClient, TempDir};

use crate::ChildGuard;
use crate::peers::free_addresses;

const MAIN: &str = "skylark.tests.Main";

/// A cluster with one topic, whose nodes are killed on drop.
pub(crate) struct Kafka {
    java: JavaClient,
    address: String,
    _nodes: Vec<ChildGuard>,
    dir: TempDir,
}

impl Kafka {
    /// Starts `replicas` nodes, each of which has all `partitions` of `topic` and stores about `max_bytes`. With
    /// `flushes`, a node flushes before it acknowledges.
    pub(crate) fn start(replicas: usize, topic: &str, partitions: u64, max_bytes: u64, flushes: bool) -> Self {
        let java = Java::Kafka.prepare().with_server_options();
        let dir = TempDir::new();
        let brokers = free_addresses(replicas);
        let controllers = free_addresses(replicas);
        let voters: Vec<String> = (0..).zip(&controllers).map(|(id, address)| format!("{id}@{address}")).collect();
        // A partition keeps `log.retention.bytes` and up to one more segment.
        let segment = max_bytes / partitions / 4;
        let spawn = |id: usize| {
            let settings = format!(
                "node.id={id}\nprocess.roles=broker,controller\ncontroller.quorum.voters={}\n\
                 listeners=PLAINTEXT://{},CONTROLLER://{}\ncontroller.listener.names=CONTROLLER\nlog.dirs=n{id}\n\
                 log.segment.bytes={segment}\nlog.retention.bytes={}\nlog.retention.check.interval.ms=1000\n\
                 log.segment.delete.delay.ms=0\nlog.initial.task.delay.ms=0\nmin.insync.replicas={}\n\
                 offsets.topic.replication.factor={replicas}\noffsets.topic.num.partitions=1\n\
                 socket.send.buffer.bytes=-1\nsocket.receive.buffer.bytes=-1\n{}",
                voters.join(","),
                brokers[id],
                controllers[id],
                segment * 7 / 2,
                replicas / 2 + 1,
                if flushes { "log.flush.interval.messages=1\n" } else { "" },
            );
            let name = format!("n{id}.properties");
            std::fs::write(dir.join(&name), settings).expect("write the settings");
            let mut command = java.command(dir.path(), MAIN);
            ChildGuard(
                command.args(["serve", &name]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("run java"),
            )
        };
        let nodes = (0..replicas).map(spawn).collect();
        let mut create = java.command(dir.path(), MAIN);
        create.args(["create", &brokers[0], topic, &partitions.to_string(), &replicas.to_string()]);
        let output = create.output().expect("run java");
        assert!(output.status.success(), "Kafka did not start: {}", String::from_utf8_lossy(&output.stderr));
        Self { java, address: brokers.join(","), _nodes: nodes, dir }
    }

    /// Returns a command that takes the options of `skylark bench`, and `--linger` in ms.
    pub(crate) fn bench(&self) -> Command {
        let mut command = self.java.command(self.dir.path(), MAIN);
        command.args(["bench", &self.address]);
        command
    }
}
