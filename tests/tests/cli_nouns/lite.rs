//! Tests the commands that create and inspect lite topics and lite consumer groups.

use serde_json::json;

use super::{Cli, column, has_row};

/// On two brokers, a LITE topic stays on one, and every command finds its lite topics there.
pub fn check_lite_topics(cli: Cli<'_>) {
    let created = cli.json("topic create inbox --type lite --retention 2d --lite-expiration 90m --broker broker-b");
    let attributes = json!({ "lite.topic.expiration": "90", "message.type": "LITE", "reserve.time": "48" });
    assert_eq!(created["brokers"][0]["after"]["attributes"], attributes);
    cli.wait_until("admin topicRoute -t inbox", "/0/broker", "broker-b");
    assert!(cli.text("topic create inbox --queues 2").contains("2 queues on broker-b"));
    cli.fails("topic create inbox --type LITE --broker broker-a", 1, "already on broker-b");
    assert_eq!(column(&cli.json("topic create other --type LITE")["brokers"], "broker"), ["broker-a"]);
    cli.fails("topic update inbox --retention 30m", 2, "a whole number of hours");

    for lite in ["alice", "alice", "alina", "bob"] {
        cli.text(&format!("produce inbox hello --lite {lite}"));
    }
    let listed = cli.json("topic lite inbox --prefix al");
    assert_eq!((&listed["total"], &listed["truncated"]), (&json!(3), &json!(false)));
    assert_eq!(column(&listed["liteTopics"], "name"), ["alice", "alina"]);
    assert_eq!(cli.json("topic lite inbox --limit 2")["truncated"], true);
    assert!(has_row(&cli.text("topic lite inbox alice"), "alice 0 2 2"));
    cli.fails("topic lite inbox carol", 1, "has no lite topic carol");
    cli.fails("topic lite inbox a@b", 1, "invalid lite topic name");
    cli.fails("topic lite absent", 1, "absent");

    cli.text("group create workers --attribute lite.bind.topic=inbox --attribute lite.sub.wildcard=true");
    cli.fails("group create workers --attribute lite.bind.topic=other", 1, "skylark group update");
    cli.wait_until("group describe workers", "/lag", 4);
    assert!(has_row(&cli.text("group describe workers"), "alice 2"));
    let reset = cli.json("group reset workers --to latest --yes");
    assert_eq!((&reset["skipped"], &reset["replayed"]), (&json!(4), &json!(0)));
    assert_eq!(cli.json("group describe workers")["lag"], 0);
    let reset = cli.json("group reset workers --to earliest --yes");
    assert_eq!((&reset["skipped"], &reset["replayed"]), (&json!(0), &json!(4)));
    let reset = cli.text("group reset workers --to latest --yes");
    assert!(has_row(&reset, "inbox broker-b - - - 0 4") && reset.contains("Reset all lite topics of"), "{reset}");
    let reset = cli.text("group reset workers --to earliest -t %LMQ%$inbox$alice --yes");
    assert!(has_row(&reset, "%LMQ%$inbox$alice broker-b 0 2 0 2 0") && reset.contains("Reset 1 lite topic"), "{reset}");
    assert_eq!(cli.json("group describe workers")["lag"], 2);
    assert_eq!(cli.json("group reset workers --to 1h -t %LMQ%$inbox$bob --yes")["replayed"], 1);
    cli.fails("group reset workers --to earliest -t %LMQ%$inbox$carol --yes", 1, "not found");

    let brokers = cli.json("admin getBrokerLiteInfo -c DefaultCluster -d");
    assert_eq!(column(&brokers, "currentLmqNum"), [0, 3]);
    assert_eq!(brokers[1]["groupMeta"], json!({ "inbox": ["workers"] }));
    assert_eq!(cli.json("admin getParentTopicInfo -p inbox")[0]["ttl"], 90);
    assert_eq!(cli.json("admin getLiteTopicInfo -p inbox -l alice -s")[0]["topicOffset"]["maxOffset"], 2);
    assert_eq!(cli.json("admin getLiteClientInfo -p inbox -g workers -c nobody")[0]["liteTopicCount"], -1);
    assert_eq!(cli.json("admin getLiteGroupInfo -p inbox -g workers -k 1")[0]["lagCountTopK"][0]["liteTopic"], "alice");
    assert!(cli.text("admin triggerLiteDispatch -p inbox -g workers").contains("on 1 broker"));

    cli.text("admin updateSubGroup -c DefaultCluster -g workers --attributes +lite.sub.client.quota=5");
    let updated = cli.json("group update workers --attribute lite.sub.wildcard=");
    let attributes = json!({ "lite.bind.topic": "inbox", "lite.sub.client.quota": "5" });
    assert_eq!(updated["brokers"][1]["after"]["attributes"], attributes);
    cli.text("group delete workers --yes");

    cli.text("topic create feed --broker broker-b");
    cli.text("produce feed hello --lite alice");
    assert_eq!(cli.json("topic create feed")["brokers"][1]["after"]["attributes"], json!({}));
    assert_eq!(cli.json("topic lite feed")["broker"], "broker-b");
    cli.text("topic delete feed --yes");
}
