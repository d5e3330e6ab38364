# Prometheus alert rules for Skylark. The names of the scrape jobs must start with "skylark".
groups:
  - name: skylark
    rules:
      - alert: SkylarkServerDown
        expr: up{job=~"skylark.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}. Check the process, its certificate and the credentials."

      - alert: SkylarkCertificateExpiring
        expr: skylark_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} file of {{ $labels.instance }} expires within 30 days. Run `skylark config renew`."

      - alert: SkylarkNoBrokerUp
        expr: absent(skylark_ready)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No broker reports metrics. Check the brokers and the scrape configuration."

      # A broker that is down reports nothing, so its last sample supplies its name.
      - alert: SkylarkNoMaster
        expr: |
          max by (cluster, node_id) (
            skylark_master or (0 * last_over_time(skylark_master[1d]) and on (instance) up{job=~"skylark.*"} == 0)
          ) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} has no master and accepts no sends. Start the missing nodes, or promote a slave."

      - alert: SkylarkBrokerNotReady
        expr: skylark_ready == 0 unless skylark_retired
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready. Its /readyz endpoint gives the reason."

      - alert: SkylarkBrokerNotRegistered
        expr: skylark_registered == 0 unless skylark_retired
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No NameServer lists {{ $labels.instance }}. Check namesrvAddr, tls.enable and the broker's log."

      - alert: SkylarkRaftNoRedundancy
        expr: skylark_raft_tolerated_failures == 0 and on (instance) skylark_master == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One more failure stops {{ $labels.node_id }}. Run `skylark admin haStatus` to find the missing node."

      # A rolling restart causes up to one election per node.
      - alert: SkylarkRaftFrequentElections
        expr: max by (cluster, node_id) (changes(skylark_raft_term[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_id }} keeps electing leaders. Check the network and disks, or raise raftElectionTimeoutMs."

      # The threshold is the default of haMaxGapNotInSync.
      - alert: SkylarkReplicaLagging
        expr: skylark_slave_behind_bytes > 256 * 1024 * 1024
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.slave }} of {{ $labels.node_id }} lags by more than 256 MiB. Check its network and disk."

      # Above 85% (diskSpaceCleanForciblyRatio), the broker deletes consumed messages before they expire.
      - alert: SkylarkDiskFilling
        expr: skylark_disk_used_percent > 80
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is over 80% full. Enlarge it, or release the backlogs that `skylark status` names."

      # A broker reports only the backlogs that are old or large.
      - alert: SkylarkBacklogKept
        expr: skylark_backlog_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_id }} keeps {{ $value | humanize1024 }}B of topic {{ $labels.topic }}{{ with $labels.consumer_group }} for group {{ . }}{{ end }}. `skylark status` has its share of the store, and the command that releases it."

      - alert: SkylarkBacklogNearlyFull
        expr: skylark_backlog_bytes >= 0.9 * skylark_backlog_limit_bytes
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} refuses sends to topic {{ $labels.topic }}, or soon will. `skylark status` has the command that releases its backlog."

      # Near the limit, the broker refuses sends to the topics with the most history.
      - alert: SkylarkHistoryFilling
        expr: skylark_history_bytes > 0.7 * skylark_history_limit_bytes
        labels: {severity: warning}
        annotations:
          summary: "History takes over 70% of its space on {{ $labels.instance }}. Add space, or lower a topic's retention."

      - alert: SkylarkDiskFull
        expr: skylark_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects sends because its disk is full. Free space on it."

      # The `or` covers a broker on which no send has succeeded.
      - alert: SkylarkSendsFailing
        expr: |
          (
            sum by (cluster, node_id) (rate(rocketmq_rpc_latency_milliseconds_count{request_code=~"send_(batch_)?message(_v2)?",response_code="success"}[5m]))
            or 0 * sum by (cluster, node_id) (rate(rocketmq_rpc_latency_milliseconds_count{request_code=~"send_(batch_)?message(_v2)?"}[5m]))
          ) / sum by (cluster, node_id) (rate(rocketmq_rpc_latency_milliseconds_count{request_code=~"send_(batch_)?message(_v2)?"}[5m])) < 0.95
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Over 5% of the sends to {{ $labels.node_id }} fail. The dashboard shows the response codes."

      # Some expired tokens and requests without credentials are normal on a public port.
      - alert: SkylarkSignInsRefused
        expr: |
          sum by (instance, reason) (rate(skylark_refused_sign_ins_total{reason!~"no_credentials|token"}[2m])) > 0
          or sum by (instance, reason) (rate(skylark_refused_sign_ins_total{reason="token"}[2m]))
            > on (instance) group_left sum by (instance) (rate(skylark_tokens_total{result="accepted"}[2m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing sign-ins ({{ $labels.reason }}). Read its log, and run `skylark status`."

      # The next two rules have the same limits as `skylark status` and the console.
      - alert: SkylarkConsumerFailing
        expr: |
          sum by (cluster, consumer_group) (skylark_consumer_recent_failures) >= 3
          and sum by (cluster, consumer_group) (skylark_consumer_recent_failures)
            >= 0.25 * sum by (cluster, consumer_group) (skylark_consumer_recent_deliveries)
          or max by (cluster, consumer_group) (
            sum by (cluster, consumer_group, topic) (skylark_subscription_recent_failures) >= 3
            and sum by (cluster, consumer_group, topic) (skylark_subscription_recent_failures)
              >= 0.25 * sum by (cluster, consumer_group, topic) (skylark_subscription_recent_deliveries)
          )
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.consumer_group }} fails its deliveries. `skylark group describe` shows the errors."

      - alert: SkylarkConsumerBlocked
        expr: max by (cluster, consumer_group) (skylark_consumer_blocked_milliseconds) >= 40 * 1000
        labels: {severity: critical}
        annotations:
          summary: "One message blocks a queue of group {{ $labels.consumer_group }}. `skylark status` names it."

      - alert: SkylarkSubscriptionConflict
        expr: max by (cluster, consumer_group) (skylark_consumer_conflict) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumer_group }} can miss messages. Give its consumers the same subscriptions."

      - alert: SkylarkBrokerReadOnly
        expr: min by (cluster, node_id) (rocketmq_broker_permission % 4 and on (instance) skylark_master == 1) < 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_id }} is read-only. `skylark status` has the command that allows writes."

      - alert: SkylarkConsumerLagging
        expr: max by (cluster, consumer_group, topic) (skylark_consumer_waiting_milliseconds) > 5 * 60 * 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumer_group }} is over 5 minutes behind on {{ $labels.topic }}. Check its consumers."

      # The counter first appears with the value 1, which `increase` alone would miss.
      - alert: SkylarkDeadLetters
        expr: |
          sum by (cluster, consumer_group, topic) (
            (rocketmq_send_to_dlq_messages_total unless rocketmq_send_to_dlq_messages_total offset 15m)
            or increase(rocketmq_send_to_dlq_messages_total[15m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumer_group }} gave up on messages of {{ $labels.topic }}. Inspect its dead-letter queue."

      - alert: SkylarkLogFull
        expr: skylark_log_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses sends because held messages fill its log. Restore the bridge, or raise maxLogBytes."

      - alert: SkylarkSendsRefused
        expr: sum by (cluster, node_id) (increase(skylark_refused_sends_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_id }} refused sends because its log was full. Check the bridge, or raise maxLogBytes."

      - alert: SkylarkMessagesDropped
        expr: max by (cluster, node_id, topic) (increase(skylark_dropped_messages_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} dropped held messages of {{ $labels.topic }}. Restore the bridge, or raise maxLogBytes."

      - alert: SkylarkMessagesLost
        expr: max by (cluster, node_id) (skylark_unacknowledged_lost_messages) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} lost messages. Run skylark status for the groups and causes."

      # Raise the threshold for sites that are often offline.
      - alert: SkylarkBridgeLagging
        expr: max by (bridge, direction, source) (skylark_bridge_lag_milliseconds) > 15 * 60 * 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Bridge {{ $labels.bridge }} is over 15 minutes behind on {{ $labels.source }}. Run `skylark status` for its last error."

      # An edge reports to each broker that it uses, and the best result counts. Exclude edges that are often offline.
      - alert: SkylarkEdgeUnhealthy
        expr: min by (cluster, edge, owner) (skylark_edge_health) >= 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Edge {{ $labels.edge }} is offline, failing or behind. Run `skylark edge describe {{ $labels.edge }}`."

      - alert: SkylarkEdgeLostMessages
        expr: max by (cluster, edge, owner) (increase(skylark_edge_lost_messages_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Messages were deleted before edge {{ $labels.edge }} copied them. Run `skylark edge describe {{ $labels.edge }}`."
