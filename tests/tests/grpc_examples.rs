//! Runs the quick starts in `examples/grpc` with the official gRPC clients, and checks that `docs/clients/grpc.md` shows the
//! same code and installs the same client versions.

use std::fs::{self, File};
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use skylark_tests::{GrpcClient, Options, Server, TempDir, wait_for};

const PAGE: &str = include_str!("../../docs/clients/grpc.md");
const TIMEOUT: Duration = Duration::from_mins(1);

#[test]
fn python_quick_start_receives_its_message() {
    assert_pinned(GrpcClient::Python, "requirements.txt", "rocketmq-python-client==", "rocketmq-python-client==");
    run_quick_start(GrpcClient::Python, "python", "quickstart.py");
}

#[test]
fn go_quick_start_receives_its_message() {
    assert_pinned(GrpcClient::Go, "go.mod", "golang/v5@v", "golang/v5 v");
    run_quick_start(GrpcClient::Go, "go", "quickstart.go");
}

#[test]
fn java_quick_start_receives_its_message() {
    assert_pinned(GrpcClient::Java, "pom.xml", "rocketmq-client-java:", "<version>");
    run_quick_start(GrpcClient::Java, "java", "QuickStart.java");
}

#[test]
fn node_quick_start_receives_its_message() {
    assert_pinned(GrpcClient::Node, "package.json", "rocketmq-client-nodejs@", "\"rocketmq-client-nodejs\": \"");
    run_quick_start(GrpcClient::Node, "js", "quickstart.mjs");
}

/// Asserts that the version after `page_prefix` in the page follows `manifest_prefix` in the client's `manifest`.
fn assert_pinned(client: GrpcClient, manifest: &str, page_prefix: &str, manifest_prefix: &str) {
    let (_, rest) = PAGE.split_once(page_prefix).expect("the page installs the client");
    let version = rest.split(['\n', '`']).next().expect("a version");
    let text = fs::read_to_string(client.project().join(manifest)).expect("read the manifest");
    assert!(text.contains(&format!("{manifest_prefix}{version}")), "{manifest} does not pin version {version}");
}

/// Runs the example `file` against a new server with default settings. `language` labels its code block in the page.
fn run_quick_start(client: GrpcClient, language: &str, file: &str) {
    let source = Path::new("../examples/grpc").join(file);
    let code = fs::read_to_string(&source).expect("read the example");
    assert!(
        PAGE.contains(&format!("```{language}\n{code}```\n")),
        "docs/clients/grpc.md does not show the code of {file}"
    );

    let program = client.program(&source);
    let dir = TempDir::new();
    let mut server = Server::start(&dir, &Options::default());
    let stdout = dir.join("example.stdout");
    let stderr = dir.join("example.stderr");
    let mut command = program.command(dir.path());
    command.env("ENDPOINT", &server.namesrv);
    command.stdout(File::create(&stdout).expect("create the stdout file"));
    command.stderr(File::create(&stderr).expect("create the stderr file"));
    let mut example = KillOnDrop(command.spawn().expect("start the example"));
    let status = wait_for(&format!("{file} to exit"), TIMEOUT, || example.0.try_wait().expect("poll the example"));

    let [stdout, stderr] = [stdout, stderr].map(|path| fs::read_to_string(path).expect("read the example's output"));
    assert!(status.success(), "{file} failed ({status}):\n{stdout}{stderr}");
    assert_eq!(stdout, "received one apple\n", "{stderr}");
    server.assert_healthy();
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
