//! Tests `skylark bridge` and the `bridge.*` settings.

use skylark_tests::{Options, Server, TempDir, metrics, wait_for};

use super::link::Link;
use super::load::{Audit, Load, QUEUES};
use super::{run, skylark, stdout, timeout, wait_for_bodies, wait_for_log, write_file};

#[test]
fn bridge_drains_serves_metrics_and_is_removed() {
    let dir = TempDir::new();
    let center_dir = TempDir::new();
    let link = Link::start();
    let [edge, center] = [&dir, &center_dir].map(|dir| Server::start(dir, &Options::default()));
    let mut load = Load::new("orders");
    edge.create_topic("orders", QUEUES);
    center.create_topic("orders", QUEUES);
    let local = &edge.namesrv;
    let remote = &center.namesrv;
    let line =
        format!("bridge -n {local} --bridge-name shop --bridge-to tcp://{remote} --bridge-out orders {}", link.flag());
    for total in [0, 1000, 1100] {
        load.send_up_to(total, || edge.broker.clone());
        let output = run(&format!("{line} --drain"));
        let names_its_source = String::from_utf8_lossy(&output.stderr).contains("the drain read from broker-a.");
        assert!(output.status.success() && names_its_source, "{output:?}");
        let expected = Audit { source: total, lost: 0, duplicates: 0, reordered_queues: 0 };
        assert_eq!(load.audit(&edge.broker, &center.broker), expected);
    }

    // An interrupted drain must not look like a finished one.
    link.set_down(true);
    load.send_up_to(1107, || edge.broker.clone());
    let bridge = Server::run(&dir, &mut skylark(&format!("{line} --drain --metrics 127.0.0.1:0 --json")));
    wait_for_log(&bridge, "status 503");
    let is_lag = |line: &str| line.starts_with("skylark_bridge_lag_messages") && line.ends_with(" 7");
    wait_for("the lag", timeout(), || metrics(&bridge.metrics).lines().any(is_lag).then_some(()));
    let has_hold =
        || stdout(&format!("admin getConsumerConfig -g SKYLARK_BRIDGE_shop -n {local}")).contains("retention.hold");
    wait_for("the hold", timeout(), || has_hold().then_some(()));
    let remove = format!("bridge -n {local} --bridge-name shop --remove");
    let is_running =
        || String::from_utf8_lossy(&run(&format!("{remove} --dry-run")).stderr).contains("stop the bridge");
    wait_for("the refusal", timeout(), || is_running().then_some(()));
    assert_eq!(bridge.stop().code(), Some(1));

    wait_for("the end of the refusal", timeout(), || (!is_running()).then_some(()));
    assert_eq!(run(&remove).status.code(), Some(2), "a removal needs confirmation");
    assert!(has_hold());
    stdout(&format!("{remove} --yes"));
    assert!(!stdout(&format!("group list -n {local}")).contains("SKYLARK_BRIDGE_shop"));
}

#[test]
fn resend_delivers_a_bridges_dead_letters_and_leaves_placeholders_pending() {
    let dirs = [(); 3].map(|()| TempDir::new());
    let start =
        |index: usize, limit| Server::start(&dirs[index], &Options::default().with(&["--max-message-size", limit]));
    let edge = start(0, "4096");
    let strict = start(1, "1024");
    let center = start(2, "65536");
    let drain = |edge: &Server, center: &Server, mapping: &str| {
        let line = format!("bridge -n {} --bridge-name shop --bridge-to tcp://{}", edge.namesrv, center.namesrv);
        run(&format!("{line} {mapping} --drain")).status.code()
    };
    let body = "x".repeat(2_000);
    for (server, topic, body) in [(&edge, "orders", body.clone()), (&center, "prices", "y".repeat(4_000))] {
        server.create_topic(topic, 1);
        stdout(&format!("produce {topic} {body} -n {}", server.namesrv));
    }
    assert_eq!(drain(&edge, &strict, "--bridge-out orders"), Some(1));
    let resend = format!("dlq resend SKYLARK_BRIDGE_shop --all --yes -n {}", edge.namesrv);
    assert!(stdout(&resend).contains("through orders"));
    assert_eq!(drain(&edge, &center, "--bridge-out orders"), Some(0));
    // A new center receives the original too.
    assert_eq!(wait_for_bodies(&center.broker, "orders", 2), [body.as_bytes(); 2]);

    assert_eq!(drain(&strict, &center, "--bridge-in prices"), Some(1));
    for _ in 0..2 {
        let output = run(&format!("dlq resend SKYLARK_BRIDGE_shop --all --yes -n {}", strict.namesrv));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("cannot resend 1 of the dead letters"), "{output:?}");
    }
}

#[test]
fn invalid_settings_name_the_cause_and_no_secret() {
    let dir = TempDir::new();
    let valid = "bridge.name=shop\nbridge.to=tcp://127.0.0.1:9876\nbridge.out=orders\n";
    let check = |text: &str| format!("config check {}", write_file(&dir, "edge.conf", text));
    let assert_rejected = |line: &str, part: &str| {
        let output = run(line);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && error.contains(part) && !error.contains("hunter2"),
            "{line}: {output:?}"
        );
    };
    for (extra, part) in [
        ("bridge.name=", "bridge.name is not set"),
        ("bridge.name=shop 17", "bridge.name has invalid value"),
        ("bridge.to=amqp://user:hunter2@host", "tcp://HOST:PORT"),
        ("bridge.out=", "bridge.out"),
        ("bridge.out=a:b:c", "bridge.out has invalid value [a:b:c]"),
        ("bridge.ot=a", "did you mean bridge.out?"),
        ("bridge.secretKey=hunter2", "must be set together"),
        ("bridge.accessKey=a\nbridge.secretKey=hunter2\nbridge.token=hunter2", "only one"),
        ("bridge.tlsCa=ca.pem", "use tls:// or wss://"),
        ("bridge.to=tls://a\nbridge.tlsCa=missing.pem", "cannot read missing.pem"),
        ("bridge.proxy=socks5://user:hunter2@host", "an HTTP proxy"),
        ("bridge.keepaliveInterval=30", "110000"),
        ("bridge.whenFull=block", "dropOldest"),
    ] {
        assert_rejected(&check(&format!("{valid}{extra}")), part);
    }
    assert_rejected("bridge --bridge-name a --bridge-to mqtt://user:hunter2@host", "--bridge-to has invalid value");
    assert_rejected("bridge", "bridge.name is not set");

    let secrets =
        "bridge.to=wss://u:hunter2@a/?gateway#token=hunter2\nbridge.proxy=u:hunter2@p:1\nbridge.token=hunter2\n";
    let file = write_file(&dir, "edge.conf", &format!("{valid}{secrets}bridge.secretKey=hunter2"));
    let shown = stdout(&format!("config show --config {file}"));
    assert!(
        shown.contains("wss://a:443/ws?gateway") && shown.contains("http://p:1") && !shown.contains("hunter2"),
        "{shown}"
    );
    assert_rejected(&format!("broker --config {file}"), "`skylark bridge`");
    stdout(&check(valid));
}
