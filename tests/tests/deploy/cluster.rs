//! Starts, probes and stops the containers of a deployment. Container N runs on host N of a [`Network`].

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use skylark_tests::{Network, TempDir, binary, wait_for};

use super::TIMEOUT;
use super::manifests::{Container, Probe, Role, USER_ID, read};

/// Builds a read-only root directory at `$1` from the host's programs and the binary `$2`, and runs a command in it as
/// user `$3`. Triples of source, target and `ro` or `rw` follow, then `--` and the arguments of `env`. The mounts exist
/// only in this process's mount namespace.
const RUN_IN_CONTAINER: &str = r#"
set -eu
root=$1 binary=$2 user=$3
shift 3
bind() {
  if [ -d "$1" ]; then mkdir -p "$root$2"; else mkdir -p "$(dirname "$root$2")" && touch "$root$2"; fi
  mount --bind -o "$3" "$1" "$root$2"
}
umask 022
mount -t tmpfs -o mode=755 root "$root"
bind /usr /usr ro
ln -s usr/bin usr/lib usr/lib64 "$root"
bind "$binary" /opt/bin/skylark ro
bind /etc/hosts /etc/hosts ro
echo 'hosts: files' >"$root/etc/nsswitch.conf"
bind /dev/null /dev/null rw
bind /proc /proc rw
while [ "$1" != -- ]; do bind "$1" "$2" "$3" && shift 3; done
shift
mount -o remount,ro "$root"
exec chroot --userspec="$user:$user" "$root" env -i PATH=/opt/bin:/usr/bin "$@"
"#;

const MAX_CONTAINERS: usize = 7;
/// Interval between probes, each of which starts a process.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Cluster {
    pub network: Network,
    containers: Vec<Container>,
    processes: Vec<Option<Child>>,
    dir: TempDir,
}

impl Cluster {
    /// Prepares the containers that `describe` returns. Returns `None` if the test is skipped.
    pub fn new(describe: fn(&TempDir) -> Vec<Container>) -> Option<Self> {
        let network = Network::new(MAX_CONTAINERS)?;
        let dir = TempDir::new();
        let containers = describe(&dir);
        fs::create_dir(dir.join("root")).expect("create the mount point");
        Some(Self { network, processes: containers.iter().map(|_| None).collect(), containers, dir })
    }

    pub fn with_role(&self, role: Role) -> Vec<usize> {
        (0..self.containers.len()).filter(|&at| self.containers[at].role == role).collect()
    }

    /// Returns the host name and port that clients use.
    pub fn address(&self, at: usize) -> String {
        format!("{}:{}", self.containers[at].names[0], self.containers[at].port)
    }

    pub fn ca_path(&self) -> String {
        self.dir.join("deploy/secrets/ca.pem").display().to_string()
    }

    pub fn prometheus_password(&self) -> String {
        let password = std::fs::read_to_string(self.dir.join("deploy/secrets/prometheus.password"));
        password.expect("read the password").trim().into()
    }

    /// Starts a container at a new IP address, and publishes its names.
    pub fn start(&mut self, at: usize) {
        self.network.change_address(at);
        let log = File::options().create(true).append(true).open(self.log_path(at)).expect("open the log");
        let mut command = self.command(at, &self.containers[at].command);
        command.stdout(log.try_clone().expect("duplicate the log")).stderr(log);
        self.processes[at] = Some(command.spawn().expect("start the container"));
        self.network.set_aliases(at, &self.containers[at].names);
    }

    /// Stops a container with SIGTERM, and checks that it shuts down cleanly.
    pub fn stop(&mut self, at: usize) {
        let process = self.processes[at].as_mut().expect("the container is running");
        kill(Pid::from_raw(process.id() as i32), Signal::SIGTERM).expect("signal the container");
        let status = wait_for("the container to exit", TIMEOUT, || process.try_wait().expect("poll the container"));
        assert!(status.success(), "{} did not shut down cleanly: {status}", self.address(at));
        self.processes[at] = None;
        self.network.set_aliases(at, &[]);
    }

    pub fn kill(&mut self, at: usize) {
        let mut process = self.processes[at].take().expect("the container is running");
        process.kill().and_then(|()| process.wait()).expect("kill the container");
        self.network.set_aliases(at, &[]);
    }

    /// Runs a command line in a container. Returns its standard output, or its standard error if it fails.
    pub fn exec(&self, at: usize, line: &str) -> Result<String, String> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let output = self.command(at, &words).output().expect("run a command in the container");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    pub fn wait_until_live(&mut self, at: usize) {
        poll(&format!("{} to be live", self.address(at)), || {
            let status = self.processes[at].as_mut().expect("a container").try_wait().expect("poll the container");
            assert_eq!(status, None, "{} exited", self.address(at));
            self.containers[at].liveness.iter().all(|probe| self.passes(at, probe)).then_some(())
        });
    }

    pub fn wait_until_ready(&mut self, at: usize) {
        self.wait_until_live(at);
        poll(&format!("{} to be ready", self.address(at)), || self.is_ready(at).then_some(()));
    }

    pub fn is_ready(&self, at: usize) -> bool {
        self.passes(at, &self.containers[at].readiness)
    }

    /// Waits until a NameServer lists every broker under its host name, with the leader as the master.
    pub fn wait_for_registrations(&self, namesrv: usize) {
        let brokers = self.with_role(Role::Broker);
        poll(&format!("the brokers to register with {}", self.address(namesrv)), || {
            let list =
                self.exec(brokers[0], &format!("skylark admin clusterList -n {}", self.address(namesrv))).ok()?;
            let list = list.split_whitespace().collect::<Vec<_>>().join(" ");
            let has_master = list.contains(&format!(" 0 {}", self.address(self.leader())));
            (has_master && brokers.iter().all(|&broker| list.contains(&self.address(broker)))).then_some(())
        });
    }

    pub fn leader(&self) -> usize {
        let variables = std::fs::read_to_string(self.dir.join("deploy/secrets/admin.env")).expect("read admin.env");
        let password = variables.lines().find_map(|line| line.strip_prefix("ROCKETMQ_SECRET_KEY="));
        let user = format!("admin:{}", password.expect("a password"));
        let is_leader = |&at: &usize| {
            let url = format!("https://{}/metrics", self.address(at));
            let metrics = curl(&["--cacert", &self.ca_path(), "--user", &user, &url]);
            metrics.unwrap_or_default().lines().any(|line| line.starts_with("skylark_master{") && line.ends_with(" 1"))
        };
        poll(
            "one leader",
            || match self.with_role(Role::Broker).into_iter().filter(is_leader).collect::<Vec<_>>()[..] {
                [leader] => Some(leader),
                _ => None,
            },
        )
    }

    fn passes(&self, at: usize, probe: &Probe) -> bool {
        match probe {
            Probe::Exec(words) => self.command(at, words).output().expect("run the probe").status.success(),
            Probe::HttpGet { scheme, port, path } => {
                curl(&["--insecure", &format!("{scheme}://{}:{port}{path}", self.network.address(at))]).is_some()
            }
        }
    }

    fn command(&self, at: usize, words: &[String]) -> Command {
        let container = &self.containers[at];
        let mut command = self.network.command(at, "unshare".as_ref());
        command.args(["--mount", "sh", "-c", RUN_IN_CONTAINER, "sh"]).arg(self.dir.join("root")).arg(binary());
        command.arg(USER_ID.to_string()).stdin(Stdio::null());
        for mount in &container.mounts {
            command.arg(&mount.source).arg(&mount.target).arg(if mount.is_read_only { "ro" } else { "rw" });
        }
        command.arg("--").args(container.environment.iter().map(|(name, value)| format!("{name}={value}"))).args(words);
        command
    }

    fn log_path(&self, at: usize) -> std::path::PathBuf {
        self.dir.join(&format!("{}.log", self.containers[at].names[0]))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            drop(process.kill().and_then(|()| process.wait()));
        }
        for path in (0..self.containers.len()).map(|at| self.log_path(at)).filter(|path| path.exists()) {
            let log = read(&path);
            if std::thread::panicking() {
                let tail: Vec<_> = log.lines().skip(log.lines().count().saturating_sub(10)).collect();
                eprintln!("end of {}:\n{}", path.display(), tail.join("\n"));
            } else {
                assert!(!log.contains("panicked"), "{log}");
            }
        }
    }
}

/// Sends a GET request and returns the body, or `None` if the request fails or has an error status.
pub fn curl(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("curl");
    command.args(["--silent", "--fail", "--noproxy", "*", "--max-time", "10"]).args(arguments);
    let output = command.output().expect("run curl");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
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
