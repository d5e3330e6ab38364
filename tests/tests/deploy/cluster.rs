//! Starts, probes and stops the containers of a deployment. Container N runs on host N of a [`Network`].

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use skylark_tests::{Network, TempDir, binary, wait_for};

use super::manifests::{Container, Probe, Recipe, Role, USER_ID, read};
use super::{TIMEOUT, steps};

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
const NAMESRV_PORT: u16 = 9876;
/// Interval between probes, each of which starts a process.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Cluster {
    pub network: Network,
    recipe: Recipe,
    /// The `skylark` binary of the image.
    program: PathBuf,
    containers: Vec<Container>,
    processes: Vec<Option<Child>>,
    dir: TempDir,
}

impl Cluster {
    /// Follows the manual to prepare the containers of `recipe`. Returns `None` if the test is skipped.
    pub fn new(recipe: Recipe) -> Option<Self> {
        Self::prepare(recipe, binary(), steps::copy_working_tree)
    }

    /// Like [`Self::new`], but with the files and the manual of the commit `release`, and its binary `program`.
    pub fn of_release(recipe: Recipe, release: &str, program: PathBuf) -> Option<Self> {
        Self::prepare(recipe, program, |dir| steps::copy_release(dir, release))
    }

    fn prepare(recipe: Recipe, program: PathBuf, copy_files: impl FnOnce(&Path)) -> Option<Self> {
        let network = Network::new(MAX_CONTAINERS)?;
        let dir = TempDir::new();
        copy_files(dir.path());
        steps::set_up(dir.path(), recipe.engine, &program);
        let containers = (recipe.describe)(&dir);
        fs::create_dir(dir.join("root")).expect("create the mount point");
        let processes = (0..MAX_CONTAINERS).map(|_| None).collect();
        Some(Self { network, recipe, program, containers, processes, dir })
    }

    /// Stops all containers, and follows the changelog to prepare those of the working tree. The volumes stay.
    pub fn upgrade(&mut self) {
        for at in 0..self.containers.len() {
            if self.processes[at].is_some() {
                self.stop(at);
            }
        }
        self.program = binary();
        steps::copy_working_tree(self.dir.path());
        steps::upgrade(self.dir.path(), self.recipe.engine, &self.program);
        self.containers = (self.recipe.describe)(&self.dir);
    }

    /// Replaces the data volume of a stopped container with an empty one.
    pub fn replace_volume(&mut self, at: usize) {
        let volume = self.containers[at].mounts.iter().find(|mount| mount.target == "/data").expect("a data volume");
        fs::remove_dir_all(&volume.source).expect("delete the volume");
        self.containers = (self.recipe.describe)(&self.dir);
    }

    pub fn with_role(&self, role: Role) -> Vec<usize> {
        (0..self.containers.len()).filter(|&at| self.containers[at].role == role).collect()
    }

    /// Returns the host name and port that clients use.
    pub fn address(&self, at: usize) -> String {
        format!("{}:{}", self.containers[at].names[0], self.containers[at].port)
    }

    /// Returns the address of the NameServer in a container.
    pub fn namesrv_address(&self, at: usize) -> String {
        format!("{}:{NAMESRV_PORT}", self.containers[at].names[0])
    }

    /// Returns the NameServer addresses of the containers with `role`, as a client's setting.
    pub fn namesrvs(&self, role: Role) -> String {
        self.with_role(role).into_iter().map(|at| self.namesrv_address(at)).collect::<Vec<_>>().join(";")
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

    /// Runs a command line in a container. Returns its standard output, or all its output if it fails.
    pub fn exec(&self, at: usize, line: &str) -> Result<String, String> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let output = self.command(at, &words).output().expect("run a command in the container");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stdout) + &text(&output.stderr))
        }
    }

    /// Runs a command line in the first broker's container, and returns its standard output. The command must succeed.
    pub fn run(&self, line: &str) -> String {
        self.exec(self.with_role(Role::Broker)[0], line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Waits until `skylark status` succeeds in the first broker's container.
    pub fn wait_until_healthy(&self) {
        poll("a healthy status", || {
            let result = self.exec(self.with_role(Role::Broker)[0], "skylark status");
            result.inspect_err(|error| eprintln!("{error}")).ok()
        });
    }

    pub fn wait_for_log(&self, at: usize, text: &str) {
        poll(&format!("{} to log {text:?}", self.address(at)), || {
            read(&self.log_path(at)).contains(text).then_some(())
        });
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

    /// Waits until a container's NameServer lists every broker under its host name, with the leader as the master.
    pub fn wait_for_registrations(&self, namesrv: usize) {
        let brokers = self.with_role(Role::Broker);
        let namesrv = self.namesrv_address(namesrv);
        poll(&format!("the brokers to register with {namesrv}"), || {
            let list = self.exec(brokers[0], &format!("skylark admin clusterList -n {namesrv}")).ok()?;
            let list = list.split_whitespace().collect::<Vec<_>>().join(" ");
            let has_master = list.contains(&format!(" 0 {}", self.address(self.leader())));
            (has_master && brokers.iter().all(|&broker| list.contains(&self.address(broker)))).then_some(())
        });
    }

    pub fn leader(&self) -> usize {
        let environment = &self.containers[self.with_role(Role::Broker)[0]].environment;
        let user = format!("admin:{}", environment["ROCKETMQ_SECRET_KEY"]);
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
        command.args(["--mount", "sh", "-c", RUN_IN_CONTAINER, "sh"]).arg(self.dir.join("root")).arg(&self.program);
        command.arg(USER_ID.to_string()).stdin(Stdio::null());
        for mount in &container.mounts {
            command.arg(&mount.source).arg(&mount.target).arg(if mount.is_read_only { "ro" } else { "rw" });
        }
        command.arg("--").args(container.environment.iter().map(|(name, value)| format!("{name}={value}"))).args(words);
        command
    }

    fn log_path(&self, at: usize) -> PathBuf {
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
