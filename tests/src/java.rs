//! Builds and runs the Java test programs.
//!
//! A stamp file in the build directory records the sources of the last build, so Maven runs again only after they
//! change.

use crate::dir::target_dir;
use serde_json::Value;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};

/// A Java test program, with the Apache RocketMQ version that it is built against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Java {
    /// Send and consume with client 4.9.8.
    V4,
    /// Send and consume tests with Java client 5.3.3.
    V5,
    /// Send and consume tests with Java client 5.5.0.
    Latest,
    /// Feature test cases beyond send and pull, with client 4.9.8.
    Cases4,
    /// Feature tests beyond send and pull, with Java client 5.3.3.
    Cases5,
    /// Feature test cases with client 5.5.0.
    CasesLatest,
    /// Apache RocketMQ's broker 5.3.3.
    Broker,
    /// Apache RocketMQ's broker 5.5.0.
    BrokerLatest,
    /// A cluster with a past and its applications, on Apache RocketMQ 4.9.7.
    Aged4,
    /// The same on 5.5.0.
    Aged5,
    /// Apache RocketMQ's gRPC proxy 5.5.0.
    Proxy,
    /// mqadmin 5.3.3.
    Tools,
    /// Lite topics with client and mqadmin 5.5.0.
    Lite,
    /// ACL 1.0 test cases with client 4.9.8.
    Acl4,
    /// ACL 2.0 test cases with client 5.3.3.
    Acl5,
    /// The load of the Raft soak test, with client 5.3.3.
    Soak,
    /// Kafka 4.4.0 and a load for it, as a peer of the sustained benchmark.
    Kafka,
}

impl Java {
    /// Returns the build directory name, the Maven profile flag and the source directory name.
    fn build_params(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::V4 => ("4.9.8", "-Pv4", "main"),
            Self::V5 => ("5.3.3", "-Pv5", "main"),
            Self::Latest => ("5.5.0", "-Platest", "main"),
            Self::Cases4 => ("cases-4.9.8", "-Pcases4", "cases"),
            Self::Cases5 => ("cases-5.3.3", "-Pcases5", "cases"),
            Self::CasesLatest => ("cases-5.5.0", "-Pcaseslatest", "cases"),
            Self::Broker => ("broker-5.3.3", "-Pbroker,v5", "broker"),
            Self::BrokerLatest => ("broker-5.5.0", "-Pbroker,latest", "broker"),
            Self::Aged4 => ("aged-4.9.7", "-Pbroker,aged4", "aged"),
            Self::Aged5 => ("aged-5.5.0", "-Pbroker,aged5", "aged"),
            Self::Proxy => ("proxy-5.5.0", "-Pproxy", "proxy"),
            Self::Tools => ("tools-5.3.3", "-Ptools", "tools"),
            Self::Lite => ("lite-5.5.0", "-Plite", "lite"),
            Self::Acl4 => ("acl-4.9.8", "-Pacl4", "acl"),
            Self::Acl5 => ("acl-5.3.3", "-Pacl5", "acl"),
            Self::Soak => ("soak-5.3.3", "-Psoak", "soak"),
            Self::Kafka => ("kafka-4.4.0", "-Pkafka", "kafka"),
        }
    }

    /// Builds the program if it is out of date. Requires `mvn` and `java` on the `PATH`.
    pub fn prepare(self) -> JavaClient {
        // Tests run in their package directory.
        let project = PathBuf::from("java");
        let target = target_dir().join("java");
        let (name, profile, source_dir) = self.build_params();
        let build = target.join(name);
        fs::create_dir_all(&build).expect("create the Java build directory");
        let sources = sources(&project, source_dir);
        let stamp = build.join("built-from");
        let is_stale = || fs::read_to_string(&stamp).ok().as_deref() != Some(&sources);
        // Only one Maven runs at a time, but a test whose program is up to date does not wait for it.
        let lock = File::create(target.join("lock")).expect("create the lock file");
        if is_stale() {
            lock.lock().expect("lock the Java build directory");
        }
        if is_stale() {
            let output = Command::new("mvn")
                .args(["--quiet", "--batch-mode", profile, "compile"])
                .arg(format!("-Dskylark.build={}", build.display()))
                .current_dir(&project)
                .output()
                .unwrap_or_else(|error| panic!("cannot run mvn, which the Java tests need: {error}"));
            let stdout = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success(), "mvn failed to build {name}:\n{stdout}");
            fs::write(&stamp, &sources).expect("write the stamp file");
        }
        JavaClient { build, options: Vec::new() }
    }
}

/// Returns the concatenated contents of all files that the classes are built from.
fn sources(project: &Path, source_dir: &str) -> String {
    let mut text = fs::read_to_string(project.join("pom.xml")).expect("tests/java/pom.xml");
    let dir = project.join("src").join(source_dir).join("java/skylark/tests");
    let mut paths: Vec<_> = fs::read_dir(dir).expect("the Java sources").flatten().map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        text += &fs::read_to_string(path).expect("a Java source");
    }
    text
}

/// A compiled Java test program and its JVM options.
#[derive(Clone, Debug)]
pub struct JavaClient {
    build: PathBuf,
    options: Vec<String>,
}

/// A running Java test program.
#[derive(Debug)]
pub struct JavaRun {
    child: Child,
    lines: std::io::Lines<BufReader<std::process::ChildStdout>>,
}

impl JavaClient {
    /// Makes the client send binary ("ROCKETMQ") headers instead of JSON.
    #[must_use]
    pub fn with_binary_headers(mut self) -> Self {
        self.options.push("-Drocketmq.serialize.type=ROCKETMQ".to_owned());
        self
    }

    /// Makes the client use TLS. If `ca` is set, the client verifies the server's certificate against that CA file.
    #[must_use]
    pub fn with_tls(mut self, ca: Option<&Path>) -> Self {
        self.options.push("-Dtls.enable=true".to_owned());
        if let Some(path) = ca {
            self.options.push("-Dtls.test.mode.enable=false".to_owned());
            self.options.push("-Dtls.client.authServer=true".to_owned());
            self.options.push(format!("-Dtls.client.trustCertPath={}", path.display()));
        }
        self
    }

    /// Lets Apache's broker unmap the segments that it deletes.
    #[must_use]
    pub fn with_open_modules(mut self) -> Self {
        let packages = ["java.nio", "sun.nio.ch", "jdk.internal.ref", "jdk.internal.misc"];
        self.options.extend(packages.map(|name| format!("--add-opens=java.base/{name}=ALL-UNNAMED")));
        self
    }

    /// Uses the heap size, JIT and garbage collector settings of a production server, for benchmarks.
    #[must_use]
    pub fn with_server_options(mut self) -> Self {
        let options = ["-Xms1g", "-Xmx2g", "-XX:TieredStopAtLevel=4", "-XX:-UseSerialGC", "-XX:+UseG1GC"];
        self.options.extend(options.map(str::to_owned));
        self
    }

    /// Starts the program with `logs` as its working and log directory.
    pub fn start(&self, logs: &Path, arguments: &[&str]) -> JavaRun {
        let mut child = self
            .command(logs, "skylark.tests.Main")
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot run java, which the Java tests need: {error}"));
        let lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        JavaRun { child, lines }
    }

    /// Returns the command that runs `main_class` from this build's class path, with `logs` as its working and log
    /// directory.
    pub fn command(&self, logs: &Path, main_class: &str) -> Command {
        let build = self.build.display();
        let mut command = Command::new("java");
        command
            .args(["-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
            .arg(format!("-Duser.home={}", logs.display()))
            .arg(format!("-Drocketmq.client.logRoot={}", logs.display()))
            .args(["-Drocketmq.client.logLevel=WARN", "-Drocketmq.log.level=WARN"])
            .args(&self.options)
            .args(["-cp", &format!("{build}/classes:{build}/lib/*"), main_class])
            .current_dir(logs)
            .stdin(Stdio::null());
        command
    }

    /// Starts a program that runs test cases, and waits until its client is ready. Waiting keeps several JVMs from
    /// starting at once and competing for the CPU.
    pub fn start_cases(&self, logs: &Path, arguments: &[&str]) -> JavaRun {
        let mut run = self.start(logs, arguments);
        run.wait_for_report("ready");
        run
    }

    /// Runs the program to completion and returns the JSON reports that it printed.
    pub fn run(&self, logs: &Path, arguments: &[&str]) -> Vec<Value> {
        self.start(logs, arguments).finish().1
    }
}

impl JavaRun {
    /// Returns the next JSON report, or `None` once the program has exited. The program enforces its own timeouts.
    pub fn next_report(&mut self) -> Option<Value> {
        let line = self.lines.next()?.expect("program output is UTF-8");
        Some(
            serde_json::from_str(&line)
                .unwrap_or_else(|error| panic!("the Java program printed invalid JSON ({error}): {line}")),
        )
    }

    /// Skips to the next report of `kind` and returns it.
    pub fn wait_for_report(&mut self, kind: &str) -> Value {
        let mut seen = Vec::new();
        while let Some(report) = self.next_report() {
            if report["kind"] == kind {
                return report;
            }
            seen.push(report);
        }
        panic!("the Java program exited without a \"{kind}\" report: {seen:?}");
    }

    /// Waits until Apache's broker, started with `--serve true`, is ready. Returns the addresses of its NameServer and
    /// of the broker.
    pub fn wait_for_addresses(&mut self) -> (String, String) {
        let ready = self.wait_for_report("serves");
        let (namesrv, broker) =
            ready["addresses"].as_str().and_then(|both| both.split_once(' ')).expect("two addresses");
        (namesrv.into(), broker.into())
    }

    /// Returns the JVM's standard input. Panics if called twice.
    pub fn take_stdin(&mut self) -> ChildStdin {
        self.child.stdin.take().expect("stdin is piped")
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the program with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().expect("kill the Java process");
        self.child.wait().expect("wait for the Java process");
    }

    /// Waits for the Java program to exit. Returns whether it succeeded, and the JSON lines of its output that were not
    /// read yet.
    pub fn finish(mut self) -> (bool, Vec<Value>) {
        let mut reports = Vec::new();
        while let Some(report) = self.next_report() {
            reports.push(report);
        }
        (self.child.wait().expect("wait for the Java process").success(), reports)
    }
}

impl Drop for JavaRun {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
