# Unit tests of the alert rules: promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="skylark-broker",instance="b0"}'
        values: 1x9 0x50
      - series: 'up{job="other",instance="x"}'
        values: 0x60
    alert_rule_test:
      - {alertname: SkylarkServerDown, eval_time: 11m, exp_alerts: []}
      - alertname: SkylarkServerDown
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, job: skylark-broker, instance: b0}
            exp_annotations:
              summary: "Prometheus cannot scrape b0. Check the process, its certificate and the credentials."

  - interval: 1m
    input_series:
      - series: 'skylark_ready{cluster="c",node_id="a",instance="b0"}'
        values: 1x9 stale
    alert_rule_test:
      - {alertname: SkylarkNoBrokerUp, eval_time: 10m, exp_alerts: []}
      - alertname: SkylarkNoBrokerUp
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No broker reports metrics. Check the brokers and the scrape configuration."

  - interval: 1m
    input_series:
      - series: 'skylark_master{cluster="c",node_id="a",instance="b0"}'
        values: 1x9 stale
      - series: 'skylark_master{cluster="c",node_id="a",instance="b1"}'
        values: 0x60
    alert_rule_test:
      - {alertname: SkylarkNoMaster, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkNoMaster
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, node_id: a}
            exp_annotations:
              summary: "a has no master and accepts no sends. Start the missing nodes, or promote a slave."

  - interval: 1m
    input_series:
      - series: 'skylark_ready{cluster="c",node_id="a",instance="b0"}'
        values: 1x9 0x50
    alert_rule_test:
      - {alertname: SkylarkBrokerNotReady, eval_time: 14m, exp_alerts: []}
      - alertname: SkylarkBrokerNotReady
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a, instance: b0}
            exp_annotations:
              summary: "b0 is not ready. Its /readyz endpoint gives the reason."

  - interval: 1m
    input_series:
      - series: 'skylark_ready{cluster="c",node_id="a",instance="b0"}'
        values: 0x20
      - series: 'skylark_registered{cluster="c",node_id="a",instance="b0"}'
        values: 0x20
      - series: 'skylark_retired{cluster="c",node_id="a",instance="b0"}'
        values: 1x20
    alert_rule_test:
      - {alertname: SkylarkBrokerNotReady, eval_time: 16m, exp_alerts: []}
      - {alertname: SkylarkBrokerNotRegistered, eval_time: 16m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: 'skylark_registered{cluster="c",node_id="a",instance="b0"}'
        values: 1x9 0x50
    alert_rule_test:
      - {alertname: SkylarkBrokerNotRegistered, eval_time: 11m, exp_alerts: []}
      - alertname: SkylarkBrokerNotRegistered
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, node_id: a, instance: b0}
            exp_annotations:
              summary: "No NameServer lists b0. Check namesrvAddr, tls.enable and the broker's log."

  - interval: 1m
    input_series:
      - series: 'skylark_master{cluster="c",node_id="a",instance="b0"}'
        values: 1x60
      - series: 'skylark_master{cluster="c",node_id="a",instance="b1"}'
        values: 0x60
      - series: 'skylark_raft_tolerated_failures{cluster="c",node_id="a",instance="b0"}'
        values: 1x9 0x50
      - series: 'skylark_raft_tolerated_failures{cluster="c",node_id="a",instance="b1"}'
        values: 0x60
    alert_rule_test:
      - {alertname: SkylarkRaftNoRedundancy, eval_time: 14m, exp_alerts: []}
      - alertname: SkylarkRaftNoRedundancy
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a, instance: b0}
            exp_annotations:
              summary: "One more failure stops a. Run `skylark admin haStatus` to find the missing node."

  - interval: 1m
    input_series:
      - series: 'skylark_raft_term{cluster="c",node_id="a",instance="b0"}'
        values: 1 2 3 4 4x20 5+1x20
    alert_rule_test:
      - {alertname: SkylarkRaftFrequentElections, eval_time: 15m, exp_alerts: []}
      - alertname: SkylarkRaftFrequentElections
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a}
            exp_annotations:
              summary: "a keeps electing leaders. Check the network and disks, or raise raftElectionTimeoutMs."

  - interval: 1m
    input_series:
      - series: 'skylark_slave_behind_bytes{cluster="c",node_id="a",instance="b0",slave="s"}'
        values: 1000x9 300000000x50
    alert_rule_test:
      - {alertname: SkylarkReplicaLagging, eval_time: 19m, exp_alerts: []}
      - alertname: SkylarkReplicaLagging
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a, instance: b0, slave: s}
            exp_annotations:
              summary: "Replica s of a lags by more than 256 MiB. Check its network and disk."

  - interval: 1m
    input_series:
      - series: 'skylark_disk_used_percent{cluster="c",node_id="a",instance="b0"}'
        values: 80x9 81x50
    alert_rule_test:
      - {alertname: SkylarkDiskFilling, eval_time: 19m, exp_alerts: []}
      - alertname: SkylarkDiskFilling
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a, instance: b0}
            exp_annotations:
              summary: "The disk of b0 is over 80% full. Enlarge it, or release the backlogs that `skylark status` names."

  - interval: 1m
    input_series:
      - series: 'skylark_backlog_bytes{cluster="c",node_id="a",instance="b0",topic="T",consumer_group="G"}'
        values: 2048x19 4096x40
      - series: 'skylark_backlog_limit_bytes{cluster="c",node_id="a",instance="b0",topic="T",consumer_group="G"}'
        values: 4096x60
    alert_rule_test:
      - {alertname: SkylarkBacklogKept, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkBacklogKept
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a, instance: b0, topic: T, consumer_group: G}
            exp_annotations:
              summary: "a keeps 2kiB of topic T for group G. `skylark status` has its share of the store, and the command that releases it."
      - {alertname: SkylarkBacklogNearlyFull, eval_time: 19m, exp_alerts: []}
      - alertname: SkylarkBacklogNearlyFull
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, node_id: a, instance: b0, topic: T, consumer_group: G}
            exp_annotations:
              summary: "a refuses sends to topic T, or soon will. `skylark status` has the command that releases its backlog."

  - interval: 1m
    input_series:
      - series: 'skylark_history_bytes{cluster="c",node_id="a",instance="b0"}'
        values: 70x9 71x50
      - series: 'skylark_history_limit_bytes{cluster="c",node_id="a",instance="b0"}'
        values: 100x60
    alert_rule_test:
      - {alertname: SkylarkHistoryFilling, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkHistoryFilling
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a, instance: b0}
            exp_annotations:
              summary: "History takes over 70% of its space on b0. Add space, or lower a topic's retention."

  - interval: 1m
    input_series:
      - series: 'skylark_disk_full{cluster="c",node_id="a",instance="b0"}'
        values: 0x9 1x50
    alert_rule_test:
      - {alertname: SkylarkDiskFull, eval_time: 10m, exp_alerts: []}
      - alertname: SkylarkDiskFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, node_id: a, instance: b0}
            exp_annotations:
              summary: "b0 rejects sends because its disk is full. Free space on it."

  - interval: 1m
    input_series:
      - series: 'rocketmq_rpc_latency_milliseconds_count{cluster="c",node_id="a",instance="b0",request_code="send_message_v2",response_code="system_busy"}'
        values: 0x9 100+100x50
      - series: 'rocketmq_rpc_latency_milliseconds_count{cluster="c",node_id="a",instance="b0",request_code="pull_message",response_code="pull_not_found"}'
        values: 0+1000x60
      - series: 'rocketmq_rpc_latency_milliseconds_count{cluster="c",node_id="ok",request_code="send_message",response_code="success"}'
        values: 0+100x60
      - series: 'rocketmq_rpc_latency_milliseconds_count{cluster="c",node_id="ok",request_code="send_message",response_code="system_busy"}'
        values: 0+1x60
    alert_rule_test:
      - {alertname: SkylarkSendsFailing, eval_time: 14m, exp_alerts: []}
      - alertname: SkylarkSendsFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a}
            exp_annotations:
              summary: "Over 5% of the sends to a fail. The dashboard shows the response codes."

  - interval: 1m
    input_series:
      - series: 'skylark_consumer_waiting_milliseconds{cluster="c",node_id="a",instance="b0",consumer_group="g",topic="t"}'
        values: 0x9 400000x50
    alert_rule_test:
      - {alertname: SkylarkConsumerLagging, eval_time: 19m, exp_alerts: []}
      - alertname: SkylarkConsumerLagging
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, consumer_group: g, topic: t}
            exp_annotations:
              summary: "Group g is over 5 minutes behind on t. Check its consumers."

  - interval: 1m
    input_series:
      - series: 'rocketmq_send_to_dlq_messages_total{cluster="c",node_id="a",instance="b0",consumer_group="g",topic="t",is_system="false"}'
        values: _x10 1x29 2x20
    alert_rule_test:
      - {alertname: SkylarkDeadLetters, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkDeadLetters
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, consumer_group: g, topic: t}
            exp_annotations:
              summary: "Group g gave up on messages of t. Inspect its dead-letter queue."
      - {alertname: SkylarkDeadLetters, eval_time: 30m, exp_alerts: []}
      - alertname: SkylarkDeadLetters
        eval_time: 41m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, consumer_group: g, topic: t}
            exp_annotations:
              summary: "Group g gave up on messages of t. Inspect its dead-letter queue."

  - interval: 1m
    input_series:
      - series: 'skylark_log_full{instance="b0"}'
        values: 0x9 1x20
    alert_rule_test:
      - {alertname: SkylarkLogFull, eval_time: 10m, exp_alerts: []}
      - alertname: SkylarkLogFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, instance: b0}
            exp_annotations:
              summary: "b0 refuses sends because held messages fill its log. Restore the bridge, or raise maxLogBytes."

  - interval: 1m
    input_series:
      - series: 'skylark_refused_sends_total{cluster="c",node_id="a",topic="orders"}'
        values: 0x9 3x40
    alert_rule_test:
      - {alertname: SkylarkSendsRefused, eval_time: 30m, exp_alerts: []}
      - alertname: SkylarkSendsRefused
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a}
            exp_annotations:
              summary: "a refused sends because its log was full. Check the bridge, or raise maxLogBytes."

  - interval: 1m
    input_series:
      - series: 'skylark_dropped_messages_total{cluster="c",node_id="a",topic="orders"}'
        values: 0x9 20x40
    alert_rule_test:
      - {alertname: SkylarkMessagesDropped, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkMessagesDropped
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, node_id: a, topic: orders}
            exp_annotations:
              summary: "a dropped held messages of orders. Restore the bridge, or raise maxLogBytes."

  - interval: 1m
    input_series:
      - series: 'skylark_unacknowledged_lost_messages{cluster="c",node_id="a"}'
        values: 20x9 0x9
    alert_rule_test:
      - alertname: SkylarkMessagesLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, node_id: a}
            exp_annotations:
              summary: "a lost messages. Run skylark status for the groups and causes."
      - {alertname: SkylarkMessagesLost, eval_time: 12m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: 'skylark_bridge_lag_milliseconds{bridge="shop",direction="out",source="orders",destination="orders"}'
        values: 0+60000x40
    alert_rule_test:
      - {alertname: SkylarkBridgeLagging, eval_time: 19m, exp_alerts: []}
      - alertname: SkylarkBridgeLagging
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, bridge: shop, direction: out, source: orders}
            exp_annotations:
              summary: "Bridge shop is over 15 minutes behind on orders. Run `skylark status` for its last error."

  - interval: 1m
    input_series:
      - {series: 'skylark_edge_health{cluster="c",node_id="a",edge="shop"}', values: 4x30}
      - {series: 'skylark_edge_health{cluster="c",node_id="b",edge="shop"}', values: 0x9 4x20}
      - {series: 'skylark_edge_lost_messages_total{cluster="c",node_id="b",edge="shop"}', values: 0x5 3x24}
    alert_rule_test:
      - {alertname: SkylarkEdgeUnhealthy, eval_time: 19m, exp_alerts: []}
      - alertname: SkylarkEdgeUnhealthy
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, edge: shop}
            exp_annotations:
              summary: "Edge shop is offline, failing or behind. Run `skylark edge describe shop`."
      - alertname: SkylarkEdgeLostMessages
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, edge: shop}
            exp_annotations:
              summary: "Messages were deleted before edge shop copied them. Run `skylark edge describe shop`."
      - {alertname: SkylarkEdgeLostMessages, eval_time: 25m, exp_alerts: []}

  # Broker a has lost one node, b is entirely down, and r was removed from the scrape configuration.
  - interval: 1m
    input_series:
      - {series: 'skylark_master{cluster="c",node_id="a",instance="a0"}', values: 1x60}
      - {series: 'skylark_master{cluster="c",node_id="a",instance="a1"}', values: 0x9 stale}
      - {series: 'skylark_master{cluster="c",node_id="b",instance="b0"}', values: 1x9 stale}
      - {series: 'skylark_master{cluster="c",node_id="r",instance="r0"}', values: 1x9 stale}
      - {series: 'up{job="skylark-broker",instance="a1"}', values: 1x9 0x50}
      - {series: 'up{job="skylark-broker",instance="b0"}', values: 1x9 0x50}
    alert_rule_test:
      - {alertname: SkylarkNoMaster, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkNoMaster
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, node_id: b}
            exp_annotations:
              summary: "b has no master and accepts no sends. Start the missing nodes, or promote a slave."

  - interval: 1m
    input_series:
      - {series: 'skylark_refused_sign_ins_total{instance="b0",reason="unknown_user"}', values: 0x9 1+1x20}
      - {series: 'skylark_refused_sign_ins_total{instance="b0",reason="bad_signature"}', values: 0 1x30}
      - {series: 'skylark_refused_sign_ins_total{instance="b0",reason="no_credentials"}', values: 0+9x30}
      - {series: 'skylark_refused_sign_ins_total{instance="b0",reason="token"}', values: 0+1x30}
      - {series: 'skylark_tokens_total{instance="b0",result="accepted"}', values: 0+10x9 90x20}
    alert_rule_test:
      - {alertname: SkylarkSignInsRefused, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkSignInsRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: b0, reason: unknown_user}
            exp_annotations:
              summary: "b0 keeps refusing sign-ins (unknown_user). Read its log, and run `skylark status`."
          - exp_labels: {severity: warning, instance: b0, reason: token}
            exp_annotations:
              summary: "b0 keeps refusing sign-ins (token). Read its log, and run `skylark status`."

  - interval: 1m
    input_series:
      - series: 'skylark_consumer_recent_failures{cluster="c",consumer_group="g"}'
        values: 3x20
      - series: 'skylark_consumer_recent_deliveries{cluster="c",consumer_group="g"}'
        values: 13x9 12x10
      - series: 'skylark_consumer_blocked_milliseconds{cluster="c",consumer_group="g"}'
        values: 39999x9 40000x10
      - series: 'skylark_consumer_conflict{cluster="c",consumer_group="g"}'
        values: 0x9 1x10
      - series: 'rocketmq_broker_permission{cluster="c",node_id="a",instance="b0"}'
        values: 6x9 4x10
      - series: 'skylark_master{cluster="c",node_id="a",instance="b0"}'
        values: 1x20
    alert_rule_test:
      - {alertname: SkylarkConsumerFailing, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkConsumerFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, consumer_group: g}
            exp_annotations:
              summary: "Group g fails its deliveries. `skylark group describe` shows the errors."
      - {alertname: SkylarkConsumerBlocked, eval_time: 9m, exp_alerts: []}
      - alertname: SkylarkConsumerBlocked
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: c, consumer_group: g}
            exp_annotations:
              summary: "One message blocks a queue of group g. `skylark status` names it."
      - {alertname: SkylarkSubscriptionConflict, eval_time: 14m, exp_alerts: []}
      - alertname: SkylarkSubscriptionConflict
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, consumer_group: g}
            exp_annotations:
              summary: "Group g can miss messages. Give its consumers the same subscriptions."
      - {alertname: SkylarkBrokerReadOnly, eval_time: 14m, exp_alerts: []}
      - alertname: SkylarkBrokerReadOnly
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: c, node_id: a}
            exp_annotations:
              summary: "a is read-only. `skylark status` has the command that allows writes."

  - name: a certificate reaches its last 30 days
    interval: 1m
    input_series:
      - {series: 'skylark_certificate_expiry_timestamp_seconds{instance="b0", kind="ca"}', values: "2592300x10"}
    alert_rule_test:
      - {alertname: SkylarkCertificateExpiring, eval_time: 4m, exp_alerts: []}
      - alertname: SkylarkCertificateExpiring
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: b0, kind: ca}
            exp_annotations:
              summary: "The ca file of b0 expires within 30 days. Run `skylark config renew`."
