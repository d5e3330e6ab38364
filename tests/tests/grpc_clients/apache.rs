//! Runs the scenarios against Apache RocketMQ 5.5.0 and its proxy, to show that they expect the protocol's behavior and
//! not only Skylark's.
//!
//! Every scenario runs. One that fails must be listed in [`DIFFERENCES`], and one that is listed there must fail unless
//! its failure is intermittent.

use skylark_tests::GrpcClient::{self, Go, Java, Node, Python};
use skylark_tests::{ApacheProxy, ApacheProxyOptions};

use super::cluster::Addresses;
use super::driver::Driver;
use super::{SCENARIOS, run_concurrently};

/// A scenario that fails against Apache's proxy.
struct Difference {
    scenario: &'static str,
    clients: &'static [GrpcClient],
    /// Whether the failure depends on a race, so that the scenario may also pass.
    is_intermittent: bool,
    reason: &'static str,
}

const fn fails(scenario: &'static str, clients: &'static [GrpcClient], reason: &'static str) -> Difference {
    Difference { scenario, clients, is_intermittent: false, reason }
}

const fn may_fail(scenario: &'static str, clients: &'static [GrpcClient], reason: &'static str) -> Difference {
    Difference { is_intermittent: true, ..fails(scenario, clients, reason) }
}

const GO_REORDERS: &str = "the client continues with a batch while a failed message waits for its retry";
const NODE_IGNORES_DELAYS: &str = "the client ignores a list of retry delays, and gives up after one attempt";

const DIFFERENCES: &[Difference] = &[
    // Skylark deliberately behaves differently.
    fails("admin", &GrpcClient::ALL, "the broker does not know the proxy's consumers"),
    fails("killed", &GrpcClient::ALL, "the proxy renews a dead consumer's messages for about 2 minutes"),
    may_fail("lite-push", &GrpcClient::ALL, "the proxy keeps a lite topic in order only for an ordered group"),
    fails("lite-simple", &[Java, Python], "this version of the proxy has no lite simple consumer"),
    may_fail("priority", &[Python], "the proxy fails a receive that overtakes the client's settings"),
    // Skylark works around a bug in the client.
    fails("remoting", &[Node], "the client cannot read a zlib body that the proxy labels as gzip"),
    may_fail("topics", &[Node], "the client misses settings that arrive while it queries routes"),
    fails("fifo-failure", &[Go], GO_REORDERS),
    fails("fifo-dead-letter", &[Go], GO_REORDERS),
    may_fail("lite-ordered", &[Go], GO_REORDERS),
    fails("fifo-failure", &[Node], NODE_IGNORES_DELAYS),
    fails("fifo-dead-letter", &[Node], NODE_IGNORES_DELAYS),
    fails("lite-ordered", &[Node], NODE_IGNORES_DELAYS),
];

#[test]
#[ignore = "starts Apache's broker and proxy and takes minutes; run `cargo xtask soak grpc_proxy`"]
fn scenarios_pass_on_apaches_proxy_except_for_the_declared_differences() {
    let broker = [ApacheProxy::ALL_FEATURES, &["transactionCheckInterval=1000"]].concat();
    let apache = ApacheProxy::start(&ApacheProxyOptions { broker: &broker, ..ApacheProxyOptions::default() });
    let cluster = Addresses {
        endpoint: apache.endpoint.clone(),
        tls_endpoint: None,
        namesrv: apache.namesrv.clone(),
        masters: vec![apache.broker.clone()],
    };
    let drivers = Driver::all();
    let results = run_concurrently(&cluster, &drivers, SCENARIOS);
    assert!(!results.is_empty(), "no scenario matches SKYLARK_SCENARIO");

    let mut unexpected = Vec::new();
    for (name, passed) in results {
        let difference = DIFFERENCES.iter().find(|difference| {
            difference.clients.iter().any(|client| name == format!("{}-{}", difference.scenario, client.name()))
        });
        let reason = difference.map_or(String::new(), |difference| format!(" (declared: {})", difference.reason));
        let line = format!("{name}: {}{reason}", if passed { "passed" } else { "failed" });
        eprintln!("{line}");
        if !difference.map_or(passed, |difference| difference.is_intermittent || !passed) {
            unexpected.push(line);
        }
    }
    assert!(unexpected.is_empty(), "unexpected results: {unexpected:#?}");
}
