//! Runs the operator's commands, lets them go wrong, and compares them with their dry runs (rule 4).

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::facts::Fact;
use super::{Trial, eventually};
use crate::cli_status::Outcome;
use crate::raft::TIMEOUT;

/// The longest time for which a server stays down or frozen while a command waits for it.
const OUTAGE: Duration = Duration::from_secs(6);
/// The fields in which a real run reports its progress, or counts messages that the clients keep sending.
const UNPREDICTED: [&str; 9] =
    ["dryRun", "committed", "deletedOn", "resent", "retryTopics", "dismissed", "remaining", "state", "history"];

/// A fault or mistake that accompanies a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    None,
    Repeated,
    Killed(Duration),
    /// A node is stopped before the command starts.
    Stopped(usize),
    /// A node is killed while the command runs.
    Crashed(usize, Duration),
    Frozen(usize),
    PreviousRelease(usize),
    WorkerStopped,
}

/// Returns whether the process exits within `limit`.
fn exits_within(process: &mut Child, limit: Duration) -> bool {
    let start = Instant::now();
    skylark_tests::wait_for("a command", 2 * TIMEOUT, || {
        let has_exited = process.try_wait().expect("poll the command").is_some();
        (has_exited || start.elapsed() >= limit).then_some(has_exited)
    })
}

impl Trial {
    /// Starts a line in the operator's shell.
    pub(super) fn spawn(&self, line: &str) -> Child {
        let dir = &self.servers.dir;
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| File::create(dir.join(name)).expect("create a file"));
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {line}")]).current_dir(dir.path());
        shell
            .env("PATH", format!("{}:/usr/bin:/bin", dir.path().display()))
            .env("NAMESRV_ADDR", self.servers.namesrvs());
        self.servers.use_clock(&mut shell);
        if self.features.users {
            shell.envs([("ROCKETMQ_ACCESS_KEY", "admin"), ("ROCKETMQ_SECRET_KEY", "admin-secret")]);
        }
        shell.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn().expect("start a shell")
    }

    /// Returns the result of a command, with the code -1 if it had to be killed after `limit`.
    fn finish(&self, mut process: Child, limit: Duration) -> Outcome {
        let has_exited = exits_within(&mut process, limit);
        drop(process.kill());
        let code = process.wait().expect("wait for the command").code().unwrap_or(-1);
        let [stdout, stderr] =
            ["stdout", "stderr"].map(|name| fs::read_to_string(self.servers.dir.join(name)).expect("read a file"));
        assert!(has_exited || limit < TIMEOUT, "the command does not end:\n{stderr}");
        assert!(!stderr.contains("panicked"), "{stderr}");
        Outcome { code, stdout, stderr }
    }

    /// Runs a command that the transcript omits.
    pub(super) fn query(&self, line: &str) -> Outcome {
        self.finish(self.spawn(&format!("skylark {line}")), TIMEOUT)
    }

    pub(super) fn shell(&self, line: &str) {
        self.servers.log(line);
        let outcome = self.finish(self.spawn(line), TIMEOUT);
        assert_eq!(outcome.code, 0, "{line}: {outcome:?}");
    }

    /// Runs a command that must succeed.
    pub(super) fn run(&self, line: &str) {
        self.shell(&format!("skylark {line}"));
    }

    /// Runs a command until it succeeds.
    pub(super) fn insist(&self, line: &str) {
        self.servers.log(&format!("skylark {line}"));
        let mut first = None;
        eventually(|| match self.query(line) {
            Outcome { code: 0, .. } => Ok(()),
            outcome => {
                let first = first.get_or_insert_with(|| outcome.stderr.clone());
                Err(format!("`{line}` keeps failing: {outcome:?}\nIts first error: {first}"))
            }
        });
    }

    pub(super) fn draw_delay(&mut self) -> Duration {
        let limit = self.random.pick(&[30, 100, 1000, 5000]);
        Duration::from_millis(self.random.below(limit) as u64)
    }

    pub(super) fn draw_mishap(&mut self) -> Mishap {
        let node = self.random.pick(&self.servers.running());
        let delay = self.draw_delay();
        match self.random.below(12) {
            0 => Mishap::Repeated,
            1 => Mishap::Killed(delay),
            2 | 3 => Mishap::Stopped(node),
            4 => Mishap::Crashed(node, delay),
            5 => Mishap::Frozen(node),
            6 => Mishap::PreviousRelease(node),
            7 => Mishap::WorkerStopped,
            _ => Mishap::None,
        }
    }

    /// Runs a command with a random mishap, and records its `effects`. Returns whether it succeeded.
    pub(super) fn change(&mut self, line: &str, effects: &[(Fact, &str)]) -> bool {
        let mishap = self.draw_mishap();
        let is_done = self.attempt(line, mishap);
        self.model.record(effects, is_done);
        is_done
    }

    /// Like [`Self::change`], but repeats the command once the servers are back, until it succeeds.
    pub(super) fn complete(&mut self, line: &str, effects: &[(Fact, &str)]) {
        if !self.change(line, effects) {
            self.wait_for_servers();
            self.insist(line);
            self.model.record(effects, true);
        }
    }

    /// Runs a command during a mishap, and returns whether it succeeded. Like Apache's `mqadmin -c`, a line with
    /// `MASTER` sends its request to one master after another.
    pub(super) fn attempt(&mut self, line: &str, mut mishap: Mishap) -> bool {
        let mut lines = if line.contains("MASTER") {
            self.masters().values().map(|address| line.replace("MASTER", address)).collect()
        } else {
            vec![line.to_owned()]
        };
        let is_undisturbed = matches!(mishap, Mishap::None | Mishap::Repeated);
        let mut is_done = true;
        if lines.len() > 1 && self.random.one_in(2) {
            self.servers.log(&format!("# forgotten: {}", lines.remove(self.random.below(lines.len()))));
            is_done = false;
        }
        self.begin(mishap);
        for line in lines {
            let prediction = (is_undisturbed && line.ends_with("--yes --json")).then(|| self.dry_run(&line));
            self.servers.log(&format!("skylark {line}"));
            let mut process = self.spawn(&format!("skylark {line}"));
            if let Mishap::Crashed(node, delay) = mishap {
                exits_within(&mut process, delay);
                self.servers.kill(node);
            }
            let limit = if let Mishap::Killed(delay) = mishap { delay } else { TIMEOUT };
            let outage = if mishap == Mishap::WorkerStopped { 3 * OUTAGE } else { OUTAGE };
            if !is_undisturbed && limit == TIMEOUT && !exits_within(&mut process, outage) {
                self.end(std::mem::replace(&mut mishap, Mishap::None));
            }
            let outcome = self.finish(process, limit);
            assert!(outcome.code == 0 || !is_undisturbed, "`{line}` failed in a healthy cluster: {outcome:?}");
            if outcome.code != 0 {
                self.servers.log(&format!(
                    "# exit code {}: {}",
                    outcome.code,
                    outcome.stderr.lines().last().unwrap_or_default()
                ));
                is_done = false;
            }
            is_done &= !outcome.stderr.contains("repeat the command when");
            prediction.inspect(|prediction| compare(prediction, &outcome.json()));
            if mishap == Mishap::Repeated {
                self.servers.log(&format!("# repeated, with exit code {}", self.query(&line).code));
            }
        }
        self.end(mishap);
        is_done
    }

    fn begin(&mut self, mishap: Mishap) {
        self.load.ledger().is_unplanned |=
            matches!(mishap, Mishap::Killed(_) | Mishap::Crashed(..) | Mishap::Frozen(_));
        match mishap {
            Mishap::Stopped(node) => self.servers.stop(node),
            Mishap::Frozen(node) => self.servers.set_frozen(node, true),
            Mishap::PreviousRelease(node) => {
                // That release discards the jobs that a member's filter rejects.
                self.load.set_member_running(false);
                self.load.ledger().lose_fences();
                self.servers.stop(node);
                self.servers.start_with(node, &self.servers.previous_release.clone());
                self.wait_for_servers();
            }
            Mishap::WorkerStopped => {
                self.servers.log("# stop the npm worker");
                self.load.set_worker_running(false);
                // Let the retries of its last jobs become due.
                let start = self.load.ledger().sent_count();
                eventually(|| {
                    if self.load.ledger().sent_count() > start + 60 {
                        Ok(())
                    } else {
                        Err("all senders are stalled".into())
                    }
                });
            }
            Mishap::None | Mishap::Repeated | Mishap::Killed(_) | Mishap::Crashed(..) => {}
        }
    }

    fn end(&mut self, mishap: Mishap) {
        match mishap {
            Mishap::Stopped(node) | Mishap::Crashed(node, _) => self.servers.start(node),
            Mishap::Frozen(node) => self.servers.set_frozen(node, false),
            Mishap::PreviousRelease(node) => {
                self.servers.stop(node);
                self.servers.start(node);
                self.load.set_member_running(true);
            }
            Mishap::WorkerStopped => self.load.set_worker_running(true),
            Mishap::None | Mishap::Repeated | Mishap::Killed(_) => {}
        }
    }

    /// Runs a dry run twice, which shows that the first has changed nothing.
    fn dry_run(&self, line: &str) -> Value {
        let [first, second] = [(); 2].map(|()| self.query(&format!("{line} --dry-run")));
        assert_eq!(first.code, 0, "rule 4: the dry run of `{line}` failed: {first:?}");
        compare(&first.json(), &second.json());
        first.json()
    }
}

fn compare(prediction: &Value, result: &Value) {
    for (name, predicted) in prediction.as_object().expect("an object") {
        // The clients keep sending, so the size of a history changes.
        let places = |list: &Value| -> Vec<_> {
            list.as_array().into_iter().flatten().map(|it| (it["topic"].clone(), it["broker"].clone())).collect()
        };
        let matches = |value| value == predicted || name == "movedHistory" && places(value) == places(predicted);
        let is_equal = UNPREDICTED.contains(&&**name) || result.get(name).is_none_or(matches);
        assert!(is_equal, "rule 4: the dry run mispredicted `{name}`:\n{prediction}\n{result}");
    }
}
