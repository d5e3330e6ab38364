//! Tests the diagnosis of states that are slow or hard to produce with real servers.

use serde_json::json;
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus, BridgedTopic};

use super::survey::{Details, Namesrv, ReplicaSet, Survey, SurveyedBroker};
use super::{Health, diagnose};
use super::{Problem, rank_by_count};
use crate::CommandError;
use skylark_core::wire::codes::Code;

/// Returns a responding broker. Each `key=value` word of `values` is both a setting and a runtime statistic.
fn broker(id: i64, values: &str, replication: serde_json::Value) -> SurveyedBroker {
    let pairs =
        || values.split(' ').filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect();
    let details = Details { runtime: pairs(), settings: pairs(), replication, ..Details::default() };
    SurveyedBroker { id, address: format!("host{id}:10911"), details: Ok(details) }
}

fn survey(brokers: Vec<SurveyedBroker>) -> Survey {
    let namesrv = Namesrv {
        settings: [].into(),
        address: "ns:9876".into(),
        brokers: Ok([].into()),
        topics: Ok([].into()),
        behind_door: None,
        remembered: Vec::new(),
    };
    let set = ReplicaSet { cluster: "c".into(), name: "a".into(), brokers, is_route_read_only: false };
    Survey { namesrvs: vec![namesrv], sets: vec![set], ..Survey::default() }
}

fn problems(brokers: Vec<SurveyedBroker>) -> (Health, Vec<&'static str>) {
    let diagnosis = diagnose(&survey(brokers));
    (diagnosis.health, diagnosis.problems.iter().map(|problem| problem.kind).collect())
}

#[test]
fn disk_usage_is_compared_with_the_brokers_thresholds() {
    let with = |values| problems(vec![broker(0, values, json!(null))]);
    assert_eq!(with("commitLogDiskRatio=0.85 consumeQueueDiskRatio=-1.0"), (Health::Healthy, vec![]));
    assert_eq!(with("commitLogDiskRatio=0.86"), (Health::Degraded, vec!["disk-nearly-full"]));
    let full = (Health::Unavailable, vec!["no-writable-broker", "disk-full"]);
    assert_eq!(with("commitLogDiskRatio=0.1 consumeQueueDiskRatio=0.91"), full);
    assert_eq!(with("commitLogDiskRatio=0.41 diskSpaceWarningLevelRatio=40"), full);
}

#[test]
fn failed_store_and_corrupt_log_are_reported() {
    let mut master = broker(0, "damagedRanges=2", json!(null));
    master.details.as_mut().expect("responding").unready_reason = Some("the store failed".into());
    assert_eq!(
        problems(vec![master]),
        (Health::Unavailable, vec!["no-writable-broker", "broker-not-ready", "corrupt-log"])
    );
}

#[test]
fn corrupt_kept_messages_are_not_blamed_on_the_log() {
    let master = broker(0, "damagedRanges=0 corruptKeptFiles=1", json!(null));
    assert_eq!(problems(vec![master]), (Health::Degraded, vec!["corrupt-kept-messages"]));
}

#[test]
fn a_store_plugin_is_reported_only_where_it_is_not_loaded() {
    let is_noted = |values| {
        let diagnosis = diagnose(&survey(vec![broker(0, values, json!(null))]));
        assert_eq!(diagnosis.health, Health::Healthy);
        diagnosis.notes.iter().any(|note| note.kind == "store-plugin")
    };
    assert!(is_noted("brokerVersionDesc=Skylark messageStorePlugIn=Tiered"));
    assert!(!is_noted("brokerVersionDesc=Skylark messageStorePlugIn="));
    assert!(!is_noted("brokerVersionDesc=V5_3_3 messageStorePlugIn=Tiered"));
}

#[test]
fn a_full_table_of_topics_or_groups_is_reported() {
    let check = |values| {
        let diagnosis = diagnose(&survey(vec![broker(0, values, json!(null))]));
        (diagnosis.health, diagnosis.notes.iter().any(|note| note.kind == "table-full"))
    };
    assert_eq!(check("topics=89 maxTopics=100"), (Health::Healthy, false));
    assert_eq!(check("topics=90 maxTopics=100"), (Health::Healthy, true));
    assert_eq!(check("topics=100 maxTopics=100"), (Health::Degraded, false));
    assert_eq!(check("groups=5 maxGroups=5"), (Health::Degraded, false));
}

#[test]
fn an_outdated_inner_secret_is_a_problem_if_a_replica_has_the_new_one() {
    let kinds = |slave| {
        let master = broker(0, "outdatedInnerCredentials=true", json!(null));
        problems(vec![master, broker(1, slave, json!(null))]).1
    };
    assert!(kinds("").contains(&"inner-secret-outdated"));
    assert!(!kinds("outdatedInnerCredentials=true").contains(&"inner-secret-outdated"));
}

#[test]
fn slave_that_does_not_replicate_is_reported() {
    let settings = "brokerRole=SYNC_MASTER inSyncReplicas=2 haMaxGapNotInSync=1024 commitLogMaxOffset=2000";
    let master = broker(0, settings, json!({ "haConnectionInfo": [] }));
    let slave = broker(1, "commitLogMaxOffset=976", json!(null));
    let expected = vec!["slave-lagging", "slave-disconnected", "too-few-replicas"];
    assert_eq!(problems(vec![master, slave]), (Health::Degraded, expected));
}

#[test]
fn default_master_without_a_slave_in_sync_is_reported() {
    for (is_in_sync, expected) in [(true, (Health::Healthy, vec![])), (false, (Health::Degraded, vec!["unreplicated"]))]
    {
        let settings = "brokerRole=SEMI_SYNC_MASTER haSlaves=10.0.0.2";
        let master = broker(0, settings, json!({ "haConnectionInfo": [{ "inSync": is_in_sync }] }));
        assert_eq!(problems(vec![master, broker(1, "", json!(null))]), expected);
    }
}

#[test]
fn lagging_and_recovering_members_are_reported() {
    let members = json!([
        { "id": "n0", "state": "leader" },
        { "id": "n1", "state": "follower", "lagBytes": 256 << 20 },
        { "id": "n2", "state": "recovering" },
    ]);
    let view = json!({ "raft": { "term": 2, "toleratedFailures": 0, "members": members } });
    let node = |id| broker(id, &format!("enableDLegerCommitLog=true dLegerSelfId=n{id}"), view.clone());
    assert_eq!(problems((0..3).map(node).collect()), (Health::Degraded, vec!["member-lagging"; 2]));
}

#[test]
fn lag_of_a_catch_up_comes_from_the_node_and_includes_kept_messages() {
    let members = json!([{ "id": "n0", "state": "leader" }, { "id": "n1", "state": "recovering", "lagBytes": 900 }]);
    let view = json!({ "raft": { "term": 2, "members": members } });
    let node =
        |id, values| broker(id, &format!("enableDLegerCommitLog=true dLegerSelfId=n{id} {values}"), view.clone());
    let nodes = vec![node(0, "commitLogMaxOffset=900"), node(1, "commitLogMaxOffset=600 missingKeptBytes=50")];
    let problems = diagnose(&survey(nodes)).problems;
    assert!(problems.iter().any(|problem| problem.message.ends_with("a lag of 350 bytes")), "{problems:?}");
}

#[test]
fn leader_without_a_majority_accepts_no_writes() {
    let node = |id, states: &[&str]| {
        let members = states.iter().enumerate().map(|(id, state)| json!({ "id": format!("n{id}"), "state": state }));
        let view = json!({ "raft": { "term": 2, "members": members.collect::<Vec<_>>() } });
        broker(id, &format!("enableDLegerCommitLog=true dLegerSelfId=n{id}"), view)
    };
    let silent = |id| SurveyedBroker {
        details: Err(CommandError::Unreachable("no response".into(), String::new())),
        ..node(id, &[])
    };
    let states = ["leader", "unreachable", "follower"];
    assert_eq!(problems(vec![node(0, &states), silent(1), node(2, &states)]), (Health::Degraded, vec!["member-down"]));

    let brokers = || vec![node(0, &states), silent(1), silent(2)];
    let expected = vec!["no-writable-broker", "no-quorum", "member-down", "member-down"];
    assert_eq!(problems(brokers()), (Health::Unavailable, expected));
    let survey = survey(brokers());
    assert!(diagnose(&survey).problems.iter().all(|problem| !problem.remedy.contains("removeMember")));
    assert_eq!(survey.sets[0].role(&survey.sets[0].brokers[1]), "follower");

    // A learner does not count, whether or not the leader can still identify it.
    for learner in ["learner", "unreachable"] {
        let states = ["leader", "unreachable", "follower", learner];
        assert_eq!(problems(vec![node(0, &states), node(2, &states)]), (Health::Degraded, vec!["member-down"; 2]));
    }
}

#[test]
fn members_of_an_apache_dledger_group_come_from_its_settings() {
    let settings = "enableDLegerCommitLog=true dLegerPeers=n0-a-0:1;n1-a-1:1;n2-a-2:1";
    let node = |id| broker(id, &format!("{settings} dLegerSelfId=n{id}"), json!(null));
    let tolerated = |nodes| diagnose(&survey((0..nodes).map(node).collect())).raft_groups[0].tolerated_failures;
    assert_eq!([tolerated(3), tolerated(2)], [1, 0]);
    assert_eq!(problems(vec![node(0), node(1)]), (Health::Degraded, vec!["member-down"]));

    let denied = SurveyedBroker {
        details: Err(CommandError::Refused(Code::NO_PERMISSION, None, "no permission".into())),
        ..node(0)
    };
    assert_eq!(problems(vec![denied, node(1), node(2)]), (Health::Unknown, vec!["unchecked"]));
}

#[test]
fn a_bridge_that_does_not_copy_and_a_full_log_are_reported() {
    use BridgeState::{Conflict, Copying, Offline, Paused, Stopped, Synced};
    let with = |id, values, states: &[BridgeState]| {
        let topics = states.iter().map(|state| BridgedTopic { state: *state, ..BridgedTopic::default() }).collect();
        let mut broker = broker(id, values, json!(null));
        let bridge = BridgeStatus { name: "shop".into(), remote: String::new(), topics };
        broker.details.as_mut().expect("responding").bridges.push(bridge);
        broker
    };
    assert_eq!(problems(vec![with(0, "droppedMessages=5", &[Synced, Copying])]), (Health::Healthy, vec![]));
    assert_eq!(problems(vec![with(0, "", &[Paused, Offline])]), (Health::Degraded, vec!["bridge-paused"]));
    assert_eq!(problems(vec![with(0, "", &[Conflict])]), (Health::Degraded, vec!["bridge-conflict"]));
    assert_eq!(problems(vec![with(0, "droppedMessages=5", &[Stopped])]).1, ["messages-dropped", "bridge-stopped"]);
    let full = (Health::Unavailable, vec!["no-writable-broker", "log-full", "bridge-offline"]);
    assert_eq!(problems(vec![with(0, "logFull=true", &[Offline])]), full);

    let mut offline = with(0, "", &[Offline, Offline]);
    let backlog = &mut offline.details.as_mut().expect("responding").bridges[0].topics[0];
    backlog.source = "orders".into();
    backlog.lag = Some(3);
    backlog.error = Some("refused".into());
    let mut found = Vec::new();
    super::bridges::check(&survey(vec![offline]), &mut found);
    assert!(found[0].message.ends_with("(topic orders): refused"));

    let survey = survey(vec![with(0, "", &[Stopped]), with(1, "", &[Synced])]);
    assert!(matches!(&super::bridges::collect(&survey)[..], [bridge] if bridge.topics[0].state == Synced));
}

#[test]
fn follower_that_is_cut_off_or_far_behind_does_not_count_toward_tolerated_failures() {
    for (lag, reason, expected) in [
        (0, None, (Health::Healthy, 1)),
        (256 << 20, None, (Health::Degraded, 0)),
        (0, Some("this node knows of no Raft leader"), (Health::Degraded, 0)),
        (0, Some("the store failed"), (Health::Degraded, 0)),
    ] {
        let members = json!([
            { "id": "n0", "state": "leader" },
            { "id": "n1", "state": "follower" },
            { "id": "n2", "state": "follower", "lagBytes": lag },
        ]);
        let view = json!({ "raft": { "term": 2, "toleratedFailures": 1, "members": members } });
        let mut nodes =
            [0, 1, 2].map(|id| broker(id, &format!("enableDLegerCommitLog=true dLegerSelfId=n{id}"), view.clone()));
        nodes[2].details.as_mut().expect("responding").unready_reason = reason.map(String::from);
        let survey = survey(nodes.into());
        let group = super::replication::RaftGroup::from_set(&survey.sets[0]).expect("a Raft group");
        assert_eq!((diagnose(&survey).health, group.tolerated_failures), expected, "{reason:?}");
    }
}

#[test]
fn notes_list_the_largest_lag_first() {
    let note = |(kind, count): (&'static str, u64)| Problem::degraded(kind, "", String::new(), "").with("count", count);
    let mut notes = [("group-lagging", 3), ("other", 1), ("group-lagging", 137), ("group-lagging", 143)].map(note);
    rank_by_count(&mut notes);
    assert_eq!(notes.map(|note| note.facts["count"].clone()), [143, 1, 137, 3]);
}

/// Returns the nodes of a Raft group that respond. `settings` applies to each.
fn raft_nodes(states: &[&str], settings: &str) -> Vec<SurveyedBroker> {
    let member = |(id, state)| json!({ "id": format!("n{id}"), "address": format!("host{id}:10912"), "state": state });
    let view = json!({ "raft": { "term": 2, "members": states.iter().enumerate().map(member).collect::<Vec<_>>() } });
    let node =
        |id| broker(id as i64, &format!("enableDLegerCommitLog=true dLegerSelfId=n{id} {settings}"), view.clone());
    (0..states.len()).filter(|id| states[*id] != "unreachable").map(node).collect()
}

#[test]
fn group_with_fewer_members_than_its_peers_promise_is_degraded() {
    let with = |members, peers| problems(raft_nodes(&["leader", "follower", "follower"][..members], peers));
    assert_eq!(with(2, "peers=a,b,c"), (Health::Degraded, vec!["too-few-members"]));
    assert_eq!(with(3, "peers=a,b,c,d,e"), (Health::Degraded, vec!["too-few-members"]));
    assert_eq!(with(3, "peers=a,b,c,d"), (Health::Healthy, vec![]));
    let notes = diagnose(&survey(raft_nodes(&["leader", "follower"], "peers="))).notes;
    assert!(notes.iter().any(|note| note.kind == "two-members" && note.is_warning), "{notes:?}");
}

/// Returns the number of reasons why `host` cannot stop.
fn obstacles(brokers: Vec<SurveyedBroker>, host: &str) -> Option<usize> {
    super::stop::obstacles(&survey(brokers), &|address| address.starts_with(host)).map(|reasons| reasons.len())
}

#[test]
fn raft_node_can_stop_if_a_majority_remains() {
    for (third, host, expected) in [
        ("follower", "host0", Some(0)),
        ("follower", "host1", Some(0)),
        ("follower", "host9", None),
        ("follower", "ns", Some(1)),
        ("unreachable", "host1", Some(1)),
        ("unreachable", "host2", Some(0)),
        ("recovering", "host0", Some(1)),
        ("learner", "host1", Some(1)),
        ("learner", "host2", Some(0)),
    ] {
        assert_eq!(obstacles(raft_nodes(&["leader", "follower", third], ""), host), expected, "{third} {host}");
    }
    let mut nodes = raft_nodes(&["leader", "follower", "follower"], "");
    nodes[2].details = Err(CommandError::Refused(Code::NO_PERMISSION, None, "no permission".into()));
    assert_eq!(obstacles(nodes, "host1"), Some(1), "an unchecked node must not count");
}

#[test]
fn slave_can_stop_unless_its_master_needs_it() {
    let pair = |settings| {
        vec![broker(0, settings, json!({ "haConnectionInfo": [{ "inSync": true }] })), broker(1, "", json!(null))]
    };
    assert_eq!(obstacles(pair("brokerRole=SEMI_SYNC_MASTER"), "host0"), Some(1));
    assert_eq!(obstacles(pair("brokerRole=SEMI_SYNC_MASTER"), "host1"), Some(0));
    assert_eq!(obstacles(pair("brokerRole=SYNC_MASTER inSyncReplicas=2"), "host1"), Some(1));
}
