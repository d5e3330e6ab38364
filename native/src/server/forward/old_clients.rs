//! Recognizes the clients that a front door cannot fully serve, and describes them to the operator.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use skylark_core::wire::codes::request as rc;
use skylark_core::wire::frame::Frame;
use skylark_core::wire::names::is_name_char;

use super::handshake::text;

/// Apache numbers its versions in order: ten of each digit, each after its snapshot.
const V4_0_0: i32 = 213;
/// The first Java client that does not use the VIP port by default.
const V4_5_1: i32 = 315;
/// The first Java client whose requests name their broker.
const V4_9_5: i32 = 403;
/// A client sends several heartbeats at its start, and then one for each broker every 30 s.
const VIP_TIMEOUT: Duration = Duration::from_secs(25);

pub(super) const REMEDY: &str =
    "use Java client 4.9.8 or later, or a gRPC or Skylark client, or keep all of the group's topics on one broker";

/// Lists a client in the status of the front door's broker, and returns whether it is new there.
pub(crate) type Reporter = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Returns whether the sender cannot name the broker of every queue.
pub(super) fn omits_brokers(frame: &Frame<'_>) -> bool {
    frame.language().name() == "GO" || is_java_before(frame, V4_9_5)
}

fn is_java_before(frame: &Frame<'_>, version: i32) -> bool {
    frame.language().name() == "JAVA" && (V4_0_0..version).contains(&frame.version())
}

/// Describes the sender of a request whose broker is ambiguous, if it is a consumer.
pub(super) fn describe_ambiguous(frame: &Frame<'_>, ip: IpAddr) -> Option<String> {
    let group = text(frame, "consumerGroup")
        .filter(|_| matches!(frame.code(), rc::PULL_MESSAGE | rc::QUERY_CONSUMER_OFFSET))?;
    let group: String = group.chars().filter(|c| is_name_char(*c)).take(255).collect();
    Some(format!(
        "{} in group {group}: its requests through the front door name no broker; {REMEDY}",
        describe(frame, ip)
    ))
}

/// Notices a client that sends only its heartbeats to the front door, and everything else to the port minus 2.
#[derive(Default)]
pub(super) struct VipWatch {
    first_heartbeat: Option<Instant>,
    uses_this_port: bool,
}

impl VipWatch {
    /// Returns the description of such a client.
    pub(super) fn on_request(&mut self, frame: &Frame<'_>, ip: IpAddr) -> Option<String> {
        if self.uses_this_port || !is_java_before(frame, V4_5_1) {
            return None;
        }
        self.uses_this_port = matches!(
            frame.code(),
            rc::SEND_MESSAGE_V2 | rc::SEND_BATCH_MESSAGE | rc::GET_CONSUMER_LIST_BY_GROUP | rc::PULL_MESSAGE
        );
        let is_stuck = frame.code() == rc::HEART_BEAT
            && self.first_heartbeat.get_or_insert_with(Instant::now).elapsed() > VIP_TIMEOUT;
        is_stuck.then(|| format!(
            "{}: it sends the front door only heartbeats, so it probably uses the VIP port; call setVipChannelEnabled(false), or use Java client 4.9.8 or later",
            describe(frame, ip)
        ))
    }
}

fn describe(frame: &Frame<'_>, ip: IpAddr) -> String {
    if !is_java_before(frame, V4_9_5) {
        return format!("the {} client at {}", frame.language().name(), ip.to_canonical());
    }
    let release = (frame.version() - V4_0_0 + 1) / 2;
    format!("Java client 4.{}.{} at {}", release / 10, release % 10, ip.to_canonical())
}
