//! Tokens, lite topics and gaps, with the Rust client and the CLI against a real server.

use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use skylark::client::{Client, Consumer, ErrorKind, OutgoingMessage, RunOptions, StartFrom, TokenProvider, lite_name};
use skylark_tests::{Server, TempDir, binary, reserve_address};

use super::{Fixture, number, patient_config, run_until, timed, until};

const SETTINGS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"12345678"}
tokenSecret=0123456789abcdef0123456789abcdef
tokenRole=visitor
"#;
/// A subject that is not a valid lite topic name.
const SUBJECT: &str = "auth0|alice";

/// A server on which a token holder may use only its own lite topic of `inbox`.
struct TokenServer {
    server: Server,
    dir: TempDir,
}

impl TokenServer {
    fn start() -> Self {
        let dir = TempDir::new();
        std::fs::write(dir.join("broker.conf"), SETTINGS).expect("write the settings");
        let this = Self { server: start_server(&dir, &reserve_address("127.0.0.1")), dir };
        for line in [
            "topic create inbox",
            "admin createUser -u visitor -p unused-password",
            "user grant visitor --topic inbox/${sub} --actions pub,sub",
        ] {
            let output = this.cli(line, &[("ROCKETMQ_ACCESS_KEY", "admin"), ("ROCKETMQ_SECRET_KEY", "12345678")]);
            assert!(output.status.success(), "{line}: {output:?}");
        }
        this
    }

    fn cli(&self, line: &str, environment: &[(&str, &str)]) -> Output {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).env("NAMESRV_ADDR", &self.server.namesrv).envs(environment.iter().copied());
        command.output().expect("run skylark")
    }
}

/// Starts a server whose NameServer listens on `namesrv`.
fn start_server(dir: &TempDir, namesrv: &str) -> Server {
    let mut command = Command::new(binary());
    command.args(["up", "--namesrv", namesrv, "--broker", "127.0.0.1:0", "--json", "--segment-size", "16M"]);
    Server::run(dir, command.arg("--dir").arg(dir.join("store")).arg("-c").arg(dir.join("broker.conf")))
}

fn issue(config: &Path, ttl: &str) -> String {
    let output = Command::new(binary()).args(["token", SUBJECT, "--ttl", ttl, "-c"]).arg(config).output().expect("run");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("a token is text")
}

async fn send(client: &Client, body: &str) {
    let message = OutgoingMessage::new("inbox", body).lite(lite_name(SUBJECT));
    client.producer("p").expect("a producer").send(message).await.expect("send");
}

async fn expect(reader: &mut Consumer, body: &str, offset: u64) {
    let message = timed(reader.next()).await.expect("a message");
    assert_eq!((message.text(), message.offset, message.subject()), (Some(body), offset, Some(SUBJECT)));
}

#[tokio::test(flavor = "multi_thread")]
async fn token_reader_keeps_its_position_through_refresh_expiry_and_restart() {
    let TokenServer { server, dir } = TokenServer::start();
    let is_offline = Arc::new(AtomicBool::new(false));
    let calls = Arc::new(AtomicUsize::new(0));
    let has_recovered = Arc::new(AtomicBool::new(false));
    let config = dir.join("broker.conf");
    let provider = TokenProvider::new({
        let has_recovered = has_recovered.clone();
        let is_offline = is_offline.clone();
        let calls = calls.clone();
        let config = config.clone();
        move || {
            // The first token that is fetched after the outage lasts until the end of the test.
            let short_ttl = if calls.fetch_add(1, Ordering::SeqCst) == 0 { "3s" } else { "1s" };
            let ttl = if has_recovered.load(Ordering::SeqCst) { "1h" } else { short_ttl };
            let is_offline = is_offline.load(Ordering::SeqCst);
            let config = config.clone();
            async move {
                if is_offline {
                    return Err("the identity provider is down".into());
                }
                Ok(tokio::task::spawn_blocking(move || issue(&config, ttl)).await?)
            }
        }
    });
    let connect = |tokens| Client::connect_with_token(patient_config(&server.namesrv), None, tokens);
    let sender = connect(TokenProvider::fixed(issue(&config, "1h"))).await.expect("connect");
    let client = connect(provider).await.expect("connect");
    let name = client.subject().expect("a subject");
    assert_eq!(name, lite_name(SUBJECT));
    let mut reader = client.reader("inbox").lite(&name).from(StartFrom::First).start().expect("a reader");
    send(&sender, "first").await;
    expect(&mut reader, "first", 0).await;

    until(async || calls.load(Ordering::SeqCst) >= 2).await;
    is_offline.store(true, Ordering::SeqCst);
    until(async || {
        reader
            .trouble()
            .is_some_and(|error| error.message.contains("provider is down") || error.kind == ErrorKind::Connect)
    })
    .await;
    send(&sender, "during the outage").await;
    has_recovered.store(true, Ordering::SeqCst);
    is_offline.store(false, Ordering::SeqCst);
    expect(&mut reader, "during the outage", 1).await;

    let namesrv = server.namesrv.clone();
    assert!(server.stop().success());
    let _server = start_server(&dir, &namesrv);
    send(&sender, "after the restart").await;
    expect(&mut reader, "after the restart", 2).await;
}

#[test]
fn cli_uses_tokens_and_lite_topics_and_warns_of_a_gap() {
    let server = TokenServer::start();
    let token = issue(&server.dir.join("broker.conf"), "1h");
    let name = lite_name(SUBJECT);
    let file = server.dir.join("token");
    std::fs::write(&file, &token).expect("write the token");
    let run = |line: &str, environment: &[(&str, &str)]| {
        let output = server.cli(line, environment);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("the output is text");
        assert!(!text.contains(token.trim()), "{text}");
        (output.status.success(), text)
    };
    let variable = [("SKYLARK_AUTH_TOKEN", token.as_str())];
    let (is_sent, text) = run(&format!("produce inbox one two --lite {name} --token-file {}", file.display()), &[]);
    assert!(is_sent, "{text}");
    for (arguments, is_success, part) in [
        (format!("--lite {name} --from first --count 1"), true, "/0@0 one"),
        (format!("--lite {name} --offset 1 --count 1"), true, "/0@1 two"),
        (
            format!("--lite {name} --offset 9 --idle 1s"),
            true,
            "is beyond the end, so messages may have been missed; continuing at offset 2",
        ),
        ("--lite bob".to_owned(), false, "NO_PERMISSION"),
        ("--lite a --lite b".to_owned(), false, "only with --group"),
    ] {
        let (has_succeeded, text) = run(&format!("consume inbox {arguments}"), &variable);
        assert!(has_succeeded == is_success && text.contains(part), "{arguments}: {text}");
    }
    for (line, part) in [
        ("consume inbox --token-file /nonexistent", "cannot read --token-file"),
        ("user list --token-file /nonexistent", "does not accept a token"),
    ] {
        let (has_succeeded, text) = run(line, &[]);
        assert!(!has_succeeded && text.contains(part), "{line}: {text}");
    }
    let (has_succeeded, text) = run("produce inbox x", &[("SKYLARK_AUTH_TOKEN", "not-a-token")]);
    assert!(!has_succeeded && text.contains("cannot authenticate") && !text.contains("not-a-token"), "{text}");
}

#[tokio::test]
async fn gap_callback_runs_before_the_next_message_and_lite_groups_keep_order() {
    let fixture = Fixture::start(1).await;
    let producer = fixture.client.producer("p").expect("a producer");
    let send = async |name: &str, n: usize| {
        producer.send(OutgoingMessage::new("jobs", n.to_string()).lite(name)).await.expect("send");
    };
    send("a", 0).await;
    let gaps = Arc::new(Mutex::new(Vec::new()));
    let seen = gaps.clone();
    let builder = fixture.client.reader("jobs").lite("a").from_offset(5);
    let mut reader =
        builder.on_gap(move |gap| seen.lock().expect("lock").push((gap.from, gap.to))).start().expect("a reader");
    run_until(reader.next(), until(async || !gaps.lock().expect("lock").is_empty())).await;
    for n in 1..30 {
        send(["a", "b"][n / 15], n).await;
    }
    assert_eq!(number(&timed(reader.next()).await.expect("a message")), 1);
    assert_eq!(*gaps.lock().expect("lock"), [(5, 1)]);

    let worker = fixture.client.consumer("workers", "jobs").lite_topics(["a"]).start().expect("a consumer");
    worker.set_lite_topics(["b", "a"]).expect("valid names");
    let done = Arc::new(Mutex::new(Vec::new()));
    let results = done.clone();
    let is_suspended = Arc::new(AtomicBool::new(false));
    let run = worker.run_with(RunOptions::default().concurrency(8), move |job, _| {
        if number(&job) == 3 && !is_suspended.swap(true, Ordering::SeqCst) {
            job.suspend(std::time::Duration::from_millis(50));
        } else {
            results.lock().expect("lock").push(number(&job));
        }
        async { Ok(()) }
    });
    run_until(run, until(async || done.lock().expect("lock").len() == 30)).await;
    let (a, b): (Vec<usize>, Vec<usize>) = done.lock().expect("lock").iter().partition(|n| **n < 15);
    assert_eq!([a, b].concat(), (0..30).collect::<Vec<_>>());
}
