//! Token authentication. A token of the fake cluster is `subject.expiry`, with the expiry in ms on the servers' clock.

use skylark_core::prelude::*;
use skylark_core::wire::names::READER_GROUP;

use super::*;

/// Returns the provider's response at the given server time, or `None` if it hangs.
type Provider = Box<dyn FnMut(u64) -> Option<Result<String, String>>>;

struct Device {
    world: World,
    provider: Provider,
    /// The times of the calls to the provider, in ms.
    calls: Vec<u64>,
}

fn lasting(ms: u64) -> Provider {
    Box::new(move |now| Some(Ok(format!("alice.{}", now + ms))))
}

impl Device {
    fn new(provider: Provider) -> Self {
        let mut world = World::new(&["a"]).topic("T", 1);
        world.cluster.accepts_tokens = true;
        world.client.use_tokens();
        Self { world, provider, calls: Vec::new() }
    }

    /// Starts a device that reads topic `T` and has received its first message.
    fn reading(provider: Provider) -> Self {
        let mut device = Self::new(provider);
        let options = SubscribeOptions { broadcast: true, ..SubscribeOptions::default() };
        device.world.client.subscribe(device.world.time(), READER_GROUP, "T", options).unwrap();
        device.advance(100);
        device.expect_delivery("first");
        device
    }

    /// Advances time while the provider responds and the servers close the connections whose tokens have expired.
    fn advance(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.world.advance(50);
            let now = self.world.now.0 / 1_000 + self.world.cluster.slept_ms;
            while let Some(index) = self.world.events.iter().position(|event| *event == Event::TokenNeeded) {
                self.world.events.remove(index);
                self.calls.push(now);
                if let Some(token) = (self.provider)(now) {
                    self.world.client.provide_token(self.world.time(), token.as_deref().map_err(String::as_str));
                    self.world.run();
                }
            }
            for (conn, address) in self.world.conns.clone() {
                if self.world.cluster.token_expiries.get(&conn).is_some_and(|expiry| *expiry <= now) {
                    self.world.disconnect(&address);
                }
            }
        }
    }

    fn send(&mut self, message: OutgoingMessage, timeout: u64) -> SendId {
        let options = SendOptions { timeout: Some(timeout), ..SendOptions::default() };
        self.world.client.send(self.world.time(), "P", message, &options).unwrap()
    }

    fn expect_delivery(&mut self, body: &str) {
        self.world.put("a", "T", 0, "", body);
        assert_eq!(bodies(&self.world.delivered()), [body]);
    }

    fn connect(&mut self) -> Result<AdminResponse, ClientError> {
        self.world.client.admin(self.world.time(), AdminRequest::Connect).unwrap();
        self.advance(20_000);
        let result = self.world.events.iter().find_map(|event| match event {
            Event::Admin { result, .. } => Some(result.clone()),
            _ => None,
        });
        result.expect("the call has completed")
    }

    fn token_errors(&self) -> Vec<&str> {
        let errors = self.world.events.iter().filter_map(|event| match event {
            Event::TokenError { error } => Some(error.message.as_str()),
            _ => None,
        });
        errors.collect()
    }
}

#[test]
fn connections_authenticate_first_and_refresh_without_reconnecting() {
    let mut device = Device::reading(lasting(60_000));
    assert_eq!(device.world.client.subject(), Some("alice"));
    for address in [NAMESRV.to_owned(), device.world.address("a")] {
        assert_eq!(device.world.cluster.log.iter().find(|entry| entry.address == address).unwrap().summary, "token");
    }
    device.advance(600_000);
    device.expect_delivery("later");
    assert_eq!((device.world.dials, device.token_errors()), (2, Vec::new()));
    assert!(
        device.calls.windows(2).all(|calls| (37_000..46_000).contains(&(calls[1] - calls[0]))),
        "{:?}",
        device.calls
    );
    assert!(!format!("{:?}", device.world.client).contains("alice."), "debug output omits the token");
}

#[test]
fn connect_names_the_cause_of_a_token_failure() {
    let cases: [(Option<Result<String, String>>, &str); 5] = [
        (Some(Err("HTTP 503".into())), "the token provider failed: HTTP 503"),
        (Some(Ok(" \n".into())), "empty token"),
        (Some(Ok("x".repeat(17_000))), "more than 16 KiB"),
        (Some(Ok("alice.1".into())), "the token has expired"),
        (None, "no token within 10 s"),
    ];
    for (response, part) in cases {
        let mut device = Device::new(Box::new(move |_| response.clone()));
        let error = device.connect().unwrap_err();
        assert!(error.kind == ErrorKind::Token && error.message.contains(part), "{error}");
        assert_eq!((device.calls.len(), device.world.conns.len()), (1, 0), "an idle client does not retry");
    }
}

#[test]
fn server_without_tokens_is_named_and_gets_no_other_request() {
    let mut device = Device::new(lasting(60_000));
    device.world.cluster.accepts_tokens = false;
    let id =
        device.world.client.send(device.world.time(), "P", OutgoingMessage::new("T", "x"), &SendOptions::default());
    device.advance(4_000);
    let error = device.world.sent(id.unwrap()).unwrap_err();
    assert!(error.kind == ErrorKind::Token && error.message.contains("Apache RocketMQ has none"), "{error}");
    assert!(
        device.world.cluster.log.len() <= 4 && device.world.cluster.log.iter().all(|entry| entry.summary == "token")
    );
}

#[test]
fn connect_waits_for_a_slow_provider() {
    let mut device = Device::new(Box::new(|_| None));
    let id = device.world.client.admin(device.world.time(), AdminRequest::Connect).unwrap();
    device.advance(8_000);
    device.world.client.provide_token(device.world.time(), Ok("alice.99000\n"));
    device.world.run();
    assert_eq!(device.world.events, [Event::Admin { id, result: Ok(AdminResponse::Done) }]);
}

#[test]
fn bad_provider_is_retried_with_backoff_and_the_reader_keeps_its_position() {
    let providers: [(Provider, &str); 5] = [
        (Box::new(|_| Some(Err("offline".into()))), "offline"),
        (Box::new(|_| None), "within 10 s"),
        (Box::new(|_| Some(Ok("alice.60050".into()))), "returned the current token"),
        (Box::new(|now| Some(Ok(format!("alice.{}", now - 1)))), "has expired"),
        (Box::new(|now| Some(Ok(format!("bob.{}", now + 60_000)))), "subject differs"),
    ];
    for (provider, part) in providers {
        let mut device = Device::reading(lasting(60_000));
        device.provider = provider;
        device.advance(70_000);
        device.world.put("a", "T", 0, "", "missed");
        let calls = device.calls.len();
        let dials = device.world.dials;
        device.advance(300_000);
        let calls = device.calls.len() - calls;
        let dials = device.world.dials - dials;
        assert!((5..=30).contains(&calls) && dials <= 120, "{part}: {calls} calls and {dials} dials in five minutes");
        assert!(device.token_errors().iter().any(|error| error.contains(part)), "{:?}", device.token_errors());
        let is_reported =
            |event: &Event| matches!(event, Event::ConsumerError { error, .. } if error.kind == ErrorKind::Token);
        assert!(device.world.events.iter().any(is_reported) && device.world.delivered().is_empty(), "{part}");
        device.provider = lasting(60_000);
        device.advance(40_000);
        assert_eq!(
            (bodies(&device.world.delivered()), device.world.client.subject()),
            (["missed"].into(), Some("alice"))
        );
    }
}

#[test]
fn provider_that_renews_shortly_before_expiry_causes_no_reconnect_or_error() {
    let mut device =
        Device::reading(Box::new(|now| Some(Ok(format!("alice.{}", ((now + 3_000) / 60_000 + 1) * 60_000)))));
    device.advance(300_000);
    device.expect_delivery("later");
    assert_eq!((device.world.dials, device.token_errors()), (2, Vec::new()));
}

#[test]
fn device_that_slept_past_expiry_gets_a_new_token_without_an_error() {
    // The monotonic clock stands still during sleep. The wall clock may or may not be correct afterward.
    for wall_jump in [7_200_000, 0] {
        let mut device = Device::reading(lasting(3_600_000));
        device.advance(10_000);
        device.world.cluster.slept_ms = 7_200_000;
        device.world.wall_jump = wall_jump;
        device.advance(50);
        device.world.put("a", "T", 0, "", "missed");
        device.advance(2_000);
        assert_eq!(bodies(&device.world.delivered()), ["missed"]);
        assert_eq!((device.calls.len(), device.token_errors()), (2, Vec::new()));
    }
}

#[test]
fn idle_token_producer_remembers_the_broker_of_its_lite_topics() {
    let mut device = Device::new(lasting(3_600_000));
    device.world.cluster.brokers.push(("b".into(), "10.0.0.9:10911".into()));
    let send = |device: &mut Device| {
        let message = OutgoingMessage::new("T", "x").lite("alice");
        let id = device.world.client.send(device.world.time(), "P", message, &SendOptions::default()).unwrap();
        device.advance(100_000);
        device.world.sent(id).map(|results| results[0].queue.broker.to_string()).map_err(|error| error.kind)
    };
    assert_eq!(send(&mut device), Ok("a".into()));
    device.world.cluster.brokers.remove(0);
    assert_eq!(send(&mut device), Err(ErrorKind::NoBroker));
}

#[test]
fn idle_token_producer_sends_nothing_and_closes_its_connections() {
    let mut device = Device::new(lasting(3_600_000));
    for _ in 0..2 {
        let message = OutgoingMessage::new("T", "x");
        let id = device.world.client.send(device.world.time(), "P", message, &SendOptions::default()).unwrap();
        device.advance(100_000);
        assert!(device.world.sent(id).is_ok() && device.world.conns.is_empty());
    }
    assert_eq!((device.world.count("beat"), device.calls.len()), (0, 1));
    let request = OutgoingMessage::new("T", "x").asks("1", "me", 1_000);
    device.world.client.send(device.world.time(), "P", request, &SendOptions::default()).unwrap();
    device.advance(100);
    assert!(device.world.count("beat") > 0, "the broker must know a client to pass it a reply");
}

#[test]
fn token_that_expires_during_an_outage_is_replaced_before_it_is_presented() {
    for outage in (4_000..12_000).step_by(500) {
        let mut device = Device::reading(lasting(4_000));
        let address = device.world.address("a");
        for address in [NAMESRV, &address] {
            device.world.cluster.dead.insert(address.to_owned());
            device.world.disconnect(address);
        }
        device.advance(outage);
        device.world.cluster.dead.clear();
        let id = device.send(OutgoingMessage::new("T", "x"), 3_000);
        device.advance(1_000);
        assert!(device.world.sent(id).is_ok(), "after {outage} ms");
        assert_eq!((device.world.cluster.expired_tokens, device.token_errors()), (0, Vec::new()), "after {outage} ms");
    }
}

#[test]
fn send_waits_for_the_quota_if_its_timeout_allows() {
    for lite in [None, Some("alice")] {
        let mut device = Device::new(lasting(3_600_000));
        device.world.cluster.send_interval_ms = 2_000;
        let ids = [("0", 60_000), ("1", 60_000), ("2", 60_000), ("3", 60_000), ("4", 60_000), ("late", 1_000)].map(
            |(body, timeout)| {
                let message = OutgoingMessage::new("T", body);
                device.send(if let Some(name) = lite { message.lite(name) } else { message }, timeout)
            },
        );
        device.advance(200);
        assert_eq!(
            device.world.sent(ids[5]).unwrap_err().reason,
            Some(skylark_core::wire::reason::Reason::ClientQuota)
        );
        assert_eq!(device.world.cluster.throttled_sends, 5, "no send is repeated early");
        device.advance(9_000);
        let offsets: Vec<_> = ids[..5].iter().map(|id| device.world.sent(*id).unwrap()[0].offset.unwrap()).collect();
        assert!(lite.is_none() || offsets == [0, 1, 2, 3, 4], "{offsets:?}");
    }
}

#[test]
fn connection_that_closes_during_a_refresh_names_the_token() {
    let mut device = Device::reading(lasting(10_000));
    device.world.cluster.silent.insert(device.world.address("a"));
    let options = SendOptions { timeout: Some(90_000), retries: Some(0), ..SendOptions::default() };
    let upload = OutgoingMessage::new("T", alloc::vec![0; 1 << 20]);
    let id = device.world.client.send(device.world.time(), "P", upload, &options).unwrap();
    device.advance(11_000);
    let error = device.world.sent(id).unwrap_err();
    assert!(error.message.contains("the token may have expired"), "{error}");
}

#[test]
fn refused_token_is_replaced_in_a_later_second() {
    let mut device = Device::new(Box::new(|_| Some(Ok("alice.0".into()))));
    device.send(OutgoingMessage::new("T", "x"), 5_000);
    device.advance(5_000);
    assert!(device.calls[1] - device.calls[0] >= 1_000, "{:?}", device.calls);
}
