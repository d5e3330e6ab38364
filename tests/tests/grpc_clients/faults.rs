//! Scenarios with crashed consumers, crashed servers and refused credentials.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use skylark_tests::{GrpcClient, wait_for};

use super::cluster::{Addresses, Context};
use super::driver::{Client, Driver, bodies};

/// Covers an election, a client's route refresh (30 s) and the invisible time of a push consumer's messages.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(100);

pub(super) const AUTH_SETTINGS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"12345678"}
"#;

pub(super) fn killed_consumer_releases_its_message(cx: &Context<'_>) {
    cx.set_up("NORMAL");
    let receipt = cx.open("producer").send(&cx.message("hello", json!({})));
    let process = Driver::start(cx.driver.client);
    let victim = process.open(cx.arguments("push", &Value::Null)).expect("push");
    assert_eq!(victim.next_callback()["id"], receipt["id"]);
    let survivor = cx.open("push");
    victim.abandon();
    drop(process);
    assert_eq!(survivor.consume(1)[0]["id"], receipt["id"]);
}

/// A producer, a push consumer and a simple consumer of one client library, which keep running through server faults.
pub(super) struct Workload<'a> {
    cx: Context<'a>,
    producer: Client<'a>,
    push: Client<'a>,
    simple: Client<'a>,
    /// The bodies of the acknowledged sends that the push consumer has not accepted yet.
    missing_in_push: BTreeSet<String>,
    /// The bodies of the acknowledged sends that the simple consumer has not acknowledged yet.
    missing_in_simple: BTreeSet<String>,
    /// The message for which the push consumer's listener is blocked.
    held: Option<Value>,
    sent: usize,
}

impl<'a> Workload<'a> {
    /// Starts a workload for each driver. Both consumers of each have an unacknowledged message.
    pub(super) fn start_all(cluster: &'a Addresses, drivers: &'a [Arc<Driver>]) -> Vec<Self> {
        let contexts = drivers.iter().map(|driver| Context::new("recover", cluster, driver));
        in_parallel(contexts.map(|cx| (cx.name.clone(), cx)), Self::start)
    }

    fn start(cx: Context<'a>) -> Self {
        cx.set_up("NORMAL");
        let simple_group = format!("{}-simple", cx.name);
        cx.create_group(&simple_group, json!({}));
        let open = |kind, overrides| retry("a client's start", || cx.driver.open(cx.arguments(kind, &overrides)));
        let producer = open("producer", Value::Null);
        let push = open("push", Value::Null);
        let simple = open("simple", json!({"group": simple_group}));
        let (missing_in_push, missing_in_simple) = Default::default();
        let mut workload = Self { cx, producer, push, simple, missing_in_push, missing_in_simple, held: None, sent: 0 };
        workload.send();
        workload.held = Some(workload.push.next_callback_within(RECOVERY_TIMEOUT));
        wait_for("a message", RECOVERY_TIMEOUT, || workload.receive().pop());
        workload
    }

    /// Asserts that the workloads of `clients` can send again, and that they receive every acknowledged message.
    pub(super) fn assert_all_recover(workloads: &mut [Self], clients: &[GrpcClient]) {
        let selected = workloads.iter_mut().filter(|workload| clients.contains(&workload.cx.driver.client));
        in_parallel(selected.map(|workload| (workload.cx.name.clone(), workload)), Self::assert_recovers);
    }

    fn assert_recovers(&mut self) {
        // The client sends this acknowledgment to the endpoints that delivered the message.
        if let Some(message) = self.held.take() {
            self.accept(&message);
        }
        (0..3).for_each(|_| self.send());
        // Delivery is at least once, so duplicates are allowed.
        while !self.missing_in_push.is_empty() {
            self.accept(&self.push.next_callback_within(RECOVERY_TIMEOUT));
        }
        wait_for("the simple consumer to receive every message", RECOVERY_TIMEOUT, || {
            for message in self.receive() {
                if self.simple.try_call("ack", json!({"message": message["handle"]})).is_ok() {
                    self.missing_in_simple.retain(|body| message["body"] != *body);
                }
            }
            self.missing_in_simple.is_empty().then_some(())
        });
    }

    fn send(&mut self) {
        self.sent += 1;
        let body = format!("message {}", self.sent);
        retry("a send", || self.producer.try_call("send", json!({"message": self.cx.message(&body, json!({}))})));
        self.missing_in_push.insert(body.clone());
        self.missing_in_simple.insert(body);
    }

    fn receive(&self) -> Vec<Value> {
        let messages =
            retry("a receive", || self.simple.try_call("receive", json!({"max": 32, "invisibleSeconds": 10})));
        messages.as_array().expect("messages").clone()
    }

    fn accept(&mut self, message: &Value) {
        self.push.resolve(message, true);
        self.missing_in_push.retain(|body| message["body"] != *body);
    }
}

/// Runs `task` for each item, in a thread with the item's name.
fn in_parallel<T: Send, R: Send>(items: impl Iterator<Item = (String, T)>, task: fn(T) -> R) -> Vec<R> {
    thread::scope(|scope| {
        let spawn = |(name, item)| thread::Builder::new().name(name).spawn_scoped(scope, move || task(item));
        let threads: Vec<_> = items.map(|item| spawn(item).expect("start a thread")).collect();
        threads.into_iter().map(|thread| thread.join().expect("a workload failed")).collect()
    })
}

/// Repeats an operation until it succeeds, as an application does during an outage.
fn retry<T>(description: &str, operation: impl Fn() -> Result<T, String>) -> T {
    let mut is_first_error = true;
    wait_for(&format!("{description} to succeed"), RECOVERY_TIMEOUT, || match operation() {
        Ok(result) => Some(result),
        Err(error) => {
            if std::mem::take(&mut is_first_error) {
                eprintln!("{}: retrying {description} after: {error}", thread::current().name().unwrap_or_default());
            }
            // Back off, so that failing calls do not take the CPU from the election.
            thread::sleep(Duration::from_millis(250));
            None
        }
    })
}

/// Creates the user `alice`, who may use the topics and groups whose names start with `signed`, but not `private`.
pub(super) fn create_user(cluster: &Addresses) {
    for line in [
        "createUser -u alice -p s3cret",
        "createAcl -s User:alice -r Topic:signed*,Group:signed* -a Pub,Sub",
        "updateTopic -t private",
    ] {
        cluster.admin(&format!("{line} -b {}", cluster.masters[0]));
    }
}

pub(super) fn only_signed_and_permitted_requests_succeed(cx: &Context<'_>) {
    for line in ["updateTopic -t", "updateSubGroup -g"] {
        cx.cluster.admin(&format!("{line} {} -b {}", cx.name, cx.cluster.masters[0]));
    }
    for (topic, user, secret, reason) in [
        (cx.name.as_str(), "alice", "wrong", "signature"),
        (&cx.name, "bob", "s3cret", "not found"),
        ("private", "alice", "s3cret", "no permission"),
    ] {
        let arguments = cx.arguments("producer", &json!({"topics": [topic], "user": user, "secret": secret}));
        let message = json!({"message": {"topic": topic, "body": "refused"}});
        let result = cx.driver.open(arguments).and_then(|producer| producer.try_call("send", message));
        let expected = match cx.driver.client {
            GrpcClient::Java | GrpcClient::Go => reason,
            // These clients log the server's reason, and report only that the route query failed.
            GrpcClient::Node | GrpcClient::Python => "route",
        };
        assert!(result.as_ref().is_err_and(|error| error.contains(expected)), "{user} on {topic}: {result:?}");
    }
    let alice = json!({"user": "alice", "secret": "s3cret"});
    let consumer = cx.open_with("push", &alice);
    cx.open_with("producer", &alice).send(&cx.message("accepted", json!({})));
    assert_eq!(bodies(&consumer.consume(1)), ["accepted"]);
}
