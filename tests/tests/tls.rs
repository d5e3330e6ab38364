//! End-to-end TLS tests: the official Java clients 4.9.8 and 5.3.3 and the `skylark` commands, against a server that
//! enforces TLS. The handshake tests are in `native/src/tls`.

use skylark_tests::{Java, Options, Server, TempDir, binary, write_certificates};
use std::process::Command;

#[test]
fn clients_and_commands_reach_a_server_that_enforces_tls() {
    let tmp = TempDir::new();
    write_certificates(&tmp, vec!["127.0.0.1".into()]);
    let path = |name: &str| tmp.join(name).to_str().expect("UTF-8 text").to_owned();
    let ca = path("ca.pem");
    let cert = path("server.pem");
    let key = path("server.key");
    let options = Options::default().with(&["--tls", "enforcing", "--tls-cert", &cert, "--tls-key", &key]);
    let mut server = Server::start(&tmp, &options);
    assert!(server.playground.starts_with("https://"), "{}", server.playground);

    let run = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        command.args(arguments).args(["--namesrv", &server.namesrv]);
        command.output().expect("run skylark")
    };
    let created = run(&["topic", "create", "secret", "--tls", "--tls-ca", &ca]);
    assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
    assert!(created.stderr.is_empty(), "a verified server must not cause a warning");
    assert!(!run(&["topic", "list"]).status.success(), "a plaintext connection must fail");

    let clients = [Java::V4.prepare().with_tls(None), Java::V5.prepare().with_tls(Some(&tmp.join("ca.pem")))];
    for (at, client) in clients.iter().enumerate() {
        let topic = format!("tls{at}-sync");
        run(&["topic", "create", &topic, "--tls-ca", &ca]);
        let prefix = format!("tls{at}");
        let arguments = ["both", "--prefix", &prefix, "--modes", "sync", "--count", "500", "--expect", "500"];
        let common = ["--tags", "*", "--group", "tests-tls", "--namesrv", &server.namesrv];
        let (succeeded, reports) = client.start(tmp.path(), &[&arguments[..], &common].concat()).finish();
        assert!(succeeded, "{reports:?}");
    }
    server.assert_healthy();
    assert!(server.stop().success(), "the server did not stop cleanly");
}

/// Returns the options of a server that requires client certificates signed by the CA in `dir`.
fn mutual_tls(dir: &TempDir) -> Options {
    let [ca, cert, key] = pem_files(dir);
    Options::default().with(&["--tls", "enforcing", "--tls-cert", &cert, "--tls-key", &key]).with(&[
        "--tls-server-need-client-auth",
        "require",
        "--tls-client-ca",
        &ca,
    ])
}

/// Returns the paths of the CA certificate, the certificate and the key that `write_certificates` wrote to `dir`.
fn pem_files(dir: &TempDir) -> [String; 3] {
    ["ca.pem", "server.pem", "server.key"].map(|name| dir.join(name).to_str().expect("UTF-8 text").to_owned())
}

#[test]
fn up_registers_its_broker_with_a_client_certificate() {
    let tmp = TempDir::new();
    write_certificates(&tmp, vec!["127.0.0.1".into()]);
    let [ca, cert, key] = pem_files(&tmp);
    let options = mutual_tls(&tmp).with(&["--tls-client-cert-path", &cert, "--tls-client-key-path", &key]);
    let mut server = Server::start(&tmp, &options);
    let mut produce = Command::new(binary());
    produce.args(["produce", "orders", "one apple", "--namesrv", &server.namesrv, "--tls", "--tls-ca", &ca]);
    let sent = produce.args(["--tls-cert", &cert, "--tls-key", &key]).output().expect("run skylark");
    assert!(sent.stdout.starts_with(b"SEND_OK"), "{}", String::from_utf8_lossy(&sent.stderr));
    assert!(!server.stderr().contains("not verified"), "{}", server.stderr());
    server.assert_healthy();
}

#[test]
fn up_refuses_to_start_without_an_acceptable_client_certificate() {
    let tmp = TempDir::new();
    let other_ca = TempDir::new();
    write_certificates(&tmp, vec!["127.0.0.1".into()]);
    write_certificates(&other_ca, vec!["127.0.0.1".into()]);
    let [_, cert, key] = pem_files(&other_ca);
    let untrusted = ["--tls-client-cert-path", &cert, "--tls-client-key-path", &key];
    for (flags, cause) in [(&[][..], "no certificate and key are configured"), (&untrusted[..], "is not accepted")] {
        let output = Server::command(&tmp.join("store"), &mutual_tls(&tmp).with(flags)).output().expect("run skylark");
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains(cause) && error.contains("set tls.client.certPath"), "{error}");
        assert!(!tmp.join("store").exists(), "the server created a store before it refused");
    }
}
