//! Tries every way into a cluster from `skylark config init`, without credentials and as a user without permissions
//! (SEC-4, SEC-5, SEC-7). `table.txt` has the expected outcomes. The test reads the ways from the server's own lists and
//! sockets, so it fails until a new one has a row.
#![cfg(target_os = "linux")]

mod probes;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use skylark_core::wire::codes::{REQUESTS, Support};
use skylark_grpc::Method;
use skylark_tests::{Server, binary};

use self::probes::{Caller, Handles, Remoting};
use crate::peers::refusals;
use crate::secured::Secured;

const CALLERS: [Caller; 2] = [None, Some(("guest", "guest-secret"))];

/// Whether each of the [`CALLERS`] gets past the access check of any listener, by kind and name.
type Table = BTreeMap<(String, String), [bool; 2]>;

fn expected() -> Table {
    let row = |line: &str| {
        let is_open = |word: &str| word == "open" || word != "refused" && panic!("invalid row: {line}");
        let [kind, name, anonymous, user] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("invalid row: {line}")
        };
        ((kind.into(), name.into()), [is_open(anonymous), is_open(user)])
    };
    include_str!("table.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(row).collect()
}

/// Returns the HTTP requests as `METHOD:PATH`: those of the OpenAPI document, and the paths that the router matches.
fn http_requests() -> Vec<String> {
    let document = yaml_rust2::YamlLoader::load_from_str(include_str!("../../../docs/reference/openapi.yaml"));
    let mut requests = Vec::new();
    for (path, item) in document.expect("valid YAML")[0]["paths"].as_hash().expect("paths") {
        let methods = ["get", "post", "put", "delete"].into_iter().filter(|method| !item[*method].is_badvalue());
        requests.extend(methods.map(|method| format!("{}:{}", method.to_uppercase(), path.as_str().expect("a path"))));
    }
    let arms =
        include_str!("../../../native/src/server/http/mod.rs").lines().filter_map(|line| line.split_once(" => "));
    let patterns = arms.flat_map(|(patterns, _)| patterns.trim().split(" | ")).filter(|it| it.starts_with("\"/"));
    requests.extend(patterns.map(|path| format!("GET:{}", path.trim_matches('"'))));
    // The table in this module's comment has each request in backticks.
    let quoted = include_str!("../../../native/src/server/http/maintenance.rs").split('`');
    let is_request = |text: &&str| ["GET /", "POST /", "PUT /"].iter().any(|start| text.starts_with(start));
    requests.extend(quoted.filter(is_request).map(|request| request.replace(' ', ":")));
    requests
}

/// Returns the TCP ports on which a process listens.
fn listening_ports(pid: u32) -> BTreeSet<u16> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).expect("list the descriptors");
    let targets: Vec<_> = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok()).collect();
    let sockets = ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default());
    let port = |line: &str| {
        let columns: Vec<_> = line.split_whitespace().collect();
        let is_own = targets.iter().any(|target| *target == Path::new(&format!("socket:[{}]", columns[9])));
        let port = u16::from_str_radix(columns[1].rsplit(':').next()?, 16).ok();
        port.filter(|_| is_own && columns[3] == "0A")
    };
    sockets.iter().flat_map(|table| table.lines().skip(1)).filter_map(port).collect()
}

fn try_client_ports(server: &Server, handles: &Handles, table: &mut Table) {
    for (column, caller) in CALLERS.into_iter().enumerate() {
        let mut record = |kind: &str, name: &str, is_open: bool| {
            table.entry((kind.into(), name.into())).or_default()[column] |= is_open;
        };
        for address in [&server.namesrv, &server.broker] {
            let mut remoting = Remoting::connect(address, caller);
            for row in REQUESTS {
                let name = if row.support == Support::Supported { row.name } else { "(unsupported)" };
                record("remoting", name, remoting.is_open(row.code));
            }
            for request in http_requests() {
                record("http", &request, probes::http(address, &request, handles, caller));
            }
        }
        for address in [&server.namesrv, &server.broker, &server.grpc] {
            for method in Method::ALL {
                record("grpc", method.name(), probes::grpc(address, method.name(), handles, caller));
            }
        }
    }
}

fn assert_private(path: &Path) {
    let metadata = fs::metadata(path).expect("metadata");
    assert_eq!(metadata.permissions().mode() & 0o077, 0, "{}", path.display());
    if metadata.is_dir() {
        fs::read_dir(path)
            .expect("list the directory")
            .for_each(|entry| assert_private(&entry.expect("an entry").path()));
    }
}

#[test]
fn only_the_listed_requests_are_open() {
    let cluster = Secured::init(&binary());
    let mut servers = cluster.start(&binary());
    for line in ["topic create orders --queues 1", "group create billing", "user create guest --password guest-secret"]
    {
        cluster.run(line);
    }
    cluster.wait_until_healthy();
    cluster.run("produce orders apple");
    cluster.run("group reset billing --topic orders --to earliest --yes");
    let handles = Handles::new(&servers[0].namesrv, &cluster.setting("password"));

    let mut table = Table::new();
    for (host, server) in (1..).zip(&servers) {
        let port = |address: &str| address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a port");
        let known = [port(&server.namesrv), port(&server.broker), port(&server.grpc), cluster.raft_port];
        assert_eq!(listening_ports(server.pid()), known.into(), "add the new listener to this test");
        try_client_ports(server, &handles, &mut table);
        probes::assert_refuses_replicas(&format!("127.0.0.{host}:{}", cluster.raft_port));
    }
    let expected = expected();
    let describe = |((kind, name), cells): (&(String, String), &[bool; 2])| {
        let [anonymous, user] = cells.map(|is_open| if is_open { "open" } else { "refused" });
        format!("{kind} {name} {anonymous} {user}\n")
    };
    let unlisted: String = table.iter().filter(|(key, row)| expected.get(key) != Some(row)).map(describe).collect();
    assert!(table == expected, "table.txt has a row too many, or lacks:\n{unlisted}");

    // The Raft port refuses a node that presents a normal user.
    let third = servers.pop().expect("three hosts");
    let output = [third.playground.clone(), third.stderr()].concat();
    for secret in [&third.token, &cluster.setting("password"), &cluster.setting("secretKey"), "guest-secret"] {
        assert!(secret.len() > 8 && !output.contains(secret), "a secret is in the output:\n{output}");
    }
    assert!(third.stop().success());
    assert_private(&cluster.store(3));
    fs::remove_dir_all(cluster.store(3)).expect("empty the store");
    let user = r#"{"accessKey":"guest","secretKey":"guest-secret"}"#;
    let [refusal] = refusals([cluster.up(&binary(), 3).env("SKYLARK_INNER_CLIENT_AUTHENTICATION_CREDENTIALS", user)]);
    assert!(refusal.contains("authentication failed"), "{refusal}");
}
