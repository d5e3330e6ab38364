//! Tests the lite topics that tokens grant, disconnects, and what a message reveals about its sender.

use super::*;
use skylark_core::ids::LogPos;

fn with_rooms(claim: &str) -> TokenWorld {
    let mut world = TokenWorld::new(BrokerConfig::default());
    world.allow("Topic:inbox/${grant}", "Pub,Sub");
    world.world.broker.handle_authenticated(ALICE, &holder("alice", claim, None));
    world
}

fn poll(queue: &str) -> Request<'_> {
    let sys_flag = pull_flag::SUBSCRIPTION | pull_flag::SUSPEND;
    Request::Pull(PullMessage { group: READER_GROUP, sys_flag, ..pull(queue, 0) })
}

fn take_parked(world: &mut TokenWorld) -> Vec<Code> {
    world.world.drain();
    world.world.replies.drain(..).map(|(_, reply)| reply.code()).collect()
}

#[test]
fn role_bounds_what_a_token_grants() {
    let others = r#""inbox/admin-1","news/a","requests/a""#;
    let mut world = with_rooms(&format!(r#"{{"read":["inbox/r",{others}],"write":["inbox/w",{others}]}}"#));
    world.allow("Topic:news/${grant}", "Sub");
    world.set_policy("Topic:inbox/admin*", "All", "Deny");
    world.set_policy("Topic:inbox/*", "All", "Deny");
    let alice = world.world.broker.clients.principals[&ALICE].clone();
    let is_allowed = |sender: &Principal, request: Request<'_>| {
        world.world.broker.tables.access.permit(sender, [127, 0, 0, 1].into(), &request).is_ok()
    };
    for (parent, name, expected) in [
        ("inbox", "r", (true, false)),
        ("inbox", "w", (false, true)),
        ("inbox", "rw", (false, false)),
        ("inbox", "admin-1", (false, false)),
        ("news", "a", (true, false)),
        ("news", "r", (false, false)),
        ("requests", "a", (false, false)),
    ] {
        let queue = format!("%LMQ%${parent}${name}");
        let text = encode([(LITE_TOPIC, name)]);
        let can_write = is_allowed(&alice, Request::Send(message(parent, &text, b"x")));
        assert_eq!((is_allowed(&alice, read(&queue, 0)), can_write), expected, "{queue}");
        assert!(!is_allowed(&Principal::User("web".into()), read(&queue, 0)) && !is_allowed(&alice, read(parent, 0)));
    }
}

#[test]
fn a_foreign_claim_grants_no_room_and_escapes_no_denial() {
    for claim in ["{}", r#"{"plan":"pro"}"#, r#"{"reed":["inbox/a","news/a"]}"#, r#"["inbox/a","news/a"]"#] {
        let mut world = with_rooms(claim);
        world.allow("Topic:prices/*", "Sub");
        world.allow("Topic:news/*", "Sub");
        world.set_policy("Topic:news/${grant}", "Sub", "Deny");
        let access = &world.world.broker.tables.access;
        let alice = holder("alice", claim, None);
        let can_read = ["%LMQ%$prices$a", "%LMQ%$inbox$a", "%LMQ%$news$a"]
            .map(|queue| access.permit(&alice, [127, 0, 0, 1].into(), &read(queue, 0)).is_ok());
        assert_eq!(can_read, [true, false, claim == "{}"], "{claim}");
    }
}

#[test]
fn refresh_ends_only_the_reads_of_lost_rooms() {
    let mut world = with_rooms(r#"{"read":["inbox/kept","inbox/lost"]}"#);
    world.ok(ALICE, producer_heartbeat("client"));
    for queue in ["%LMQ%$inbox$kept", "%LMQ%$inbox$lost"] {
        assert_eq!(world.request(ALICE, poll(queue)), None);
    }
    world.world.broker.handle_authenticated(ALICE, &holder("alice", r#"{"read":["inbox/kept"]}"#, None));
    assert_eq!(take_parked(&mut world), [Code::NO_PERMISSION]);
    world.assert_refused(ALICE, poll("%LMQ%$inbox$lost"), Code::NO_PERMISSION, "skylark claim");
    world.send(OPERATOR, "inbox", &[(LITE_TOPIC, "kept")], b"x");
    assert_eq!((take_parked(&mut world), world.world.closed.len()), (vec![Code::SUCCESS], 0));
    world.ok(ALICE_AGAIN, producer_heartbeat("client"));
    assert_eq!(world.world.broker.clients.groups.client("client"), Some(ALICE_AGAIN), "both tokens own the client ID");
}

#[test]
fn disconnect_refuses_a_subjects_earlier_tokens_until_they_have_expired() {
    let disconnect = |name, subject| Request::Auth(Auth::DisconnectSubject { name, subject });
    let mut world = with_rooms(r#"{"read":["inbox/a"]}"#);
    world.allow("Namespace:*", "All");
    assert_eq!(world.request(ALICE, poll("%LMQ%$inbox$a")), None);
    world.assert_refused(BOB, disconnect("web", "id|alice"), Code::NO_PERMISSION, "a token holder cannot");
    world.assert_refused(OPERATOR, disconnect("alice", "web"), Code::NO_PERMISSION, "role of this server is web");
    let now = world.world.now.wall;
    for subject in ["id|alice", r#"a "quoted" \ name"#] {
        world.ok(OPERATOR, disconnect("web", subject));
    }
    assert_eq!(world.world.closed, [ALICE, ALICE_AGAIN]);
    world.send(OPERATOR, "inbox", &[(LITE_TOPIC, "a")], b"x");
    assert_eq!(take_parked(&mut world), [Code::NO_PERMISSION]);

    let access = &world.world.broker.tables.access;
    let tokens = [None, Some(now), Some(now + 1)].map(|issued_at| holder("alice", "{}", issued_at));
    assert_eq!(tokens.map(|token| access.is_active(&token)), [false, false, true]);
    assert_eq!(Users::decode(&access.users().to_file()).as_ref(), Ok(access.users()));
    world.world.tick(25 * 3_600_000);
    world.ok(OPERATOR, disconnect("web", "bob"));
    assert_eq!(world.world.closed.last(), Some(&BOB), "a subject's name works like its ID");
    assert!(!contains(&world.world.broker.tables.access.users().to_file(), "alice"));
}

#[test]
fn messages_that_token_holders_send_or_read_have_no_address() {
    let mut world = with_rooms(r#"{"write":["inbox/a"]}"#);
    world.allow("Topic:requests", "Pub");
    let text = encode([(LITE_TOPIC, "a")]);
    let unspecified = "0.0.0.0:0";
    for (topic, expected) in [("inbox", [true; 4]), ("requests", [false, false, true, true])] {
        for conn in [OPERATOR, ALICE] {
            world.ok(conn, Request::Send(SendMessage { batch: true, ..message(topic, "", &batch_of(&[&text])) }));
            let Some(Reply::Sent(sent)) = world.ok(conn, Request::Send(message(topic, &text, b"x"))) else { panic!() };
            assert_eq!([sent.queue_offset == 0, sent.positions == Positions::One(LogPos(0))], [conn == ALICE; 2]);
        }
        let Some(Reply::Pulled(pulled)) = world.ok(OPERATOR, read(topic, 0)) else { panic!("no messages") };
        let hosts = pulled.slices.iter().map(|slice| Record::parse(slice.as_ref()).expect("a record").0.born_host);
        assert_eq!(hosts.map(|host| host.to_string() == unspecified).collect::<Vec<_>>(), expected, "{topic}");
    }
}

#[test]
fn token_holder_cannot_send_a_body_that_readers_cannot_decompress() {
    let mut world = with_rooms(r#"{"write":["inbox/a"]}"#);
    let text = encode([(LITE_TOPIC, "a")]);
    for sys_flag in [0x301, if cfg!(feature = "codecs") { 0x701 } else { 1 }] {
        let send = Request::Send(SendMessage { sys_flag, ..message("inbox", &text, b"xx") });
        world.assert_refused(ALICE, send, Code::MESSAGE_ILLEGAL, "compression is corrupt");
        world.advance(5);
    }
}

#[test]
fn disconnect_needs_every_claim_of_the_subject() {
    let config = TokenConfig { subject_claims: "tenant,sub".into(), ..TokenConfig::default() };
    assert_eq!(["7", "a/7"].map(|subject| config.check_disconnect("web", subject).is_ok()), [false, true]);
}
