//! Authentication and authorization: signatures of the official clients, what an unauthenticated connection may do
//! (SEC-7), and default deny for users without policies (SEC-4).

use std::net::IpAddr;
use std::sync::Arc;

use skylark_core::auth::{AccessControl, AuthConfig, Users};
use skylark_core::ids::{ConnId, RequestId};
use skylark_core::session::{Incoming, Session};
use skylark_core::testing;
use skylark_core::time::Unix;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::codes::request::CONSUME_MESSAGE_DIRECTLY;
use skylark_core::wire::codes::{Code, REQUESTS, Support};
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::request::{Auth, Body, Group, QueueRef, Request, SendMessage};
use skylark_core::wire::sign::{self, Credentials, Secret};

use crate::golden;

const CLIENT_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 9));

fn access(authorization: bool) -> Arc<AccessControl> {
    let config = AuthConfig {
        authentication: true,
        authorization: Some(authorization),
        initial_user: Some(Credentials::new("admin", "12345678")),
        inner: Some(Credentials::new("broker", "inner")),
        ..AuthConfig::default()
    };
    let mut access = Arc::new(AccessControl::new(config, "DefaultCluster", Users::default()));
    apply(&mut access, &Auth::CreateUser { name: "alice", user: Body(br#"{"password":"s3cret!"}"#) });
    access
}

fn apply(access: &mut Arc<AccessControl>, request: &Auth<'_>) {
    assert_eq!(AccessControl::handle(access, request, Unix(0)), Ok(None), "{request:?}");
}

/// Submits frames on a new connection. Returns each frame's request code or refusal remark, and whether the connection
/// is authenticated.
fn submit(access: &Arc<AccessControl>, frames: &[Vec<u8>], operator: bool) -> (Vec<Result<i32, String>>, bool) {
    let mut session = Session::new(ConnId(1));
    let mut buf = frames.concat();
    let len = buf.len();
    assert_eq!(session.split(&mut buf), Ok(len));
    session.authenticate(access, CLIENT_IP, operator, &buf);
    let results = (0..session.len()).map(|at| match session.get(at, &buf) {
        Some(Incoming::Request(_, request)) => Ok(request.code()),
        Some(Incoming::Refused(_, refusal)) => {
            assert!(matches!(refusal.code, Code::NO_PERMISSION | Code::SYSTEM_ERROR), "{refusal:?}");
            Err(refusal.remark)
        }
        Some(Incoming::Response(..) | Incoming::Replication(_)) => Ok(-1),
        None => Err("nothing".into()),
    });
    (results.collect(), session.is_verified())
}

fn signed(request: &Request<'_>, name: &str, secret: &str) -> Vec<u8> {
    sign::request(request, RequestId(1), false, Some(&Credentials::new(name, secret)))
}

const ROUTE: Request<'_> = Request::Route { topic: "orders", standard_json: true, zone: None };

#[test]
fn official_signatures_verify_and_tampered_requests_fail() {
    let vectors = golden::vectors("signed");
    assert!(vectors.len() >= 5);
    for vector in vectors {
        let bytes = golden::bytes(&vector["hex"]);
        let verifies = |bytes: &[u8], secret: &str| {
            let mut frames = Frames::new();
            let mut buf = bytes.to_vec();
            frames.split(&mut buf, MAX_FRAME).expect("a frame");
            Secret::new(secret).fits(&frames.get(0, &buf).expect("one"))
        };
        assert!(verifies(&bytes, "s3cret!"), "{}", vector["id"]);
        assert!(!verifies(&bytes, "s3cret"), "{}", vector["id"]);
        let mut tampered = bytes.clone();
        let name = bytes.windows(5).position(|part| part == b"alice").expect("the access key");
        tampered[name] ^= 1;
        assert!(!verifies(&tampered, "s3cret!"), "{}", vector["id"]);
    }
}

#[test]
fn signed_requests_verify_with_and_without_fields() {
    let access = access(false);
    let send = SendMessage { group: "g", queue_id: -1, ..testing::message("t", "TAGS\u{1}\"ö\\\u{2}", b"body") };
    for request in [Request::ClusterInfo, Request::Send(send), ROUTE] {
        assert_eq!(submit(&access, &[signed(&request, "alice", "s3cret!")], false), (vec![Ok(request.code())], true));
    }
}

#[test]
fn nothing_is_decoded_before_authentication_sec_7() {
    let access = access(false);
    let unsigned = |request| sign::request(request, RequestId(1), false, None);
    let response = br#"{"code":0,"flag":1,"opaque":1}"#;
    let mut response_frame = vec![0, 0, 0, 4 + response.len() as u8, 0, 0, 0, response.len() as u8];
    response_frame.extend(response);
    // This heartbeat has a wrong signature and no body. The error must be about the signature, which proves that the
    // broker did not decode the request first.
    let heartbeat = signed(&Request::Unknown { code: 34 }, "alice", "wrong");
    let (results, authenticated) = submit(&access, &[unsigned(&ROUTE), response_frame.clone(), heartbeat], false);
    let [Err(first), Err(second), Err(third)] = &results[..] else { panic!("{results:?}") };
    assert!(first.contains("username cannot be null") && third.contains("check signature failed"), "{results:?}");
    assert!(second == "nothing" && !authenticated, "a response on an unauthenticated connection is dropped");

    let (results, authenticated) =
        submit(&access, &[signed(&ROUTE, "alice", "s3cret!"), response_frame, unsigned(&ROUTE)], false);
    assert!(
        matches!(&results[..], [Ok(105), Ok(-1), Err(_)]) && authenticated,
        "{results:?}: every request must be signed"
    );
    assert_eq!(submit(&access, &[unsigned(&ROUTE)], true).0, [Ok(105)], "the operator's token is a credential");
    assert_eq!(submit(&access, &[signed(&ROUTE, "broker", "inner")], false).0, [Ok(105)]);
    let unknown_user = &submit(&access, &[signed(&ROUTE, "bob", "s3cret!")], true).0[0];
    assert!(unknown_user.as_ref().is_err_and(|remark| remark.contains("User:bob is not found")), "{unknown_user:?}");
}

#[test]
fn wrong_signature_is_ignored_for_exempt_codes() {
    let config = AuthConfig { authentication: true, authn_exempt: vec![105], ..AuthConfig::default() };
    let access = Arc::new(AccessControl::new(config, "DefaultCluster", Users::default()));
    let (results, authenticated) =
        submit(&access, &[signed(&ROUTE, "bob", "wrong"), signed(&Request::ClusterInfo, "bob", "x")], false);
    assert!(matches!(&results[..], [Ok(105), Err(_)]) && !authenticated, "{results:?}");
}

#[test]
fn disabled_or_deleted_user_is_refused_immediately() {
    let mut access = access(false);
    let frames = [signed(&ROUTE, "alice", "s3cret!")];
    for (status, allowed) in [("disable", false), ("enable", true)] {
        let user = format!(r#"{{"userStatus":"{status}"}}"#);
        apply(&mut access, &Auth::UpdateUser { name: "alice", user: Body(user.as_bytes()) });
        assert_eq!(submit(&access, &frames, false).0[0].is_ok(), allowed, "{status}");
    }
    apply(&mut access, &Auth::UpdateUser { name: "alice", user: Body(br#"{"password":"other"}"#) });
    assert!(submit(&access, &frames, false).0[0].is_err());
    apply(&mut access, &Auth::DeleteUser { name: "alice" });
    assert!(submit(&access, &frames, false).0[0].as_ref().is_err_and(|remark| remark.contains("not found")));
}

fn complete_request(code: i32, name: &str, secret: &str) -> Vec<u8> {
    let mut frame = skylark_test_cluster::complete_request(code);
    assert!(Credentials::new(name, secret).sign(&mut frame).is_some(), "{code} cannot be signed");
    frame
}

#[test]
fn user_without_policies_is_denied_by_default_sec_4() {
    let mut access = access(true);
    let allowed = |access: &Arc<AccessControl>, name: &str, secret: &str| {
        let supported = REQUESTS.iter().filter(|row| row.support == Support::Supported);
        let permitted =
            supported.filter(|row| submit(access, &[complete_request(row.code, name, secret)], false).0[0].is_ok());
        permitted.map(|row| row.name).collect::<Vec<_>>()
    };
    // For `VIEW_MESSAGE_BY_ID` and `RESUME_CHECK_HALF_MESSAGE`, the broker checks the topic permission after it has
    // looked up the message. The sample `LITE_SUBSCRIPTION_CTL` lists no change. An edge belongs to its sender, and
    // must be able to report a missing permission. The last four requests are sent only to clients, and no server
    // handles them. The owner of the catalog checks the permissions for the change that a request contains.
    let unrestricted = [
        "CHANGE_CATALOG",
        "DEFINE_IN_CATALOG",
        "GET_CATALOG_STATUS",
        "VIEW_MESSAGE_BY_ID",
        "RESUME_CHECK_HALF_MESSAGE",
        "CHECK_CLIENT_CONFIG",
        "GET_BROKER_CLUSTER_INFO",
        "GET_DEPARTED_BROKERS",
        "UNREGISTER_CLIENT",
        "REPORT_EDGE",
        "UNREGISTER_EDGE",
        "LITE_SUBSCRIPTION_CTL",
        "NOTIFY_UNSUBSCRIBE_LITE",
        "NOTIFY_CONSUMER_IDS_CHANGED",
        "CHECK_TRANSACTION_STATE",
        "PUSH_REPLY_MESSAGE_TO_CLIENT",
        // The broker authorizes each of its sends.
        "SEND_COMBINED",
    ];
    let mut found = allowed(&access, "alice", "s3cret!");
    found.sort_unstable();
    let mut unrestricted = unrestricted.to_vec();
    unrestricted.sort_unstable();
    assert_eq!(found, unrestricted);
    // A token, not a signature, authenticates `AUTHENTICATE`.
    let all = REQUESTS.iter().filter(|row| row.support == Support::Supported && row.name != "AUTHENTICATE").count();
    assert_eq!(allowed(&access, "admin", "12345678").len(), all, "a super user may do everything");

    let policies = Body(br#"{"policies":[{"entries":[{"resource":"*","actions":["All"],"decision":"Allow"}]}]}"#);
    apply(&mut access, &Auth::CreateAcl { subject: "User:alice", policies });
    let found = allowed(&access, "alice", "s3cret!");
    let missing: Vec<_> = REQUESTS
        .iter()
        .filter(|row| row.support == Support::Supported && row.name != "AUTHENTICATE" && !found.contains(&row.name))
        .map(|row| row.name)
        .collect();
    let brokers = [
        "REGISTER_BROKER",
        "UNREGISTER_BROKER",
        "REGISTER_TOPIC_IN_NAMESRV",
        "QUERY_DATA_VERSION",
        "BROKER_HEARTBEAT",
        "SYNC_CATALOG",
        "UNIFY_IN_CATALOG",
        "ASSIGN_CATALOG",
    ];
    assert!(
        missing.len() == 6 + brokers.len()
            && missing.iter().all(|name| name.starts_with("AUTH_") || brokers.contains(name)),
        "{missing:?}"
    );
}

#[test]
fn group_sub_permission_allows_direct_consume() {
    let mut access = access(true);
    let direct = [complete_request(CONSUME_MESSAGE_DIRECTLY, "alice", "s3cret!")];
    assert!(submit(&access, &direct, false).0[0].is_err());
    let policies = Body(br#"{"policies":[{"entries":[{"resource":"Group:*","actions":["Sub"],"decision":"Allow"}]}]}"#);
    apply(&mut access, &Auth::CreateAcl { subject: "User:alice", policies });
    // The broker checks the permission for the message's topic later.
    assert_eq!(submit(&access, &direct, false).0, [Ok(CONSUME_MESSAGE_DIRECTLY)]);
}

#[test]
fn a_hold_requires_update_on_each_of_its_topics() {
    let mut access = access(true);
    let policies = br#"{"policies":[{"entries":[{"resource":"Group:G","actions":["Update","Sub"],"decision":"Allow"},
        {"resource":"Topic:own","actions":["Update"],"decision":"Allow"},
        {"resource":"Topic:other","actions":["Pub","Sub"],"decision":"Allow"}]}]}"#;
    apply(&mut access, &Auth::CreateAcl { subject: "User:alice", policies: Body(policies) });
    for (key, value, is_allowed) in [
        ("+retention.hold", "own,own/lite", true),
        ("-retention.hold", "", true),
        ("+retention.hold", "own,other", false),
        ("retention.hold", "own;other/lite", false),
        ("+retention.hold", "%RETRY%G", false),
    ] {
        let config = GroupConfig { attributes: vec![(key.into(), value.into())], ..GroupConfig::new("G") }.encode();
        let request = signed(&Request::Group(Group::Update { config: Body(&config) }), "alice", "s3cret!");
        assert_eq!(submit(&access, &[request], false).0[0].is_ok(), is_allowed, "{key}={value}");
    }
}

#[test]
fn denial_names_principal_resource_address_and_remedy() {
    let access = access(true);
    let queue = QueueRef { topic: "%RETRY%billing", queue_id: 0 };
    let request = signed(&Request::MaxOffset(queue), "alice", "s3cret!");
    let (results, authenticated) = submit(&access, &[request], false);
    let remark = results[0].as_ref().expect_err("refused");
    for part in ["User:alice", "Group:billing", "10.0.0.9", "no matched policies", "Sub or Get", "user grant"] {
        assert!(remark.contains(part), "{remark}");
    }
    assert!(authenticated, "a denied user is still authenticated");
}

#[test]
fn responses_and_debug_output_contain_no_secrets_sec_13() {
    let mut access = access(true);
    let requests = [
        Auth::GetUser { name: "alice" },
        Auth::ListUsers { filter: None },
        Auth::GetAcl { subject: "User:alice" },
        Auth::ListAcls { subjects: None, resources: None },
    ];
    let mut text = format!("{access:?}");
    for request in requests {
        let body = AccessControl::handle(&mut access, &request, Unix(0)).expect("a response").expect("a body");
        text += &String::from_utf8(body).expect("text");
    }
    assert!(text.contains("alice"));
    for secret in ["s3cret!", "12345678", "inner\""] {
        assert!(!text.contains(secret), "{text}");
    }
    let file = access.users().to_file();
    assert_eq!(Users::decode(&file).as_ref(), Ok(access.users()));
}

#[test]
fn invalid_user_and_acl_requests_are_refused() {
    let mut access = access(false);
    let before = Arc::clone(&access);
    let long = "x".repeat(128);
    for (request, expected) in [
        (Auth::CreateUser { name: "", user: Body(b"{}") }, "blank"),
        (Auth::CreateUser { name: "a:b", user: Body(b"{}") }, "visible ASCII characters"),
        (Auth::CreateUser { name: &long, user: Body(b"{}") }, "127"),
        (Auth::CreateUser { name: "bob", user: Body(b"{}") }, "password"),
        (Auth::CreateUser { name: "bob", user: Body(br#"{"password":"hidden"#) }, "JSON"),
        (Auth::CreateUser { name: "bob", user: Body(br#"{"password":"x","userType":"Root"}"#) }, "Super"),
        (Auth::CreateUser { name: "alice", user: Body(br#"{"password":"x"}"#) }, "existed"),
        (Auth::UpdateUser { name: "bob", user: Body(br#"{"password":"x"}"#) }, "not exist"),
        (Auth::CreateAcl { subject: "alice", policies: Body(b"{}") }, "User:"),
        (Auth::CreateAcl { subject: "User:alice", policies: Body(b"{}") }, "empty"),
        (Auth::DeleteAcl { subject: "User:alice", kind: None, resource: None }, "not exist"),
    ] {
        let refusal = AccessControl::handle(&mut access, &request, Unix(0)).expect_err(expected);
        assert!(refusal.remark.contains(expected) && !refusal.remark.contains("hidden"), "{request:?}: {refusal:?}");
        assert_eq!(access, before);
    }
}

#[test]
fn replying_needs_no_policy_but_only_for_the_reply_topic() {
    let is_permitted = |request: &Request<'_>| {
        submit(&access(true), &[signed(request, "alice", "s3cret!")], false).0 == [Ok(request.code())]
    };
    for (topic, is_reply_topic) in [("DefaultCluster_REPLY_TOPIC", true), ("other_REPLY_TOPIC", false), ("T", false)] {
        let message = testing::message(topic, "", b"x");
        assert_eq!(is_permitted(&Request::SendReply(message)), is_reply_topic, "{topic}");
        assert_eq!(is_permitted(&Request::Route { topic, standard_json: true, zone: None }), is_reply_topic, "{topic}");
        assert!(!is_permitted(&Request::Send(message)), "{topic}");
    }
}
