//! Runs the commands in `docs/start/getting-started.md` and compares their stdout with the output that the page shows.
//!
//! In a `console` block, `$ ` starts a command, `^C` interrupts the server, and the other lines are the output of the
//! preceding command, in which `...` matches any text. The server listens on free ports, which the clients find through
//! `NAMESRV_ADDR`. These addresses are replaced with the default ones before the comparison.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use skylark_tests::{TempDir, binary, wait_for};

const PAGE: &str = include_str!("../../docs/start/getting-started.md");
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub enum Step {
    Run { command: &'static str, expected: String },
    Interrupt,
}

pub fn parse_steps(page: &'static str) -> Vec<Step> {
    let mut steps = Vec::new();
    let blocks = page.split("```console\n").skip(1).map(|rest| rest.split_once("```").expect("a closing fence").0);
    for line in blocks.flat_map(str::lines) {
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step::Run { command, expected: String::new() });
        } else if line == "^C" {
            steps.push(Step::Interrupt);
        } else if let Some(Step::Run { expected, .. }) = steps.last_mut() {
            expected.extend([line, "\n"]);
        } else {
            panic!("output without a command: {line}");
        }
    }
    steps
}

/// Returns whether `output` matches `pattern`. `...` matches any text within a line or, as the last line, all remaining
/// lines.
fn output_matches(pattern: &str, output: &str) -> bool {
    let mut patterns: Vec<_> = pattern.lines().collect();
    let mut lines: Vec<_> = output.lines().collect();
    if patterns.pop_if(|last| *last == "...").is_some() {
        lines.truncate(patterns.len());
    }
    patterns.len() == lines.len() && patterns.iter().zip(lines).all(|(pattern, line)| line_matches(pattern, line))
}

fn line_matches(pattern: &str, line: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once("...") else { return pattern == line };
    let Some(rest) = line.strip_prefix(prefix) else { return false };
    (1..=rest.len()).filter_map(|start| rest.get(start..)).any(|rest| line_matches(pattern, rest))
}

/// A command from the page, with its output redirected to files. Killed on drop.
struct Process {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    /// Runs `command` in a shell whose `PATH` contains only `dir`. `name` identifies the output files.
    fn spawn(dir: &TempDir, name: &str, command: &str, namesrv: Option<&str>) -> Self {
        let stdout = dir.join(&format!("{name}.stdout"));
        let stderr = dir.join(&format!("{name}.stderr"));
        let child = Command::new("/bin/sh")
            .args(["-c", &format!("exec {command}")])
            .current_dir(dir.path())
            .env_clear()
            .env("PATH", dir.path())
            .envs(namesrv.map(|address| ("NAMESRV_ADDR", address)))
            .stdin(Stdio::null())
            .stdout(File::create(&stdout).expect("create the stdout file"))
            .stderr(File::create(&stderr).expect("create the stderr file"))
            .spawn()
            .expect("start the shell");
        Self { child, stdout, stderr }
    }

    fn stdout(&self) -> String {
        fs::read_to_string(&self.stdout).expect("read the stdout file")
    }

    fn stderr(&self) -> String {
        fs::read_to_string(&self.stderr).expect("read the stderr file")
    }

    /// Waits for the process to exit, and returns whether it succeeded.
    fn wait(&mut self, description: &str) -> bool {
        wait_for(description, TIMEOUT, || self.child.try_wait().expect("poll the process")).success()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The `skylark up` process in the tutorial's first terminal.
struct Server {
    process: Process,
    namesrv: String,
}

impl Server {
    fn start(dir: &TempDir, command: &str, expected: &str) -> Self {
        let on_free_ports = format!("{command} --namesrv 127.0.0.1:0 --broker 127.0.0.1:0 --grpc-port 0");
        let mut process = Process::spawn(dir, "server", &on_free_ports, None);
        let output = wait_for("the server's startup message", TIMEOUT, || {
            assert_eq!(process.child.try_wait().expect("poll the server"), None, "{}", process.stderr());
            // The startup message is complete once its last line, a `skylark consume` example, is printed.
            Some(process.stdout()).filter(|output| output.contains("skylark consume") && output.ends_with('\n'))
        });
        let address = |label| output.split_whitespace().skip_while(|word| *word != label).nth(1).expect(label);
        let namesrv = address("NameServer");
        let broker = address("Broker");
        let with_default_ports = output
            .replace(&format!(" --namesrv {namesrv}"), "")
            .replace(namesrv, "127.0.0.1:9876")
            .replace(broker, "127.0.0.1:10911")
            .replace(address("gRPC"), "127.0.0.1:8081");
        assert!(output_matches(expected, &with_default_ports), "`{command}` printed:\n{with_default_ports}");
        Self { process, namesrv: namesrv.to_owned() }
    }

    fn interrupt(mut self) {
        let signaled = Command::new("kill").args(["-INT", &self.process.child.id().to_string()]).status();
        assert!(signaled.is_ok_and(|status| status.success()), "cannot signal the server");
        assert!(self.process.wait("the server to exit after Ctrl-C"), "{}", self.process.stderr());
    }
}

/// Runs a client command, which must succeed and print `expected`. `dir` must contain the binary.
pub fn run_command(dir: &TempDir, command: &str, namesrv: Option<&str>, expected: &str) {
    // The broker registers a new consumer group with the NameServer in the background. This test runs commands
    // faster than a user can type, so a command that shows the group may run too early and fail. These commands
    // are read-only, so it is safe to retry them.
    let can_retry = command.starts_with("skylark group describe ") || command == "skylark group list";
    let deadline = Instant::now() + TIMEOUT / 2;
    wait_for(command, TIMEOUT, || {
        let mut client = Process::spawn(dir, "client", command, namesrv);
        let passed = client.wait(command) && output_matches(expected, &client.stdout());
        assert!(
            passed || (can_retry && Instant::now() < deadline),
            "`{command}` printed:\n{}\nand on stderr:\n{}\nbut the page shows:\n{expected}",
            client.stdout(),
            client.stderr()
        );
        passed.then_some(())
    });
}

#[test]
fn tutorial_commands_print_what_the_page_shows() {
    let dir = TempDir::new();
    let binary = binary().canonicalize().expect("resolve the binary's path");
    std::os::unix::fs::symlink(binary, dir.join("skylark")).expect("link the binary");
    let steps = parse_steps(PAGE);
    let commands = steps.iter().filter(|step| matches!(step, Step::Run { .. })).count();
    assert_eq!(commands, PAGE.matches("\n$ ").count(), "a command is outside a `console` block");
    let mut server = None;
    for step in steps {
        match step {
            Step::Run { command, expected } if command.starts_with("skylark up") => {
                assert!(server.is_none(), "the page starts a second server");
                server = Some(Server::start(&dir, command, &expected));
            }
            Step::Run { command, expected } => {
                run_command(&dir, command, Some(&server.as_ref().expect("a running server").namesrv), &expected);
            }
            Step::Interrupt => server.take().expect("a running server").interrupt(),
        }
    }
    server.expect("a running server at the end of the tutorial").interrupt();
}

#[test]
fn ellipsis_matches_only_the_omitted_text() {
    for (pattern, output, expected) in [
        ("OK ... q@0\n", "OK 7F00 q@0\n", true),
        ("OK ... q@0\n", "OK 7F00 q@1\n", false),
        ("OK ...\n", "OK 1\nOK 2\n", false),
        ("a\nb\n", "a\n", false),
        ("a\n...\n", "a\nb\nc\n", true),
        ("a\n...\n", "b\nc\n", false),
    ] {
        assert_eq!(output_matches(pattern, output), expected, "{pattern:?} and {output:?}");
    }
}
