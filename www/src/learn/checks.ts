// The tests that show what the cards state. A test is named by its file in the repository and by its function; www/test/lessons.test.ts looks
// whether it is there.

import type { CardName } from "./cards.ts";

export type Check = readonly [file: string, test: string];

/** A statement from textbooks: the test that verifies it, and the file in Apache's repository that contradicts it, if there is one. */
export interface Saying {
  readonly check: Check;
  readonly source?: string;
}

const deployments = "tests/cluster/tests/cluster/deployments.rs";
const cluster = "tests/cluster/tests/cluster/main.rs";
const clients = "tests/cluster/tests/cluster/clients.rs";
const copies = "tests/cluster/tests/cluster/replication.rs";
const sends = "core/client/src/tests/sends.rs";
const modes = "tests/sim/src/lab/preset_tests.rs";

/** The tests for each table cell, by row. The first column contains row names, which need no test. */
export const CELLS: Readonly<Partial<Record<CardName, readonly (readonly Check[])[]>>> = {
  // The tests verify only the column about the NameServer. The other column describes ZooKeeper, which this project does not contain.
  q7: [
    [[modes, "partitioned_namesrv_converges_after_healing"]],
    [[deployments, "name_servers_learn_routes_promptly_and_independently"]],
    [[deployments, "cluster_works_with_one_of_three_name_servers"]],
    [[deployments, "name_servers_learn_routes_promptly_and_independently"]],
    [["tests/tests/memory.rs", "idle_broker_is_small"]],
    [[deployments, "name_servers_learn_routes_promptly_and_independently"]],
    [["core/namesrv/src/routes.rs", "route_lasts_until_last_address_is_removed"]],
    [["tests/tests/clients.rs", "features_work_with_official_java_clients"]],
    [[sends, "first_send_requests_route_then_heartbeats"]],
  ],
  q9: [
    [["core/broker/src/state/tables/topics.rs", "auto_creation_requires_inheritable_template"], ["core/client/src/message.rs", "queues_sort_and_print_as_in_java"]],
    [[sends, "sends_are_round_robin_across_brokers"], ["core/client/src/route_table.rs", "queues_are_filtered_by_permission_and_master_and_sorted"]],
    [[cluster, "sends_round_robin_over_brokers_and_survive_broker_failure"], [deployments, "broker_failure_does_not_block_other_queues"]],
    [["core/broker/src/tests/initial_offsets.rs", "new_group_reads_new_topic_from_start_on_large_log"], ["core/src/allocate.rs", "every_queue_has_one_owner"]],
    [[clients, "order_is_preserved_within_queue_only"], ["core/broker/src/tests/send_and_pull.rs", "sent_messages_are_pulled_in_order"]],
  ],
};

export const SAYINGS = {
  q6: {
    layers: { check: ["xtask/src/tidy.rs", "client_does_not_depend_on_the_server"] },
    copies: { check: [copies, "slave_replicates_everything_and_serves_reads_without_master"], source: "docs/en/Deployment.md" },
    stateless: { check: [deployments, "name_servers_learn_routes_promptly_and_independently"] },
  },
  q7: {
    apart: { check: [deployments, "name_servers_learn_routes_promptly_and_independently"] },
    agree: { check: [modes, "partitioned_namesrv_converges_after_healing"] },
    enough: { check: [deployments, "cluster_works_with_one_of_three_name_servers"] },
  },
  q8: {
    roles: { check: [copies, "slave_replicates_everything_and_serves_reads_without_master"] },
    safe: { check: [modes, "unreplicated_messages_are_lost_with_async_master_disk"], source: "docs/en/Deployment.md" },
    modes: { check: [copies, "sync_master_reports_whether_message_is_replicated"] },
    switches: { check: ["tests/cluster/tests/cluster/raft.rs", "leader_failover_loses_no_messages"], source: "docs/en/Deployment.md" },
  },
  q9: {
    stores: { check: ["core/store/src/recovery/tests/mod.rs", "missing_or_truncated_queues_are_rebuilt"], source: "docs/en/Design_Store.md" },
    many: { check: [cluster, "sends_round_robin_over_brokers_and_survive_broker_failure"] },
    work: { check: ["tests/tests/clusters.rs", "consumers_process_disjoint_queues_concurrently"] },
    order: { check: ["tests/sim/tests/guarantees/order.rs", "per_key_order_survives_rebalances_and_restarts"] },
  },
  q10: {
    parts: { check: ["core/client/src/message.rs", "queues_sort_and_print_as_in_java"] },
  },
  q11: {
    registers: { check: [deployments, "name_servers_learn_routes_promptly_and_independently"] },
    asks: { check: [sends, "routes_in_use_are_refreshed_every_thirty_seconds"] },
    looks: {
      check: ["core/namesrv/src/tests.rs", "inactive_broker_expires_after_two_minutes_with_scans_every_ten_seconds"],
      source: "common/src/main/java/org/apache/rocketmq/common/namesrv/NamesrvConfig.java",
    },
    drops: { check: [cluster, "broker_is_removed_on_disconnect_or_heartbeat_timeout"] },
  },
  q12: {
    way: { check: [sends, "first_send_requests_route_then_heartbeats"] },
    turns: { check: [sends, "sends_are_round_robin_across_brokers"] },
    avoids: {
      check: ["core/client/src/producer/select_queue.rs", "failed_or_slow_broker_is_avoided_temporarily"],
      source: "client/src/main/java/org/apache/rocketmq/client/latency/MQFaultStrategy.java",
    },
  },
} as const satisfies Readonly<Partial<Record<CardName, Readonly<Record<string, Saying>>>>>;

type Sayings = typeof SAYINGS;

/** The text of each statement; with a second sentence that corrects it, if it is not entirely true. */
export type SayingWords = { readonly [Card in keyof Sayings]: { readonly [Name in keyof Sayings[Card]]: string | readonly [says: string, but: string] } };
