//! Project paths, and helpers for running commands and reporting progress.
//!
//! [`Project`] sends command output to the terminal or, during `cargo xtask test`, to the test suite's log file.
//!
//! Web build artifacts always go to `target/` in the work tree, because the TypeScript and Vite configurations use that
//! path. Cargo artifacts go to `CARGO_TARGET_DIR` if it is set.

use anyhow::{Context, Result, bail};
use std::collections::hash_map::DefaultHasher;
use std::env;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::hash::Hasher;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

#[derive(Clone)]
pub(crate) struct Project {
    /// Root of the work tree.
    pub(crate) root: PathBuf,
    /// Cargo's target directory.
    pub(crate) target: PathBuf,
    /// The file that receives command output, or `None` for the terminal.
    log: Option<PathBuf>,
    /// The niceness that commands add to their priority.
    niceness: u8,
}

impl Project {
    pub(crate) fn find() -> Result<Self> {
        let xtask =
            env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
        let root = xtask.parent().context("xtask has no parent directory")?.to_path_buf();
        let project = Self::at(&root);
        let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| project.target.clone(), |dir| root.join(dir));
        Ok(Self { target, ..project })
    }

    /// Creates a project for the work tree at `root`, with the default target directory.
    pub(crate) fn at(root: &Path) -> Self {
        Self { root: root.to_path_buf(), target: root.join("target"), log: None, niceness: 0 }
    }

    /// Returns a copy of the project that writes command output to `log`.
    pub(crate) fn logging_to(&self, log: PathBuf) -> Result<Self> {
        make_dir(log.parent().context("log path has no parent directory")?)?;
        File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        Ok(Self { log: Some(log), ..self.clone() })
    }

    /// Returns a copy of the project whose commands run under `nice -n niceness`, except on Windows.
    pub(crate) fn with_niceness(&self, niceness: u8) -> Self {
        Self { niceness, ..self.clone() }
    }

    /// Returns the directory for the logs of test suites.
    pub(crate) fn logs(&self) -> PathBuf {
        self.web_target().join("xtask")
    }

    /// Returns the directory for generated web files: `target/` in the work tree.
    pub(crate) fn web_target(&self) -> PathBuf {
        self.root.join("target")
    }

    /// Returns a command that runs, in the work tree, the cargo that started xtask.
    pub(crate) fn cargo(&self) -> Command {
        self.cargo_at(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
    }

    /// Returns a cargo command without xtask's own `CARGO_PKG_*` and `CARGO_MANIFEST_*` variables. Some build scripts
    /// depend on them and would otherwise rerun on every switch between xtask and plain cargo.
    pub(crate) fn cargo_at(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = self.command(program);
        for (name, _) in env::vars_os() {
            if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command
    }

    /// Returns a command that runs in the work tree, with the programs that `tools` installed on its `PATH`.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        // On Windows, npm is a batch file, and `Command` looks only for `.exe` files.
        let program = if cfg!(windows) && program.as_ref() == "npm" { "npm.cmd".as_ref() } else { program.as_ref() };
        let mut command = Command::new(program);
        if cfg!(unix) && self.niceness > 0 {
            command = Command::new("nice");
            command.arg(format!("-n{}", self.niceness)).arg(program);
        }
        let inherited = env::var_os("PATH").unwrap_or_default();
        let dirs = cache_dir().map(|dir| dir.join("bin")).into_iter().chain(env::split_paths(&inherited));
        // Some shells omit the directories that contain ip, mkfs.ext4 and nginx.
        let path = env::join_paths(dirs.chain(["/usr/sbin".into(), "/sbin".into()]));
        command.current_dir(&self.root).env("PATH", path.unwrap_or_else(|_| inherited.clone()));
        command
    }

    /// Runs a command to completion. On failure, the error includes the command line.
    pub(crate) fn run(&self, command: &mut Command) -> Result<()> {
        let status = self.spawn(command)?.wait()?;
        check_status(command, status)
    }

    /// Like [`Self::run`], but kills the command and fails if it is still running after `timeout`.
    pub(crate) fn run_with_timeout(&self, command: &mut Command, timeout: Duration) -> Result<()> {
        let mut child = self.spawn(command)?;
        let start = Instant::now();
        while start.elapsed() < timeout {
            if let Some(status) = child.try_wait()? {
                return check_status(command, status);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        child.kill()?;
        child.wait()?;
        bail!("`{}` did not finish in {}", command_line(command), seconds(timeout))
    }

    fn spawn(&self, command: &mut Command) -> Result<Child> {
        command.stdin(Stdio::null());
        if let Some(log) = &self.log {
            let file =
                File::options().append(true).open(log).with_context(|| format!("cannot write {}", log.display()))?;
            command.stdout(file.try_clone()?).stderr(file);
        }
        command.spawn().with_context(|| format!("cannot start {}", program_name(command)))
    }

    /// Runs a command to completion and returns its stdout. On failure, the error includes its stderr.
    pub(crate) fn output(command: &mut Command) -> Result<String> {
        let output = command.stdin(Stdio::null()).output();
        let output = output.with_context(|| format!("cannot start {}", program_name(command)))?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            bail!("`{}` failed ({}): {}", command_line(command), output.status, stderr.trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Prints a line to the terminal or the log.
    pub(crate) fn print(&self, line: &str) {
        use std::io::Write as _;
        match &self.log {
            None => println!("{line}"),
            Some(log) => {
                if let Ok(mut file) = File::options().append(true).open(log) {
                    // Ignore the error: the next command that writes to the log reports it.
                    let _ = writeln!(file, "{line}");
                }
            }
        }
    }

    /// Runs one step of a task, and prints its description and duration.
    pub(crate) fn step<T>(&self, description: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.print(&format!("- {description} ..."));
        let start = Instant::now();
        let result = work().with_context(|| format!("{description}: failed after {}", seconds(start.elapsed())))?;
        self.print(&format!("  {description}: {}", seconds(start.elapsed())));
        Ok(result)
    }

    /// Runs a step only if `inputs` changed since its last successful run, or if `output` is missing.
    pub(crate) fn step_if_changed(
        &self,
        description: &str,
        output: &Path,
        inputs: u64,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let stamps = self.web_target().join("stamps");
        let stamp = stamps.join(description.replace(|c: char| !c.is_ascii_alphanumeric(), "-"));
        let inputs = format!("{inputs:016x}");
        if output.exists() && fs::read_to_string(&stamp).is_ok_and(|last| last == inputs) {
            return Ok(());
        }
        // An interrupted step may leave its output incomplete.
        drop(fs::remove_file(&stamp));
        self.step(description, work)?;
        make_dir(&stamps)?;
        fs::write(&stamp, inputs).with_context(|| format!("cannot write {}", stamp.display()))
    }
}

/// Replaces this process with `command`, so that signals reach the command directly.
pub(crate) fn exec(command: &mut Command) -> Result<()> {
    #[cfg(unix)]
    let error = std::os::unix::process::CommandExt::exec(command);
    #[cfg(not(unix))]
    let error = match command.status() {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    };
    Err(error).with_context(|| format!("cannot start {}", program_name(command)))
}

/// Returns the trimmed stdout of a command, or `None` if the command cannot start or fails.
pub(crate) fn stdout_of(program: impl AsRef<OsStr>, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).stderr(Stdio::null()).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Hashes the names and contents of all files under `paths`, in a fixed order. Directory paths are not hashed, so two
/// identical checkouts have the same hash. Within a directory, skips what no build reads: tests, docs and output.
pub(crate) fn hash_files(paths: &[&Path]) -> Result<u64> {
    fn add(path: &Path, hasher: &mut DefaultHasher) -> Result<()> {
        if path.is_dir() {
            let mut entries: Vec<PathBuf> =
                fs::read_dir(path)?.map(|entry| entry.map(|e| e.path())).collect::<Result<_, _>>()?;
            entries.sort();
            for entry in entries.iter().filter(|entry| is_build_input(entry)) {
                add(entry, hasher)?;
            }
        } else if path.is_file() {
            hasher.write(path.file_name().unwrap_or_default().as_encoded_bytes());
            hasher.write(&fs::read(path)?);
        }
        Ok(())
    }
    let mut hasher = DefaultHasher::new();
    for path in paths {
        add(path, &mut hasher).with_context(|| format!("cannot read {}", path.display()))?;
    }
    Ok(hasher.finish())
}

fn is_build_input(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    !["node_modules", "target", "test", "tests", "proptest-regressions"].contains(&&*name)
        && !["tests.rs", "testing.rs", ".md"].iter().any(|suffix| name.ends_with(suffix))
}

/// Returns all files in the work tree, except those that git, cargo, npm and `cargo xtask play` generate.
pub(crate) fn sources(root: &Path) -> Result<Vec<PathBuf>> {
    let is_generated = |path: &Path| {
        [".git", "target", "node_modules"].iter().any(|name| path.ends_with(name)) || path == root.join("data")
    };
    let mut dirs = vec![root.to_path_buf()];
    let mut found = Vec::new();
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
            let (path, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
            if kind.is_file() {
                found.push(path);
            } else if kind.is_dir() && !is_generated(&path) {
                dirs.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn hash_text(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    hasher.finish()
}

/// Returns Skylark's directory in the user's cache directory. It may not exist yet.
pub(crate) fn cache_dir() -> Result<PathBuf> {
    let base = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let base = base.or_else(|| Some(env::home_dir()?.join(".cache")));
    Ok(base.context("cannot find a cache directory; set HOME or XDG_CACHE_HOME")?.join("skylark"))
}

pub(crate) fn make_dir(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create directory {}", dir.display()))
}

/// Removes a directory and its contents, if it exists.
pub(crate) fn remove_dir(dir: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    Ok(())
}

pub(crate) fn copy_file(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).map(drop).with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

pub(crate) fn symlink(original: &Path, link: &Path) -> Result<()> {
    #[cfg(unix)]
    let result = std::os::unix::fs::symlink(original, link);
    #[cfg(not(unix))]
    let result = Err(std::io::Error::from(std::io::ErrorKind::Unsupported));
    result.with_context(|| format!("cannot link {} to {}", link.display(), original.display()))
}

pub(crate) fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    for source in sources(from)? {
        let target = to.join(source.strip_prefix(from)?);
        make_dir(target.parent().unwrap_or(to))?;
        copy_file(&source, &target)?;
    }
    Ok(())
}

pub(crate) fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

fn check_status(command: &Command, status: ExitStatus) -> Result<()> {
    if !status.success() {
        bail!("`{}` failed ({status})", command_line(command));
    }
    Ok(())
}

fn program_name(command: &Command) -> String {
    command.get_program().to_string_lossy().into_owned()
}

fn command_line(command: &Command) -> String {
    let args = command.get_args().map(|arg| arg.to_string_lossy());
    std::iter::once(command.get_program().to_string_lossy()).chain(args).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
    fn timeout_ends_a_stalled_command() {
        let project = Project::at(&env::temp_dir());
        let run = |script: &str, timeout| project.run_with_timeout(project.command("sh").args(["-c", script]), timeout);
        run("exit 0", Duration::MAX).expect("success");
        assert!(run("exit 3", Duration::MAX).expect_err("failure").to_string().contains("exit status: 3"));
        let stalled = run("exec tail -f /dev/null", Duration::from_millis(100)).expect_err("timeout");
        assert!(stalled.to_string().ends_with("did not finish in 0.1 s"), "{stalled}");
    }

    #[test]
    fn tests_and_docs_are_not_build_inputs() {
        let dir = env::temp_dir().join(format!("xtask-inputs-{}", std::process::id()));
        make_dir(&dir.join("tests")).expect("create directory");
        let hash_after_writing = |name: &str| {
            fs::write(dir.join(name), name).expect("write file");
            hash_files(&[&dir]).expect("hash")
        };
        let first = hash_after_writing("lib.rs");
        assert_eq!(["tests/a.rs", "tests.rs", "lab_tests.rs", "README.md"].map(hash_after_writing), [first; 4]);
        assert_ne!(hash_after_writing("log.rs"), first);
        remove_dir(&dir).expect("clean up");
    }
}
