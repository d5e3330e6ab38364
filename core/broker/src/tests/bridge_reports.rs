//! Tests of the reports that make bridges visible.

use serde_json::Value;

use super::metrics::{assert_lines, scrape};
use super::*;
use crate::limits::bridge_reports::MAX_BRIDGES;
use skylark_core::config::Hold;
use skylark_core::prelude::*;
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus, BridgedTopic, Direction};
use skylark_core::wire::request::{Admin, Body, BridgeRequest, Group};

const GROUP: &str = "SKYLARK_BRIDGE_shop";

fn status(name: &str, state: BridgeState) -> Vec<u8> {
    let error = (!state.is_up()).then(|| "no \"route\"".into());
    let source = "T".into();
    let destination = "all".into();
    let lag = Some(3);
    let age_ms = Some(500);
    let topic = BridgedTopic { source, destination, state, lag, age_ms, error, copied: 9, ..BridgedTopic::default() };
    BridgeStatus { name: name.into(), remote: "tcp://center:9876".into(), topics: [topic].into() }.encode()
}

impl World {
    fn report(&mut self, name: &str, state: BridgeState) -> Option<Reply<ChunkSlice>> {
        let group = format!("SKYLARK_BRIDGE_{name}");
        let status = status(name, state);
        self.request(Request::Bridge(BridgeRequest::Report { group: &group, status: Body(&status) }))
    }

    fn bridge_history(&mut self) -> Vec<u8> {
        let Some(Reply::Body(body)) = self.request(Request::Admin(Admin::History { since: None })) else {
            panic!("expected a history");
        };
        body
    }

    fn bridge_states(&mut self) -> Vec<BridgeState> {
        let bridges = BridgeStatus::decode_history(&self.bridge_history()).expect("a valid history");
        bridges.iter().map(|bridge| bridge.topics[0].state).collect()
    }
}

#[test]
fn a_report_appears_in_the_metrics_and_its_age_keeps_growing() {
    let mut world = World::plain();
    assert_eq!(world.report("shop", BridgeState::Offline), Some(Reply::Done));
    world.advance(2000);
    let labels = r#"@,bridge="shop",direction="out",source="T",destination="all""#;
    assert_lines(
        &scrape(&mut world.broker, world.now),
        &[
            &format!("skylark_bridge_up{{{labels}}} 0"),
            &format!("skylark_bridge_state{{{labels},state=\"offline\"}} 1"),
            &format!("skylark_bridge_state{{{labels},state=\"synced\"}} 0"),
            &format!("skylark_bridge_lag_messages{{{labels}}} 3"),
            &format!("skylark_bridge_lag_milliseconds{{{labels}}} 2500"),
            &format!(r#"skylark_bridge_last_error{{{labels},error="no \"route\""}} 1"#),
            &format!("skylark_bridge_messages_total{{{labels},outcome=\"copied\"}} 9"),
        ],
    );
}

#[test]
fn only_changes_between_up_and_down_are_events() {
    use BridgeState::{Connecting, Copying, Offline, Paused, Synced};
    let mut world = World::plain();
    for state in [Connecting, Copying, Synced, Connecting, Synced, Offline, Connecting, Paused, Copying] {
        world.report("shop", state);
        world.advance(1000);
    }
    world.broker.handle_closed(world.now, ConnId(1));
    let history: Value = serde_json::from_slice(&world.bridge_history()).expect("valid JSON");
    let events = history["events"].as_array().expect("a list").iter().filter(|event| event["subject"] == "shop");
    let events: Vec<_> = events.map(|event| format!("{} {}", event["kind"], event["detail"])).collect();
    assert_eq!(
        events,
        [r#""bridgeUp" """#, r#""bridgeDown" "no \"route\"""#, r#""bridgeUp" """#, r#""bridgeDown" """#]
    );
}

#[test]
fn a_silent_bridge_is_stopped_until_its_group_is_deleted() {
    let mut world = World::plain();
    let config = format!(r#"{{"groupName":"{GROUP}"}}"#);
    world.request(Request::Group(Group::Update { config: Body(config.as_bytes()) }));
    world.report("shop", BridgeState::Synced);
    world.advance(30_000);
    assert_eq!(world.bridge_states(), [BridgeState::Synced]);
    world.advance(5000);
    assert_eq!(world.bridge_states(), [BridgeState::Stopped]);
    world.request(Request::Group(Group::Delete { group: GROUP, clean_offset: true }));
    assert_eq!(world.bridge_states(), []);
}

#[test]
fn reports_are_bounded_and_must_match_their_group() {
    let mut world = World::plain();
    let other = status("other", BridgeState::Synced);
    let refusal = world.expect_refusal(Request::Bridge(BridgeRequest::Report { group: GROUP, status: Body(&other) }));
    assert_eq!(refusal.code, Code::INVALID_PARAMETER);
    for index in 0..MAX_BRIDGES {
        assert_eq!(world.report(&format!("b{index}"), BridgeState::Synced), Some(Reply::Done));
    }
    assert!(matches!(world.report("late", BridgeState::Synced), Some(Reply::Refused(_))));
    world.broker.handle_closed(world.now, ConnId(1));
    assert_eq!(world.report("late", BridgeState::Synced), Some(Reply::Done));
    assert_eq!(world.broker.bridges.0.len(), MAX_BRIDGES);
}

#[test]
fn a_hold_whose_bridge_never_reports_is_a_stopped_bridge() {
    let hold = Some(Hold { group: GROUP.into(), topics: ["T".into()].into() });
    let mut world = World::new(BrokerConfig { hold, ..BrokerConfig::default() });
    assert_eq!(world.bridge_states(), [BridgeState::Connecting]);
    world.advance(35_000);
    assert_eq!(world.bridge_states(), [BridgeState::Stopped]);
    world.report("shop", BridgeState::Synced);
    assert_eq!(world.bridge_states(), [BridgeState::Synced]);
}

#[test]
fn inbound_losses_are_listed_once_and_outlive_the_bridge() {
    let mut world = World::plain();
    // The bridge restarts after its third report.
    for lost in [5, 5, 7, 0, 1] {
        let topic = BridgedTopic { direction: Direction::In, source: "T".into(), lost, ..BridgedTopic::default() };
        let status = BridgeStatus { name: "shop".into(), remote: String::new(), topics: [topic].into() }.encode();
        world.request(Request::Bridge(BridgeRequest::Report { group: GROUP, status: Body(&status) }));
    }
    assert!(matches!(&world.losses()[..], [loss] if loss.starts_with("lost 8 messages of topic T")));
}
