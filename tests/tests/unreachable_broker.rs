//! A broker that advertises an address which its clients cannot reach, as in a container or behind NAT.

use std::process::{Command, Stdio};
use std::time::Duration;

use skylark::client::{Client, ConsumerEvent, OutgoingMessage};
use skylark_tests::{Network, Options, Server, TempDir, binary};

#[test]
fn errors_name_the_advertised_address_and_the_setting() {
    let Some(network) = Network::new(2) else { return };
    // Host 0 refuses connections. Host 1 has no route back, so connections to it time out.
    let unroute = ["route", "add", "blackhole", network.local_address()];
    assert!(network.command(1, "ip".as_ref()).args(unroute).status().expect("run ip").success());
    std::thread::scope(|scope| {
        for host in 0..2 {
            let advertised = format!("{}:10911", network.address(host));
            scope.spawn(move || check_errors(&advertised));
        }
    });
}

fn check_errors(advertised: &str) {
    let dir = TempDir::new();
    let options = Options::default().with(&["--advertise", advertised]);
    let server = Server::start(&dir, &options);
    server.create_topic("orders", 1);
    let check = |error: &str| {
        assert!(error.contains(advertised) && error.contains("--advertise (brokerIP1)"), "{error}");
    };

    let mut produce = Command::new(binary());
    produce.args(["produce", "orders", "x", "--namesrv", &server.namesrv]).stderr(Stdio::piped());
    let produce = produce.spawn().expect("run skylark");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let client = Client::connect(&server.namesrv).await.expect("connect to the NameServer");
        let producer = client.producer("sender").expect("a producer");
        let mut consumer = client.consumer("reader", "orders").start().expect("a consumer");
        check(&producer.send(OutgoingMessage::new("orders", "x")).await.expect_err("an unreachable broker").message);
        let trouble = async {
            loop {
                if let ConsumerEvent::Trouble(error) = consumer.next_event().await.expect("the consumer is open") {
                    break error;
                }
            }
        };
        check(&tokio::time::timeout(Duration::from_secs(30), trouble).await.expect("a consumer error").message);
    });
    check(&String::from_utf8_lossy(&produce.wait_with_output().expect("wait for skylark").stderr));
    let mut admin = Command::new(binary());
    admin.args(["admin", "topicStatus", "-t", "orders", "-n", &server.namesrv]);
    check(&String::from_utf8_lossy(&admin.output().expect("run skylark").stderr));
}
