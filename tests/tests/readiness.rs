//! Tests `/readyz` of NameServers and brokers, and their recovery after a change of the CA.

use std::process::Command;
use std::time::Duration;

use skylark_tests::{Cluster, Server, TempDir, binary, reserve_address, wait_for, write_certificates};

use crate::front_door::USERS;
use crate::http_topics::client::get;

fn wait_for_status(address: &str, status: u16) {
    wait_for(&format!("status {status}"), Duration::from_mins(1), || {
        (get(address, "/readyz", &[]).status == status).then_some(())
    });
}

#[test]
fn namesrv_is_not_ready_without_routes() {
    let mut cluster = Cluster::builder().masters(1).start_namesrv();
    assert_eq!(get(&cluster.namesrv.namesrv, "/readyz", &[]).status, 503);
    cluster.start(0);
    wait_for_status(&cluster.namesrv.namesrv, 200);
}

#[test]
fn kubernetes_probe_needs_only_one_registration() {
    const PATH: &str = "/readyz?registered=once";
    assert!(include_str!("../../deploy/kubernetes/broker.yaml").contains(PATH));
    let dir = TempDir::new();
    let address = reserve_address("127.0.0.1");
    let broker = reserve_address("127.0.0.1");
    let start = |role, listen: &str, settings: &str| {
        Server::run(
            &dir,
            Server::configured(Command::new(binary()), &dir, role, role, settings).args(["--listen", listen]),
        )
    };
    let _broker = start("broker", &broker, &format!("namesrvAddr={address}"));
    assert_eq!(get(&broker, PATH, &[]).status, 503);
    let namesrv = start("namesrv", &address, "");
    wait_for_status(&broker, 200);
    namesrv.kill();
    wait_for_status(&broker, 503);
    assert_eq!(get(&broker, PATH, &[]).status, 200);
}

#[test]
fn server_is_not_ready_without_its_key_set() {
    let settings = format!(
        "{USERS}tokenRole=web\ntokenIssuer=i\ntokenAudience=a\ntokenJwks=http://{}/keys\n",
        reserve_address("127.0.0.1")
    );
    let cluster = Cluster::builder().combined().settings(&settings).start();
    assert_eq!(get(&cluster.namesrv.broker, "/readyz", &[]).status, 503);
}

#[test]
fn broker_registers_again_once_its_files_have_the_new_ca() {
    let server = TempDir::new();
    let client = TempDir::new();
    let renew = || write_certificates(&server, vec!["127.0.0.1".into()]);
    let distribute = |names: &[&str]| {
        for name in names {
            std::fs::copy(server.join(name), client.join(name)).expect("copy");
        }
    };
    renew();
    distribute(&["ca.pem", "server.pem", "server.key"]);
    let files = |side: &str, dir: &TempDir| {
        let dir = dir.path().display();
        format!(
            "tls.{side}.certPath={dir}/server.pem\ntls.{side}.keyPath={dir}/server.key\ntls.{side}.trustCertPath={dir}/ca.pem\n"
        )
    };
    let builder = Cluster::builder()
        .masters(1)
        .shared_settings(&(files("server", &server) + "tls.server.need.client.auth=require\n"));
    let mut cluster = builder.settings(&(files("client", &client) + "tls.enable=true\n")).start();
    wait_for_status(&cluster.node(0).broker, 200);
    renew();
    cluster.kill_and_restart_namesrv();
    let wait_for_log =
        |text: &str| wait_for(text, Duration::from_mins(1), || cluster.node(0).stderr().contains(text).then_some(()));
    wait_for_log("no trusted CA signed the peer's certificate");
    wait_for_status(&cluster.node(0).broker, 503);
    distribute(&["ca.pem"]);
    wait_for_log("the server ended the TLS connection");
    distribute(&["server.pem", "server.key"]);
    wait_for_status(&cluster.node(0).broker, 200);
}
