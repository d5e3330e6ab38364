//! Installs the official gRPC clients and builds programs that use them.
//!
//! `tests/grpc/LANGUAGE` pins each client's version, and the client is installed in `target/grpc/LANGUAGE`. Stamp files
//! record the inputs of the last installation and of each build, so a step runs again only after its inputs change.

use crate::dir::target_dir;
use std::fs::{self, File};
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};

/// One of Apache RocketMQ's official gRPC clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrpcClient {
    /// `org.apache.rocketmq:rocketmq-client-java`.
    Java,
    /// `github.com/apache/rocketmq-clients/golang/v5`.
    Go,
    /// `rocketmq-client-nodejs`.
    Node,
    /// `rocketmq-python-client`.
    Python,
}

impl GrpcClient {
    /// All four clients.
    pub const ALL: [Self; 4] = [Self::Java, Self::Go, Self::Node, Self::Python];

    /// Returns the name of the client's directory.
    pub fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Go => "go",
            Self::Node => "node",
            Self::Python => "python",
        }
    }

    /// Installs the client if necessary, and builds the program in the file `source`. A Java program must be in the
    /// default package.
    pub fn program(self, source: &Path) -> GrpcProgram {
        let root = target_dir().join("grpc").join(self.name());
        let source = path::absolute(source).expect("absolute path of the source file");
        let text = read(&source);
        let build = root.join(format!("programs/{:08x}", crc32fast::hash(source.as_os_str().as_encoded_bytes())));
        fs::create_dir_all(&build).expect("create the build directory");
        let lock = File::create(root.join("lock")).expect("create the lock file");
        lock.lock().expect("lock the client's directory");
        let pins: String = self.pin_files().iter().map(|name| read(&self.project().join(name))).collect();
        run_if_changed(&root, &pins, || self.install(&root));
        let program = GrpcProgram { client: self, root, build, source, full_jit: false };
        run_if_changed(&program.build, &(pins + &text), || program.compile());
        program
    }

    /// Returns the directory with the client's manifest and driver.
    pub fn project(self) -> PathBuf {
        // Tests run in their package directory.
        path::absolute(Path::new("grpc").join(self.name())).expect("absolute path of tests/grpc")
    }

    fn pin_files(self) -> &'static [&'static str] {
        match self {
            Self::Java => &["pom.xml"],
            Self::Go => &["go.mod", "go.sum"],
            Self::Node => &["package.json", "package-lock.json"],
            Self::Python => &["requirements.txt"],
        }
    }

    fn install(self, root: &Path) {
        let project = self.project();
        match self {
            Self::Java => {
                // Remove the jars of earlier versions from the class path.
                drop(fs::remove_dir_all(root.join("lib")));
                run(Command::new("mvn")
                    .args(["--quiet", "--batch-mode", "dependency:copy-dependencies"])
                    .arg(format!("-DoutputDirectory={}", root.join("lib").display()))
                    .arg(format!("-DmarkersDirectory={}", root.join("markers").display()))
                    .current_dir(project));
            }
            // `go build` downloads the modules.
            Self::Go => {}
            Self::Node => {
                for name in self.pin_files() {
                    fs::copy(project.join(name), root.join(name)).expect("copy the npm manifest");
                }
                let flags = ["ci", "--prefix", ".", "--ignore-scripts", "--no-audit", "--no-fund"];
                run(Command::new("npm").args(flags).current_dir(root));
            }
            Self::Python => {
                run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(root.join("venv")));
                run(Command::new(root.join("venv/bin/python"))
                    .args(["-m", "pip", "install", "--quiet", "--requirement", "requirements.txt"])
                    .current_dir(project));
            }
        }
    }
}

/// A program that is built against one of the official gRPC clients.
#[derive(Clone, Debug)]
pub struct GrpcProgram {
    client: GrpcClient,
    root: PathBuf,
    build: PathBuf,
    source: PathBuf,
    full_jit: bool,
}

impl GrpcProgram {
    /// Enables the JVM's optimizing compiler, for benchmarks. Tests disable it to save CPU time.
    #[must_use]
    pub fn with_full_jit(self) -> Self {
        Self { full_jit: true, ..self }
    }

    /// Returns the command that runs the program with `home` as its home, working and log directory.
    pub fn command(&self, home: &Path) -> Command {
        let mut command = Command::new(match self.client {
            GrpcClient::Java => "java".into(),
            GrpcClient::Go => self.build.join("program"),
            GrpcClient::Node => "node".into(),
            GrpcClient::Python => self.root.join("venv/bin/python"),
        });
        match self.client {
            GrpcClient::Java => command
                .args(["-Xmx512m", "-XX:+UseSerialGC", "-cp", &self.class_path()])
                .args((!self.full_jit).then_some("-XX:TieredStopAtLevel=1"))
                .arg(format!("-Duser.home={}", home.display()))
                .arg(self.source.file_stem().expect("the source file has a name")),
            GrpcClient::Go => command.env("rocketmq.client.logRoot", home.join("logs")),
            GrpcClient::Node => command.arg(self.script()),
            // PYTHONPATH makes Python load sitecustomize.py, which keeps the client on loopback.
            GrpcClient::Python => command.arg("-B").arg(&self.source).env("PYTHONPATH", self.client.project()),
        };
        // gRPC libraries would send even loopback connections through these proxies.
        for name in ["grpc_proxy", "http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"] {
            command.env_remove(name);
        }
        command.env("HOME", home).current_dir(home).stdin(Stdio::null());
        command
    }

    fn compile(&self) {
        match self.client {
            GrpcClient::Java => run(Command::new("javac")
                .args([
                    "-J-XX:TieredStopAtLevel=1",
                    "-encoding",
                    "UTF-8",
                    "-proc:none",
                    "-cp",
                    &self.class_path(),
                    "-d",
                ])
                .args([&self.build, &self.source])),
            GrpcClient::Go => run(Command::new("go")
                .args(["build", "-o"])
                .args([&self.build.join("program"), &self.source])
                .current_dir(self.client.project())),
            // Node.js looks for packages in the directories above the script.
            GrpcClient::Node => drop(fs::copy(&self.source, self.script()).expect("copy the script")),
            GrpcClient::Python => {}
        }
    }

    fn script(&self) -> PathBuf {
        self.build.join(self.source.file_name().expect("the source file has a name"))
    }

    fn class_path(&self) -> String {
        format!("{}:{}/lib/*", self.build.display(), self.root.display())
    }
}

/// Runs `step` unless the stamp file in `dir` shows that it already succeeded with the same `inputs`.
fn run_if_changed(dir: &Path, inputs: &str, step: impl FnOnce()) {
    let stamp = dir.join("built-from");
    if fs::read_to_string(&stamp).ok().as_deref() != Some(inputs) {
        drop(fs::remove_file(&stamp));
        step();
        fs::write(&stamp, inputs).expect("write the stamp file");
    }
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

fn run(command: &mut Command) {
    let output =
        command.output().unwrap_or_else(|error| panic!("cannot run {command:?}, which the test needs: {error}"));
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed:\n{stdout}{stderr}");
}
