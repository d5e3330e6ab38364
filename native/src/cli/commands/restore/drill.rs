//! `skylark restore --drill`: proves that a backup starts, with servers of its own on the loopback interface.
//!
//! Invariant: the servers get none of the cluster's addresses or credentials, so they cannot affect it.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skylark_admin::Invocation;
use skylark_admin::diagnosis::survey;
use skylark_core::wire::sign::Credentials;
use skylark_tools::backup::BrokerInfo;
use skylark_tools::backup::file::BackupFile;
use skylark_tools::commands::admin::transport::Tcp;
use skylark_tools::commands::status::probe::{DEFAULT_TIMEOUT, Patience};
use skylark_tools::random::random_hex;
use skylark_tools::terminal::{CommandError, print_line};

/// The subdirectory in which a drill works.
const NAME: &str = "skylark-drill";
const USER: &str = "skylark-drill";
const START_TIMEOUT: Duration = Duration::from_mins(2);

/// The directory and the servers of a drill, which end with it.
struct Drill {
    dir: PathBuf,
    secret: String,
    servers: Vec<Child>,
    _lock: File,
}

pub(super) async fn run(
    mut file: BackupFile,
    brokers: &[BrokerInfo],
    parent: Option<&Path>,
    cluster: &str,
    is_forced: bool,
) -> Result<(), CommandError> {
    let started = Instant::now();
    let mut drill = Drill::new(parent.map_or_else(|| NAME.into(), |parent| parent.join(NAME)))?;
    // A name in the file must not choose a path.
    let dirs: Vec<_> = (1..=brokers.len()).map(|number| drill.dir.join(format!("broker-{number}"))).collect();
    for (broker, dir) in brokers.iter().zip(&dirs) {
        file = file.create_store(broker, dir, is_forced).await?;
    }
    let namesrv = drill.start(drill.command().arg("namesrv"), "namesrv")?;
    for (broker, dir) in brokers.iter().zip(&dirs) {
        let mut command = drill.command();
        command.args(["broker", "--name", &broker.name, "--namesrv", &namesrv, "--dir"]).arg(dir);
        command.env("SKYLARK_BROKER_CLUSTER_NAME", cluster);
        if broker.is_raft {
            let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
            command.env("SKYLARK_ENABLE_DLEGER_COMMIT_LOG", "true").env("SKYLARK_D_LEGER_GROUP", &broker.name);
            command.env("SKYLARK_D_LEGER_PEERS", format!("n0-{address}")).env("SKYLARK_D_LEGER_SELF_ID", "n0");
        }
        drill.start(&mut command, "broker")?;
    }
    drill.wait_for_masters(&namesrv, brokers.len()).await?;
    let seconds = started.elapsed().as_secs_f32();
    for noun in ["topic", "group"] {
        print_line("");
        let mut list = drill.command();
        list.args([noun, "list", "--namesrv", &namesrv]);
        // The copy's catalog also names the brokers that `--name` has left out.
        if noun == "group" {
            list.args(brokers.iter().flat_map(|broker| ["--broker", &broker.name]));
        }
        if !list.env("ROCKETMQ_ACCESS_KEY", USER).env("ROCKETMQ_SECRET_KEY", &drill.secret).status()?.success() {
            return Err(drill.failure(&format!("the copy cannot list its {noun}s")));
        }
    }
    print_line(&format!("\nThe drill passed: the copy was ready after {seconds:.1} s. It is now deleted."));
    Ok(())
}

impl Drill {
    /// Creates the directory, and deletes what a killed drill has left in it.
    fn new(dir: PathBuf) -> Result<Self, CommandError> {
        let failed = |cause: &dyn std::fmt::Display| {
            CommandError::Usage(format!("cannot work in {}: {cause}; choose another place with --dir", dir.display()))
        };
        let lock_path = dir.join("drill.lock");
        if dir.exists() {
            let earlier = File::open(&lock_path).map_err(|_| failed(&"it is not a drill's directory"))?;
            earlier.try_lock().map_err(|_| failed(&"another drill is running there"))?;
            fs::remove_dir_all(&dir).map_err(|error| failed(&error))?;
        }
        let lock =
            fs::create_dir_all(&dir).and_then(|()| File::create_new(lock_path)).map_err(|error| failed(&error))?;
        lock.try_lock().map_err(|error| failed(&error))?;
        Ok(Self { secret: random_hex()?, dir, servers: Vec::new(), _lock: lock })
    }

    fn command(&self) -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap_or_else(|_| "skylark".into()));
        let credentials = json!({ "accessKey": USER, "secretKey": self.secret });
        command.env_clear().env("SKYLARK_AUTHENTICATION_ENABLED", "true");
        command.env("SKYLARK_INNER_CLIENT_AUTHENTICATION_CREDENTIALS", credentials.to_string());
        command
    }

    /// Starts a server that ends with this process, and returns its address.
    fn start(&mut self, command: &mut Command, kind: &str) -> Result<String, CommandError> {
        let log = File::options().create(true).append(true).open(self.dir.join("log"))?;
        command.args(["--listen", "127.0.0.1:0", "--json", "--attached"]).env("SKYLARK_LOG", "error");
        let mut server = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn()?;
        let ready = server.stdout.take().and_then(|output| BufReader::new(output).lines().next()?.ok());
        self.servers.push(server);
        let ready: Value = ready.and_then(|line| serde_json::from_str(&line).ok()).unwrap_or_default();
        ready[kind].as_str().map(Into::into).ok_or_else(|| self.failure(&format!("a {kind} did not start")))
    }

    async fn wait_for_masters(&self, namesrv: &str, count: usize) -> Result<(), CommandError> {
        let credentials = Some(Credentials::new(USER, &*self.secret));
        let prober = Invocation::new(Tcp::with_limit(None, DEFAULT_TIMEOUT), vec![namesrv.into()], credentials);
        let mut patience = Patience::new(START_TIMEOUT);
        while survey::collect(&prober, &[]).await.sets.iter().filter(|set| set.master().is_some()).count() < count {
            if !patience.wait("the copy is starting").await {
                return Err(self.failure("a broker did not become a master"));
            }
        }
        Ok(())
    }

    fn failure(&self, cause: &str) -> CommandError {
        let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        CommandError::Failed(format!("the drill failed: {cause}\n{}", log.trim_end()))
    }
}

impl Drop for Drill {
    fn drop(&mut self) {
        for server in &mut self.servers {
            drop(server.kill().and_then(|()| server.wait()));
        }
        // The next drill deletes what remains.
        drop(fs::remove_dir_all(&self.dir));
    }
}
