//! Tests of the NameServer state machine. The route table tests are in `routes.rs`.

use skylark_core::backend::{StoreError, StoreRequest, Table};
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::reply::GenericResponse;
use skylark_core::wire::request::Body;
use skylark_core::wire::types::DataVersion;

use super::names::{NAME_HOLD_MS, PROBE_TIMEOUT_MS};
use super::*;

const NOW: Now = Now { mono: Instant(0), wall: Unix(0) };

fn broker(name: &str, address: &str) -> RegisterBroker {
    let topic = |name: &str| skylark_core::testing::topic_config(name, 4);
    RegisterBroker {
        cluster: "C".into(),
        name: name.into(),
        address: address.into(),
        id: 0,
        ha_address: String::new(),
        heartbeat_timeout_ms: None,
        is_full: None,
        acting_master: None,
        zone: String::new(),
        version: DataVersion { state_version: 0, timestamp: 1, counter: 1 },
        topics: vec![topic("T"), topic("U")],
    }
}

fn call_namesrv(namesrv: &mut NameServer, conn: u64, request: &Request<'_>) -> Reply<NoSlice> {
    let call = Call::new(ConnId(conn), 1);
    assert_eq!(namesrv.handle_request(NOW, call, request.clone()), Admission::Accepted);
    while let Some(output) = namesrv.poll_output() {
        if let Output::Reply { reply, .. } = output {
            return reply;
        }
    }
    panic!("no reply")
}

fn register(namesrv: &mut NameServer, conn: u64, name: &str, address: &str) -> bool {
    let request = Request::RegisterBroker(broker(name, address));
    matches!(call_namesrv(namesrv, conn, &request), Reply::Registered { .. })
}

fn has_route(namesrv: &mut NameServer) -> bool {
    matches!(call_namesrv(namesrv, 99, &Request::Route { topic: "T", standard_json: true, zone: None }), Reply::Body(_))
}

#[test]
fn starting_peer_does_not_report_a_topic_as_missing() {
    for (has_peers, warm_up_ms, expected) in
        [(true, 3000, Code::SYSTEM_BUSY), (true, 0, Code::TOPIC_NOT_EXIST), (false, 3000, Code::TOPIC_NOT_EXIST)]
    {
        let mut namesrv = NameServer::new(NamesrvConfig { has_peers, warm_up_ms, ..NamesrvConfig::default() }, NOW);
        let reply = call_namesrv(&mut namesrv, 2, &Request::Route { topic: "T", standard_json: true, zone: None });
        assert!(matches!(&reply, Reply::Refused(refusal) if refusal.code == expected), "{reply:?}");
        assert!(register(&mut namesrv, 1, "a", "10.0.0.1:10911") && has_route(&mut namesrv));
    }
}

#[test]
fn initial_password_needs_a_master_that_has_not_replaced_it() {
    use skylark_core::auth::{AuthConfig, Users};
    use skylark_core::catalog::seal;
    use skylark_core::wire::body::catalog::{SyncRequest, Text};
    use skylark_core::wire::request::{Body, CatalogRequest};
    use skylark_core::wire::sign::Credentials;

    let [initial, inner] = ["admin", "inner"].map(|name| Credentials::new(name, "secret"));
    let start = || {
        let initial_user = Some(initial.clone());
        let inner = Some(inner.clone());
        let auth = AuthConfig { authentication: true, initial_user, inner, ..AuthConfig::default() };
        let mut namesrv = NameServer::new(NamesrvConfig { auth, ..NamesrvConfig::default() }, NOW);
        namesrv.handle_timeout(at(60_000));
        assert_eq!(namesrv.access().awaited_user(), Some("admin"), "time alone proves nothing");
        assert!(register(&mut namesrv, 1, "a", "10.0.0.1:10911"));
        assert!(namesrv.access().users().is_empty());
        namesrv
    };
    let exchange = |initial_user: Option<Text>| {
        let mut namesrv = start();
        let request = SyncRequest { cluster: "C".into(), broker: "a".into(), initial_user, ..SyncRequest::default() };
        let body = seal::seal(Some(&inner.secret), request.encode());
        call_namesrv(
            &mut namesrv,
            1,
            &Request::Catalog(CatalogRequest::Sync { sealed_by: Some("inner"), body: Body(&body) }),
        );
        assert_eq!(namesrv.access().awaited_user(), None);
        namesrv.access().users().clone()
    };
    assert!(exchange(None).accepts(&initial));
    assert!(exchange(Some(Text::default())).is_empty());
    let replaced = Users::decode(br#"{"users":[{"username":"admin","password":"new","userType":"Super"}]}"#);
    assert!(exchange(replaced.expect("valid").value("admin")).accepts(&Credentials::new("admin", "new")));

    let mut apache = start();
    apache.handle_timeout(at(70_000));
    assert!(apache.access().users().accepts(&initial));
}

#[test]
fn unregister_with_wrong_name_keeps_broker_tracked() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    assert!(register(&mut namesrv, 1, "a", "10.0.0.1:10911"));
    let wrong = Request::UnregisterBroker { cluster: "C", name: "b", address: "10.0.0.1:10911", id: 0 };
    assert_eq!(call_namesrv(&mut namesrv, 2, &wrong), Reply::Done);
    assert!(has_route(&mut namesrv));
    namesrv.handle_closed(NOW, ConnId(1));
    assert!(!has_route(&mut namesrv), "the broker's connection closed");
}

#[test]
fn renamed_broker_is_removed_under_both_names() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    assert!(register(&mut namesrv, 1, "a", "10.0.0.1:10911"));
    assert!(register(&mut namesrv, 2, "b", "10.0.0.1:10911"));
    namesrv.handle_closed(NOW, ConnId(2));
    assert!(!has_route(&mut namesrv));
}

#[test]
fn broker_that_returns_under_a_new_name_loses_its_old_one() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    assert!(register(&mut namesrv, 1, "a", "10.0.0.1:10911") && register(&mut namesrv, 2, "b", "10.0.0.1:10911"));
    assert_eq!((namesrv.routes.has_broker("a"), namesrv.routes.has_broker("b")), (false, true));
}

#[test]
fn namesrv_without_brokers_becomes_ready_unless_they_have_left() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    assert_eq!([9_999, 10_000].map(|ms| namesrv.unready_reason(at(ms)).is_none()), [false, true]);
    assert!(register(&mut namesrv, 1, "a", "10.0.0.1:10911"));
    namesrv.handle_closed(NOW, ConnId(1));
    assert!(namesrv.unready_reason(at(10_000)).is_some());
}

#[test]
fn full_namesrv_still_accepts_registered_brokers() {
    // SEC-10: reaching the limit does not affect brokers that are already registered.
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    for n in 0..MAX_BROKERS {
        assert!(register(&mut namesrv, 1, &format!("b{n}"), &format!("10.0.0.1:{n}")));
    }
    assert!(!register(&mut namesrv, 1, "one more", "10.0.0.2:1"));
    assert!(register(&mut namesrv, 1, "b7", "10.0.0.1:7"));
}

fn at(ms: u64) -> Now {
    Now { mono: Instant(0).plus_ms(ms), ..NOW }
}

/// Registers `new` at time `ms`, using its port as the connection id. Returns the remark if the registration is
/// refused.
fn register_at(namesrv: &mut NameServer, ms: u64, new: RegisterBroker) -> Result<(), String> {
    let conn = new.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a port");
    assert_eq!(
        namesrv.handle_request(at(ms), Call::new(ConnId(conn), 1), Request::RegisterBroker(new)),
        Admission::Accepted
    );
    match core::iter::from_fn(|| namesrv.poll_output()).find(|output| matches!(output, Output::Reply { .. })) {
        Some(Output::Reply { reply: Reply::Refused(refusal), .. }) => Err(refusal.remark),
        _ => Ok(()),
    }
}

fn addresses(namesrv: &mut NameServer) -> String {
    body(admin_request(namesrv, Namesrv::Members { cluster: "C", name: "a" }))
}

#[test]
fn live_broker_keeps_its_name() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    let first = broker("a", "10.0.0.1:1");
    let second = broker("a", "10.0.0.2:2");
    assert_eq!(register_at(&mut namesrv, 0, first.clone()), Ok(()));
    let reason = register_at(&mut namesrv, 30_000, second.clone()).expect_err("the name is taken");
    assert!(
        ["a is already registered at 10.0.0.1:1", "cluster C", "--name"].iter().all(|part| reason.contains(part)),
        "{reason}"
    );
    let elsewhere = RegisterBroker { cluster: "D".into(), ..second.clone() };
    assert!(register_at(&mut namesrv, 30_000, elsewhere).is_err(), "broker names are unique across clusters");
    assert!(addresses(&mut namesrv).contains(r#"{"0":"10.0.0.1:1"},"brokerName":"a","cluster":"C""#));

    // Unregistering the rejected broker does not affect the broker that holds the name.
    let unregister = Request::UnregisterBroker { cluster: "C", name: "a", address: "10.0.0.2:2", id: 0 };
    assert_eq!(call_namesrv(&mut namesrv, 2, &unregister), Reply::Done);
    namesrv.handle_closed(at(30_000), ConnId(2));
    assert!(has_route(&mut namesrv));

    // A broker at a new address can take the name as soon as the old broker's connection closes, or after
    // `NAME_HOLD_MS` without a heartbeat from the old broker.
    namesrv.handle_closed(at(30_000), ConnId(1));
    assert_eq!(register_at(&mut namesrv, 30_000, broker("a", "10.0.0.3:3")), Ok(()));
    assert!(register_at(&mut namesrv, 30_000 + NAME_HOLD_MS, first).is_err());
    assert_eq!(register_at(&mut namesrv, 30_001 + NAME_HOLD_MS, broker("a", "10.0.0.4:4")), Ok(()));
    namesrv.handle_closed(at(30_001 + NAME_HOLD_MS), ConnId(3));
    assert!(
        addresses(&mut namesrv).contains("10.0.0.4:4"),
        "closing the old connection must not remove the new address"
    );
}

#[test]
fn rejected_broker_cannot_take_name_while_holder_restarts() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    let first = broker("a", "10.0.0.1:1");
    let second = broker("a", "10.0.0.2:2");
    assert_eq!(register_at(&mut namesrv, 0, first.clone()), Ok(()));
    assert!(register_at(&mut namesrv, 10_000, second.clone()).is_err());
    namesrv.on_probe_response(ConnId(1));
    namesrv.handle_closed(at(15_000), ConnId(1));
    let reason = register_at(&mut namesrv, 20_000, second.clone()).expect_err("the name is reserved");
    assert!(reason.contains("--name"), "{reason}");
    let renamed = RegisterBroker { name: "b".into(), ..second.clone() };
    assert_eq!(register_at(&mut namesrv, 20_000, renamed), Ok(()), "another name is free");
    assert_eq!(register_at(&mut namesrv, 21_000, first), Ok(()));

    // If the original broker does not come back, the rejected broker gets the name after `EXPIRY_MS`.
    assert!(register_at(&mut namesrv, 30_000, second.clone()).is_err());
    namesrv.on_probe_response(ConnId(1));
    namesrv.handle_closed(at(30_000), ConnId(1));
    assert!(register_at(&mut namesrv, 29_999 + EXPIRY_MS, second.clone()).is_err());
    assert_eq!(register_at(&mut namesrv, 30_000 + EXPIRY_MS, second), Ok(()));
}

#[test]
fn broker_whose_host_vanished_registers_at_a_new_address() {
    // A master, a Raft follower, and a Raft follower that has lost its disk and with it the term.
    for (id, old_term, new_term) in [(0, 0, 0), (2, 7, 7), (2, 7, 0)] {
        let registration = |address: &str, state_version| {
            let version = DataVersion { state_version, timestamp: 1, counter: 1 };
            RegisterBroker { id, version, ..broker("a", address) }
        };
        let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
        assert_eq!(register_at(&mut namesrv, 0, registration("10.0.0.1:1", old_term)), Ok(()));
        let moved = registration("10.0.0.2:2", new_term);
        assert!(register_at(&mut namesrv, 1000, moved.clone()).is_err());
        assert!(register_at(&mut namesrv, 999 + PROBE_TIMEOUT_MS, moved.clone()).is_err());
        assert_eq!(register_at(&mut namesrv, 1000 + PROBE_TIMEOUT_MS, moved), Ok(()));
        assert!(!addresses(&mut namesrv).contains("10.0.0.1"));
    }
}

#[test]
fn new_master_replaces_hung_master() {
    let registration = |address: &str, id, state_version| {
        let version = DataVersion { state_version, timestamp: 1, counter: 1 };
        RegisterBroker { id, version, ..broker("a", address) }
    };
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    assert_eq!(register_at(&mut namesrv, 0, registration("10.0.0.1:1", 0, 1)), Ok(()));
    assert_eq!(register_at(&mut namesrv, 0, registration("10.0.0.2:2", 0, 2)), Ok(()), "a higher state version wins");
    let reason =
        register_at(&mut namesrv, 0, registration("10.0.0.1:1", 0, 1)).expect_err("the old master is rejected");
    assert!(reason.starts_with("stale Raft leader: a has a leader of the later term 2"), "{reason}");
    assert!(
        register_at(&mut namesrv, 100_000, registration("10.0.0.1:1", 0, 1)).is_err(),
        "an older version is rejected even after the holder times out"
    );
    // In Apache's DLedger mode, a failover does not increment `stateVersion`. The NameServer still accepts the new
    // master, because that broker was already registered as a slave.
    assert_eq!(register_at(&mut namesrv, 0, registration("10.0.0.3:3", 1, 2)), Ok(()));
    assert_eq!(register_at(&mut namesrv, 0, registration("10.0.0.3:3", 0, 2)), Ok(()));
    assert!(register_at(&mut namesrv, 0, registration("10.0.0.2:2", 0, 2)).is_err(), "the old master is rejected");
    assert_eq!(
        register_at(&mut namesrv, 0, registration("10.0.0.2:2", 1, 2)),
        Ok(()),
        "the old master can register as a slave"
    );
    assert!(addresses(&mut namesrv).contains(r#"{"0":"10.0.0.3:3","1":"10.0.0.2:2"}"#));
}

fn namesrv() -> NameServer {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    assert!(register(&mut namesrv, 1, "a", "10.0.0.1:10911"));
    namesrv
}

fn admin_request(namesrv: &mut NameServer, request: Namesrv<'_>) -> Reply<NoSlice> {
    call_namesrv(namesrv, 50, &Request::Namesrv(request))
}

fn body(reply: Reply<NoSlice>) -> String {
    match reply {
        Reply::Body(body) | Reply::Generic(GenericResponse { body, .. }) | Reply::Registered { body, .. } => {
            String::from_utf8(body).expect("text")
        }
        other => panic!("{other:?}"),
    }
}

fn refused(reply: Reply<NoSlice>) -> Refusal {
    match reply {
        Reply::Refused(refusal) => refusal,
        other => panic!("{other:?}"),
    }
}

#[test]
fn kv_config_is_editable_and_order_config_reaches_brokers_and_routes() {
    let mut namesrv = namesrv();
    let namespace = kv::ORDER;
    let key = "T";
    assert_eq!(refused(admin_request(&mut namesrv, Namesrv::GetKv { namespace, key })).code, Code::QUERY_NOT_FOUND);
    assert_eq!(refused(admin_request(&mut namesrv, Namesrv::ListKv { namespace })).code, Code::QUERY_NOT_FOUND);
    assert_eq!(admin_request(&mut namesrv, Namesrv::PutKv { namespace, key, value: "a:4" }), Reply::Done);
    let Reply::Generic(response) = admin_request(&mut namesrv, Namesrv::GetKv { namespace, key }) else {
        panic!("no value")
    };
    assert_eq!(response.fields, [("value", "a:4".to_string())]);
    assert_eq!(body(admin_request(&mut namesrv, Namesrv::ListKv { namespace })), r#"{"table":{"T":"a:4"}}"#);
    let register_again = Request::RegisterBroker(broker("a", "10.0.0.1:10911"));
    assert_eq!(body(call_namesrv(&mut namesrv, 1, &register_again)), r#"{"table":{"T":"a:4"}}"#);

    let route = Request::Route { topic: "T", standard_json: true, zone: None };
    assert!(!body(call_namesrv(&mut namesrv, 2, &route)).contains("orderTopicConf"));
    let update_config =
        Namesrv::UpdateConfig { properties: Body(b"orderMessageEnable=true\nreturnOrderTopicConfigToBroker=false") };
    assert_eq!(admin_request(&mut namesrv, update_config), Reply::Done);
    assert!(body(call_namesrv(&mut namesrv, 2, &route)).contains(r#""orderTopicConf":"a:4""#));
    assert_eq!(body(call_namesrv(&mut namesrv, 1, &register_again)), "");
    assert!(body(admin_request(&mut namesrv, Namesrv::Config)).contains("orderMessageEnable=true\n"));
    // This test covers guarantee SEC-2.
    let path = Namesrv::UpdateConfig { properties: Body(b"kvConfigPath=/etc/passwd") };
    assert_eq!(refused(admin_request(&mut namesrv, path)).code, Code::NO_PERMISSION);

    assert_eq!(admin_request(&mut namesrv, Namesrv::DeleteKv { namespace, key }), Reply::Done);
    assert_eq!(refused(admin_request(&mut namesrv, Namesrv::GetKv { namespace, key })).code, Code::QUERY_NOT_FOUND);
}

fn delete(namesrv: &mut NameServer) -> Option<Output<NoSlice>> {
    let call = Call::new(ConnId(1), 3);
    let request = Namesrv::DeleteKv { namespace: "n", key: "not there" };
    assert_eq!(namesrv.handle_request(NOW, call, Request::Namesrv(request)), Admission::Accepted);
    namesrv.poll_output()
}

fn saved(result: Result<Option<Vec<u8>>, StoreError>) -> StoreCompletion {
    StoreCompletion::Stored { kind: StoreRequestKind::WriteTable(Table::KvConfig), result }
}

#[test]
fn kv_put_is_acknowledged_after_save() {
    let mut namesrv = NameServer::new(NamesrvConfig { persistent: true, ..NamesrvConfig::default() }, NOW);
    let mut put = |opaque, key| {
        let call = Call::new(ConnId(1), opaque);
        let request = Namesrv::PutKv { namespace: "n", key, value: "v" };
        assert_eq!(namesrv.handle_request(NOW, call, Request::Namesrv(request)), Admission::Accepted);
        core::iter::from_fn(|| namesrv.poll_output()).collect::<Vec<_>>()
    };
    let [Output::Store(StoreRequest::WriteTable { table: Table::KvConfig, bytes, .. })] = &put(1, "a")[..] else {
        panic!("no save")
    };
    assert_eq!(bytes, br#"{"configTable":{"n":{"a":"v"}}}"#);
    assert!(put(2, "b").is_empty(), "one save at a time");
    namesrv.handle_store_completion(NOW, saved(Ok(None)));
    let Some(Output::Reply { call, reply: Reply::Done }) = namesrv.poll_output() else { panic!("no response") };
    assert_eq!(call.opaque, 1);
    let Some(Output::Store(StoreRequest::WriteTable { bytes, .. })) = namesrv.poll_output() else {
        panic!("no second save")
    };
    assert_eq!(bytes, br#"{"configTable":{"n":{"a":"v","b":"v"}}}"#);
    namesrv.handle_store_completion(NOW, saved(Err(StoreError::Full)));
    let Some(Output::Reply { reply, .. }) = namesrv.poll_output() else { panic!("no response") };
    assert!(refused(reply).remark.contains("the disk is full"));
    assert!(namesrv.poll_output().is_none(), "the save is retried only after a backoff");
    let later = Now { mono: namesrv.poll_timeout().expect("a retry timeout"), ..NOW };
    namesrv.handle_timeout(later);
    assert!(matches!(namesrv.poll_output(), Some(Output::Store(_))));
    namesrv.handle_store_completion(later, saved(Ok(None)));
    assert!(namesrv.poll_output().is_none());
    assert!(matches!(delete(&mut namesrv), Some(Output::Reply { reply: Reply::Done, .. })), "nothing is left to save");
}

#[test]
fn write_permission_is_wiped_and_restored_and_topics_are_listed() {
    let mut namesrv = namesrv();
    let Reply::Generic(wiped) = admin_request(&mut namesrv, Namesrv::WipeWrite { broker: "a" }) else {
        panic!("not wiped")
    };
    assert_eq!(wiped.fields, [("wipeTopicCount", "2".to_string())]);
    let route = Request::Route { topic: "T", standard_json: true, zone: None };
    assert!(body(call_namesrv(&mut namesrv, 2, &route)).contains(r#""perm":4"#));
    let Reply::Generic(added) = admin_request(&mut namesrv, Namesrv::AddWrite { broker: "a" }) else {
        panic!("not added")
    };
    assert_eq!(added.fields, [("addTopicCount", "2".to_string())]);
    assert!(body(call_namesrv(&mut namesrv, 2, &route)).contains(r#""perm":6"#));
    assert_eq!(
        body(admin_request(&mut namesrv, Namesrv::ClusterTopics { cluster: "C" })),
        r#"{"topicList":["T","U"]}"#
    );
    let system = r#"{"brokerAddr":"10.0.0.1:10911","topicList":["C","a"]}"#;
    assert_eq!(body(admin_request(&mut namesrv, Namesrv::SystemTopics)), system);
    assert_eq!(body(admin_request(&mut namesrv, Namesrv::UnitTopics)), r#"{"topicList":[]}"#);
    assert_eq!(admin_request(&mut namesrv, Namesrv::DeleteTopic { topic: "U", cluster: None }), Reply::Done);
    let queues =
        br#"{"queueDatas":[{"brokerName":"a","perm":6,"readQueueNums":1,"topicSysFlag":3,"writeQueueNums":1}]}"#;
    assert_eq!(admin_request(&mut namesrv, Namesrv::RegisterTopic { topic: "V", route: Body(queues) }), Reply::Done);
    assert_eq!(body(admin_request(&mut namesrv, Namesrv::UnitSubTopics)), r#"{"topicList":["V"]}"#);
    assert_eq!(body(call_namesrv(&mut namesrv, 2, &Request::TopicList)), r#"{"topicList":["T","V"]}"#);
    let members = r#"{"brokerMemberGroup":{"brokerAddrs":{"0":"10.0.0.1:10911"},"brokerName":"a","cluster":"C"}}"#;
    assert_eq!(body(admin_request(&mut namesrv, Namesrv::Members { cluster: "C", name: "a" })), members);
}

#[test]
fn heartbeat_and_version_query_keep_broker_alive() {
    let mut namesrv = namesrv();
    let mut mono = NOW.mono;
    for second in 0..300 {
        mono = mono.plus_ms(1000);
        let now = Now { mono, ..NOW };
        let heartbeat = Namesrv::Heartbeat { cluster: "C", address: "10.0.0.1:10911", name: "a" };
        let call = Call { oneway: true, ..Call::new(ConnId(1), 1) };
        if second % 100 == 0 {
            assert_eq!(namesrv.handle_request(now, call, Request::Namesrv(heartbeat)), Admission::Accepted);
        }
        namesrv.handle_timeout(now);
        while namesrv.poll_output().is_some() {}
    }
    assert!(has_route(&mut namesrv));
    let query_version = |namesrv: &mut NameServer, version: &[u8]| {
        let name = "a";
        let address = "10.0.0.1:10911";
        let cluster = "C";
        admin_request(namesrv, Namesrv::QueryVersion { name, address, cluster, id: 0, version: Body(version) })
    };
    let same = br#"{"counter":1,"stateVersion":0,"timestamp":1}"#;
    for (version, changed) in [(&same[..], "false"), (br#"{"counter":2,"timestamp":1}"#, "true")] {
        let Reply::Generic(response) = query_version(&mut namesrv, version) else { panic!("no response") };
        assert_eq!((&response.fields[..], &response.body[..]), (&[("changed", changed.to_string())][..], &same[..]));
    }
    assert_eq!(refused(query_version(&mut namesrv, b"{")).code, Code::SYSTEM_ERROR);
    namesrv.handle_timeout(Now { mono: mono.plus_ms(EXPIRY_MS + 1), ..NOW });
    assert!(!has_route(&mut namesrv));
}

#[test]
fn inactive_broker_expires_after_two_minutes_with_scans_every_ten_seconds() {
    let mut namesrv = namesrv();
    let mut scans = Vec::new();
    let mut removed_at = None;
    while removed_at.is_none() {
        let due = namesrv.poll_timeout().expect("the next scan is scheduled");
        namesrv.handle_timeout(Now { mono: due, ..NOW });
        scans.push(due.ms_since(NOW.mono));
        removed_at = (!has_route(&mut namesrv)).then_some(due);
    }
    assert_eq!((scans[0], scans[1], scans[2]), (5_000, 15_000, 25_000));
    assert_eq!(scans.last(), Some(&125_000));
}

#[test]
fn brokers_are_notified_of_min_id_change() {
    let config = NamesrvConfig { notify_min_id: true, ..NamesrvConfig::default() };
    let mut namesrv = NameServer::new(config, NOW);
    let mut notified = Vec::new();
    for (conn, id) in [(1, 2), (2, 1), (3, 0)] {
        let address = format!("10.0.0.1:{conn}");
        let new = RegisterBroker { id, acting_master: Some(true), ..broker("a", &address) };
        let call = Call::new(ConnId(conn), 1);
        assert_eq!(namesrv.handle_request(NOW, call, Request::RegisterBroker(new)), Admission::Accepted);
        while let Some(output) = namesrv.poll_output() {
            if let Output::SendFrame { conn, .. } = output {
                notified.push((id, conn.0));
            }
        }
    }
    assert_eq!(notified, [(1, 1), (0, 2), (0, 1)], "only previously registered brokers are notified");
    namesrv.handle_closed(NOW, ConnId(3));
    let mut remaining = Vec::new();
    while let Some(output) = namesrv.poll_output() {
        if let Output::SendFrame { conn, frame } = output {
            assert!(String::from_utf8_lossy(&frame).contains("offlineBrokerAddr\":\"10.0.0.1:3"));
            remaining.push(conn.0);
        }
    }
    assert_eq!(remaining, [2, 1], "all remaining brokers are notified");
}

/// Returns the ID, address and reason of each departed broker.
fn departed(namesrv: &mut NameServer) -> Vec<String> {
    let list: Vec<serde_json::Value> =
        serde_json::from_str(&body(admin_request(namesrv, Namesrv::Departed))).expect("a JSON list");
    list.iter()
        .map(|entry| format!("{} {} {}", entry["id"], entry["address"], entry["reason"]).replace('"', ""))
        .collect()
}

/// Registers a broker named `a` whose port is also its connection id. `term` is 0 for a broker without Raft.
fn join(namesrv: &mut NameServer, port: u64, id: i64, term: i64) {
    let mut new = RegisterBroker { id, ..broker("a", &format!("h:{port}")) };
    new.version.state_version = term;
    assert_eq!(register_at(namesrv, 0, new), Ok(()));
}

#[test]
fn departed_broker_is_listed_until_it_or_a_replacement_registers() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    (0..3).for_each(|id| join(&mut namesrv, id as u64 + 1, id, 0));
    namesrv.handle_closed(Now { wall: Unix(77), ..NOW }, ConnId(1));
    assert_eq!(
        body(admin_request(&mut namesrv, Namesrv::Departed)),
        r#"[{"cluster":"C","name":"a","id":0,"address":"h:1","at":77,"reason":"disconnected"}]"#
    );
    call_namesrv(&mut namesrv, 2, &Request::UnregisterBroker { cluster: "C", name: "a", address: "h:2", id: 1 });
    namesrv.handle_closed(NOW, ConnId(2));
    namesrv.handle_timeout(at(EXPIRY_MS + 1));
    assert_eq!(departed(&mut namesrv), ["0 h:1 disconnected", "1 h:2 unregistered", "2 h:3 expired"]);
    join(&mut namesrv, 2, 1, 0);
    join(&mut namesrv, 9, 0, 0);
    assert_eq!(departed(&mut namesrv), ["2 h:3 expired"]);
    namesrv.handle_timeout(at(EXPIRY_MS + 1 + departed::RETENTION_MS));
    assert_eq!(departed(&mut namesrv), ["1 h:2 expired", "0 h:9 expired"]);
}

#[test]
fn dead_raft_leader_stays_listed_after_its_successor_registers() {
    for (was_follower, is_silent) in [(true, false), (true, true), (false, false)] {
        let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
        (if was_follower { 1 } else { 2 }..4).for_each(|id| join(&mut namesrv, id as u64, id, 0));
        join(&mut namesrv, 1, 0, 1);
        if !is_silent {
            namesrv.handle_closed(NOW, ConnId(1));
        }
        join(&mut namesrv, 2, 0, 2);
        join(&mut namesrv, 3, 3, 2);
        assert_eq!(departed(&mut namesrv), [if is_silent { "0 h:1 expired" } else { "0 h:1 disconnected" }]);
        // The former leader restarts on another port, as a follower.
        join(&mut namesrv, 9, 1, 2);
        namesrv.handle_closed(NOW, ConnId(1));
        assert_eq!(departed(&mut namesrv), [""; 0]);
    }
}

#[test]
fn follower_of_a_retired_broker_is_not_expected_back() {
    use skylark_core::wire::body::catalog::{Kind, RETIRED, Row, SyncRequest};
    use skylark_core::wire::request::CatalogRequest;

    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    (0..2).for_each(|id| join(&mut namesrv, id as u64 + 1, id, 0));
    let row = Row { version: 1, definition: Some(RETIRED.into()), ..Row::new(Kind::Broker, "a") };
    let mut request = SyncRequest { cluster: "C".into(), rows: vec![Arc::new(row)], ..SyncRequest::default() };
    request.stamp.head.id = "1".into();
    let body = skylark_core::catalog::seal::seal(None, request.encode());
    call_namesrv(&mut namesrv, 9, &Request::Catalog(CatalogRequest::Sync { sealed_by: None, body: Body(&body) }));
    (1..=2).for_each(|conn| namesrv.handle_closed(NOW, ConnId(conn)));
    // The master's entry stays until its drain has completed.
    assert_eq!(departed(&mut namesrv), ["0 h:1 disconnected"]);
}

#[test]
fn store_under_a_new_name_waits_until_a_silent_master_has_expired() {
    use skylark_core::wire::body::catalog::{ACTIVE, Kind, Row, SyncRequest, SyncResponse};
    use skylark_core::wire::request::CatalogRequest;

    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    assert!(register(&mut namesrv, 1, "a", "h:1"));
    let row = Row { version: 1, definition: Some(ACTIVE.into()), ..Row::new(Kind::Broker, "a") };
    for (conn, broker, rows) in [(1, "a", vec![Arc::new(row)]), (2, "renamed", Vec::new())] {
        let mut request = SyncRequest { cluster: "C".into(), broker: broker.into(), rows, ..SyncRequest::default() };
        request.stamp.head.id = "1".into();
        let body = skylark_core::catalog::seal::seal(None, request.encode());
        let sync = Request::Catalog(CatalogRequest::Sync { sealed_by: None, body: Body(&body) });
        assert_eq!(namesrv.handle_request(NOW, Call::new(ConnId(conn), 1), sync), Admission::Accepted);
    }
    let masters = |namesrv: &mut NameServer| {
        core::iter::from_fn(|| namesrv.poll_output()).find_map(|output| match output {
            Output::Reply { call, reply: Reply::Body(body) } if call.conn == ConnId(2) => {
                Some(SyncResponse::decode(&skylark_core::catalog::seal::open(None, &body)?).ok()?.masters)
            }
            _ => None,
        })
    };
    assert_eq!(masters(&mut namesrv), None);
    namesrv.handle_timeout(at(EXPIRY_MS + 1));
    assert_eq!(masters(&mut namesrv), Some(Vec::new()));
}

#[test]
fn owner_gets_the_shared_values_only_if_every_node_has_sent_them() {
    use skylark_core::wire::body::catalog::{ACTIVE, Kind, Row, SyncRequest, SyncResponse};
    use skylark_core::wire::request::CatalogRequest;

    let exchange = |namesrv: &mut NameServer, conn, is_upgraded: bool| {
        let row = |name| Arc::new(Row { version: 1, definition: Some(ACTIVE.into()), ..Row::new(Kind::Broker, name) });
        let rows = vec![row("a"), row("b")];
        let is_owner = conn == 1;
        let values = Vec::from_iter(is_upgraded.then(|| ("fileReservedTime".into(), format!("{conn}"))));
        let mut request = SyncRequest { cluster: "C".into(), rows, is_owner, values, ..SyncRequest::default() };
        request.stamp.head.id = "1".into();
        let sync = Request::Catalog(CatalogRequest::Sync { sealed_by: None, body: Body(&request.encode()) });
        let Reply::Body(body) = call_namesrv(namesrv, conn, &sync) else { panic!("the exchange was refused") };
        !SyncResponse::decode(&body).expect("a response").values.is_empty()
    };
    let namesrv = &mut NameServer::new(NamesrvConfig { warm_up_ms: 0, ..NamesrvConfig::default() }, NOW);
    let register_slave = |namesrv: &mut NameServer, conn| {
        call_namesrv(namesrv, conn, &Request::RegisterBroker(RegisterBroker { id: 1, ..broker("b", "h:3") }))
    };
    assert!(register(namesrv, 1, "a", "h:1"));
    assert!(!exchange(namesrv, 1, true), "the member b is down");
    assert!(register(namesrv, 2, "b", "h:2"));
    assert!(!exchange(namesrv, 1, true), "b has not exchanged the catalog");
    exchange(namesrv, 2, true);
    assert!(exchange(namesrv, 1, true));

    register_slave(namesrv, 3);
    exchange(namesrv, 3, false);
    assert!(!exchange(namesrv, 1, true), "the slave runs Skylark 0.2");
    namesrv.handle_closed(NOW, ConnId(3));
    assert!(!exchange(namesrv, 1, true), "the slave may return with that release");
    register_slave(namesrv, 4);
    exchange(namesrv, 4, true);
    assert!(exchange(namesrv, 1, true));
}

#[test]
fn number_of_departed_brokers_is_limited() {
    // This test covers guarantee SEC-10.
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    for n in 0..=departed::MAX_DEPARTED as u64 {
        assert!(register(&mut namesrv, n, &format!("b{n}"), &format!("h:{n}")));
        namesrv.handle_closed(NOW, ConnId(n));
    }
    let listed = departed(&mut namesrv);
    assert_eq!((listed.len(), &*listed[0]), (departed::MAX_DEPARTED, "0 h:1 disconnected"));
}

/// Returns a full registration of a broker that has had lite topics of `T` since the given time.
fn lite_host(name: &str, port: u16, since: Option<i64>) -> RegisterBroker {
    let mut broker = RegisterBroker { is_full: Some(true), ..broker(name, &format!("10.0.0.1:{port}")) };
    broker.topics[0].attributes.extend(since.map(|since| (placement::LITE_SINCE.into(), since.to_string())));
    broker.topics[1].name = name.into();
    broker
}

fn lite_broker(namesrv: &mut NameServer) -> String {
    let route = match call_namesrv(namesrv, 99, &Request::Route { topic: "T", standard_json: true, zone: None }) {
        Reply::Refused(refusal) => placement::decode_remark(&refusal.remark).unwrap_or_default(),
        reply => placement::decode_route(body(reply).as_bytes()).unwrap(),
    };
    placement::lite_broker(&route).unwrap_or_default().into()
}

#[test]
fn home_outlasts_a_restart_until_it_is_renamed_emptied_or_deleted() {
    let mut old = NameServer::new(NamesrvConfig { persistent: true, ..NamesrvConfig::default() }, NOW);
    register_at(&mut old, 0, lite_host("m", 1, Some(5))).unwrap();
    let Some(Output::Store(StoreRequest::WriteTable { bytes, .. })) = old.poll_output() else { panic!("no save") };
    let restart = || {
        let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
        namesrv.restore(&bytes).unwrap();
        assert_eq!(lite_broker(&mut namesrv), "m");
        register_at(&mut namesrv, 0, lite_host("a", 2, Some(6))).unwrap();
        namesrv
    };
    let renamed = RegisterBroker { name: "z".into(), ..lite_host("m", 3, Some(5)) };
    for (new, home) in [(lite_host("z", 3, Some(5)), "m"), (renamed, "z"), (lite_host("m", 3, None), "a")] {
        let mut namesrv = restart();
        register_at(&mut namesrv, 0, new).unwrap();
        assert_eq!(lite_broker(&mut namesrv), home);
    }
    let mut namesrv = restart();
    admin_request(&mut namesrv, Namesrv::DeleteTopic { topic: "T", cluster: None });
    assert_eq!(lite_broker(&mut namesrv), "");
}

#[test]
fn home_stays_on_the_first_broker_through_a_rolling_upgrade() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    register_at(&mut namesrv, 0, broker("m", "10.0.0.1:1")).unwrap();
    register_at(&mut namesrv, 0, lite_host("z", 2, Some(0))).unwrap();
    assert_eq!(lite_broker(&mut namesrv), "m");
    namesrv.handle_closed(NOW, ConnId(1));
    assert_eq!(lite_broker(&mut namesrv), "m");
    register_at(&mut namesrv, 0, lite_host("m", 1, Some(0))).unwrap();
    register_at(&mut namesrv, 0, lite_host("a", 3, None)).unwrap();
    assert_eq!(lite_broker(&mut namesrv), "m");
}

#[test]
fn lite_messages_outside_their_home_are_reported() {
    let stray = || RegisterBroker { is_full: Some(false), ..lite_host("a", 2, Some(6)) };
    for [first, second] in [[lite_host("m", 1, Some(5)), stray()], [stray(), lite_host("m", 1, Some(5))]] {
        let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
        register_at(&mut namesrv, 0, lite_host("a", 2, None)).unwrap();
        register_at(&mut namesrv, 0, first).unwrap();
        namesrv.update_homes(&second);
        let expected = ServerEvent::LiteHomeBypassed { topic: "T".into(), broker: "a".into(), home: "m".into() };
        assert!(namesrv.out.iter().any(|output| matches!(output, Output::Event(event) if *event == expected)));
    }
}

#[test]
fn route_merges_the_replaced_brokers_of_registered_and_absent_brokers() {
    let mut namesrv = NameServer::new(NamesrvConfig::default(), NOW);
    for (conn, name, value) in [(1, "a", "x@1;y@5"), (2, "b", "x@2;y@4;invalid")] {
        let mut broker = broker(name, &format!("127.0.0.1:{conn}"));
        broker.topics[0].attributes.push((placement::REPLACED_BROKERS.into(), value.into()));
        call_namesrv(&mut namesrv, conn, &Request::RegisterBroker(broker));
    }
    let replaced = |namesrv: &mut NameServer, topic| {
        let request = Request::Route { topic, standard_json: false, zone: None };
        let Reply::Body(body) = call_namesrv(namesrv, 99, &request) else { panic!("no route") };
        placement::format_replaced(&placement::Route::decode(&body).unwrap().replaced_brokers())
    };
    namesrv.handle_closed(NOW, ConnId(2));
    assert_eq!([replaced(&mut namesrv, "T"), replaced(&mut namesrv, "U")], ["x@2;y@5", ""]);
    call_namesrv(&mut namesrv, 99, &Request::Namesrv(Namesrv::ForgetBroker { broker: "b" }));
    assert_eq!(replaced(&mut namesrv, "T"), "x@1;y@5");
    assert!(register(&mut namesrv, 1, "a", "127.0.0.1:1"));
    assert_eq!(replaced(&mut namesrv, "T"), "");
}
