//! Builds programs outside the workspace that depend on `skylark-client` by git URL, and runs them against a server.
//!
//! The build directory is `skylark/outside-crate` in the user's cache directory, and is safe to delete. While the
//! client's sources stay the same, so does their commit, and Cargo compiles nothing. The programs use the workspace's
//! dependency versions, which Cargo has already downloaded.

use super::{Fixture, timed};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tokio::io::{AsyncBufReadExt, BufReader};

/// The files of this repository that the client's build reads. The root manifest includes its `[patch]`.
const SOURCES: [&str; 6] = ["Cargo.toml", "client", "core/Cargo.toml", "core/client", "core/src", "core/raft-proto"];
const PROGRAMS: [&str; 2] = ["tests/rust/round_trip.rs", "client/examples/graceful_worker.rs"];

#[tokio::test]
async fn release_tier_programs_that_depend_on_the_client_by_git_url_send_consume_and_survive_sigterm() {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache"))).expect("a cache directory");
    let dir = cache.join("skylark/outside-crate");
    fs::create_dir_all(&dir).expect("create the build directory");
    let lock = File::create(dir.join("lock")).expect("create the lock file");
    lock.lock().expect("wait for other test runs");
    let programs = build(&dir);

    let fixture = Fixture::start(4).await;
    let program = |name: &str| {
        let mut command = tokio::process::Command::new(programs.join(name));
        command.env("NAMESRV_ADDR", &fixture.server.namesrv).stdout(Stdio::piped()).kill_on_drop(true);
        command.spawn().expect("start the binary")
    };
    let output = timed(program("round_trip").wait_with_output()).await.expect("wait for the binary");
    assert_eq!((output.status.code(), &*output.stdout), (Some(0), &b"hello\n"[..]));

    // Each worker gets SIGTERM while its first jobs are running.
    let jobs = 8 * if skylark_tests::soak() { 50 } else { 4 };
    fixture.send_jobs(jobs).await;
    while fixture.stored("results").await < jobs as u64 {
        let mut worker = program("graceful_worker");
        let mut lines = BufReader::new(worker.stdout.take().expect("stdout is piped")).lines();
        assert!(timed(lines.next_line()).await.expect("read").is_some_and(|line| line.starts_with("started ")));
        kill(Pid::from_raw(worker.id().expect("the worker is running") as i32), Signal::SIGTERM).expect("signal");
        assert!(timed(worker.wait()).await.expect("wait for the worker").success());
        assert_eq!(fixture.committed("workers").await, fixture.stored("results").await);
    }
    assert_eq!(fixture.results().await, (0..jobs).collect::<Vec<_>>());
}

/// Builds the programs in `dir`, and returns the directory of their binaries.
fn build(dir: &Path) -> PathBuf {
    let repository = dir.join("repository");
    let package = dir.join("package");
    let commit = commit_sources(&repository);
    fs::create_dir_all(package.join("src/bin")).expect("create the package");
    for program in PROGRAMS.map(|path| Path::new("..").join(path)) {
        let source = fs::read(&program).expect("read a program");
        let copy = program.file_name().expect("a file name");
        let copy = package.join("src/bin").join(copy);
        if !fs::read(&copy).is_ok_and(|previous| previous == source) {
            fs::write(copy, source).expect("copy a program");
        }
    }
    let cargo = |args: &[&str]| {
        let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        let path = format!("{}:{}", dir.join("bin").display(), std::env::var("PATH").expect("PATH is set"));
        command.env("PATH", path).env_remove("PROTOC").env("CARGO_TARGET_DIR", dir.join("target"));
        run(command.args(args).current_dir(&package))
    };
    // A `protoc` that fails hides any real one.
    fs::create_dir_all(dir.join("bin")).expect("create a directory");
    drop(fs::remove_file(dir.join("bin/protoc")));
    std::os::unix::fs::symlink("/usr/bin/false", dir.join("bin/protoc")).expect("hide protoc");

    // In offline mode, Cargo refuses to fetch even a local git repository. So resolve the versions offline with a path
    // dependency, and point the lock file at the commit. With a complete lock file, the build needs no registry.
    write_manifest(&package, "path = \"../repository/client\"");
    fs::copy("../Cargo.lock", package.join("Cargo.lock")).expect("copy the lock file");
    cargo(&["update", "--offline", "--workspace"]);
    let mut lock = fs::read_to_string(package.join("Cargo.lock")).expect("read the lock file");
    for name in ["raft", "raft-proto", "clap", "rcgen", "tungstenite", "skylark", "skylark-admin"] {
        assert!(!lock.contains(&format!("name = \"{name}\"\n")), "the client depends on {name}");
    }
    if !fs::read_to_string(dir.join("commit")).is_ok_and(|previous| previous == commit) {
        // Cargo would keep the build output of every earlier commit.
        cargo(&[
            "clean",
            "--offline",
            "-p",
            "skylark-core",
            "-p",
            "skylark-client-core",
            "-p",
            "skylark-client",
            "-p",
            "outside",
        ]);
        fs::write(dir.join("commit"), &commit).expect("record the commit");
    }
    let url = format!("file://{}", repository.display());
    for name in ["skylark-client", "skylark-client-core", "skylark-core"] {
        let entry = format!("name = \"{name}\"\nversion = \"{}\"\n", env!("CARGO_PKG_VERSION"));
        lock = lock.replace(&entry, &format!("{entry}source = \"git+{url}#{commit}\"\n"));
    }
    fs::write(package.join("Cargo.lock"), lock).expect("write the lock file");
    write_manifest(&package, &format!("git = \"{url}\""));
    cargo(&["build", "--locked"]);
    dir.join("target/debug")
}

/// Commits the client's sources to a new repository, and returns the commit's ID, which depends only on the sources.
fn commit_sources(repository: &Path) -> String {
    drop(fs::remove_dir_all(repository));
    fs::create_dir_all(repository.join("core")).expect("create the repository");
    for source in SOURCES {
        run(Command::new("cp").arg("-R").arg(Path::new("..").join(source)).arg(repository.join(source)));
    }
    let git = |args: &[&str]| {
        let mut command = Command::new("git");
        // A hook or `git rebase --exec` sets variables that would select the project's own repository.
        command.env_clear().env("PATH", std::env::var_os("PATH").expect("PATH is set"));
        command.envs(["GIT_AUTHOR_DATE", "GIT_COMMITTER_DATE"].map(|name| (name, "2020-01-01T00:00:00Z")));
        run(command
            .args(["-c", "user.name=test", "-c", "user.email=test@localhost"])
            .args(args)
            .current_dir(repository))
    };
    git(&["init"]);
    git(&["add", "."]);
    git(&["commit", "--message", "Add the client"]);
    git(&["rev-parse", "HEAD"]).trim().to_owned()
}

fn write_manifest(package: &Path, source: &str) {
    let manifest = format!(
        r#"[package]
name = "outside"
edition = "2024"

[workspace]

[dependencies]
skylark-client = {{ {source} }}
tokio = {{ version = "1", features = ["macros", "rt-multi-thread", "signal"] }}

[profile.dev]
debug = false
incremental = false
"#
    );
    fs::write(package.join("Cargo.toml"), manifest).expect("write the manifest");
}

/// Runs a command that must succeed, and returns its stdout.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(output.status.success(), "{command:?} failed:\n{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
