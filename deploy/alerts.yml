# Prometheus alert rules for a Greenroom cluster. Add this file to `rule_files`.
# docs/metrics.md describes the metrics. The thresholds are starting points.
groups:
  - name: greenroom
    rules:
      # A failed scrape ends all series of a node, which resolves every other alert about it. This
      # one stays until the node returns, or leaves the targets.
      - alert: GreenroomNodeDown
        expr: >
          up == 0
          and on (job) count by (job) (last_over_time(greenroom_members{state="alive"}[7d]))
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not answer its scrapes."
          description: Restart it. If it is a voter, the cluster tolerates one failure less.
          runbook: docs/runbooks/nodes.md

      # Discovery can drop the targets of dead nodes. After you remove a cluster, silence this for a
      # week.
      - alert: GreenroomClusterDown
        expr: >
          count by (job) (last_over_time(greenroom_members{state="alive"}[7d]))
          unless count by (job) (greenroom_members{state="alive"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No node of {{ $labels.job }} reports metrics."
          description: All nodes are down, or Prometheus cannot reach them. No other alert can fire.
          runbook: docs/runbooks/nodes.md

      # The others notice a voter whose target is gone, even if nothing is written.
      - alert: GreenroomVoterMissing
        expr: max by (job) (greenroom_voters_missing) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} voters of {{ $labels.job }} are not running."
          description: '"greenroom members" shows which. Restart or replace them before another fails.'
          runbook: docs/runbooks/nodes.md

      - alert: GreenroomComponentDown
        expr: greenroom_component_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.component }} on {{ $labels.instance }} has stopped or does not respond."
          description: Check the node's log and disk. The component's other metrics are out of date.
          runbook: docs/runbooks/nodes.md

      - alert: GreenroomNodeImpaired
        expr: greenroom_node_impaired == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} fails a check of its disks, stores or links."
          description: Its log says which. Healthy nodes, if there are any, have taken over its work.
          runbook: docs/runbooks/nodes.md

      - alert: GreenroomClockOffset
        expr: greenroom_clock_offset_seconds >= 5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value }} s from that of most nodes."
          description: Synchronize it. Durable timers follow the other nodes, but your own code may not.

      - alert: GreenroomRaftNoLeader
        expr: greenroom_raft_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Log {{ $labels.group }} has no leader on {{ $labels.instance }}."
          description: The node cannot write to the log. Check that it reaches a majority of the replicas.
          runbook: docs/runbooks/nodes.md

      - alert: GreenroomRaftFrequentElections
        expr: increase(greenroom_raft_elections_total[15m]) > 5
        labels:
          severity: warning
        annotations:
          summary: "Log {{ $labels.group }} keeps electing leaders."
          description: Look for overloaded hosts and packet loss, or raise the election timeouts.

      - alert: GreenroomRaftFollowerLagging
        expr: greenroom_raft_max_follower_lag_entries > 1000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A replica of log {{ $labels.group }} is {{ $value }} entries behind."
          description: "GET /cluster on {{ $labels.instance }} shows which replica is down or slow."

      # The mean works whether the histogram is exported with buckets or as a summary.
      - alert: GreenroomRaftSlowFsync
        expr: >
          rate(greenroom_raft_fsync_duration_seconds_sum[5m])
          / rate(greenroom_raft_fsync_duration_seconds_count[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Writes to log {{ $labels.group }} on {{ $labels.instance }} take over 100 ms."
          description: Every command waits for these writes. Move the journal to a faster disk.

      - alert: GreenroomMembersSuspected
        expr: greenroom_members{state="suspect"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps suspecting other members."
          description: Look for overloaded hosts and packet loss.

      # Assumes that each cluster is scraped by its own job.
      - alert: GreenroomMembershipDiffers
        expr: >
          min by (job) (sum without (state) (greenroom_members))
          < count by (job) (greenroom_members{state="alive"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A node of {{ $labels.job }} sees fewer members than there are nodes running."
          description: The network is partitioned, or the nodes have formed separate clusters.

      - alert: GreenroomPeersDisconnected
        expr: greenroom_peers{state="disconnected"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reconnect to a peer."
          description: The "connection failed" warnings in its log give the cause.

      - alert: GreenroomShardsUnassigned
        expr: greenroom_shards_unassigned > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows no owner for shards of {{ $labels.name }}."
          description: Their actors or entities are unavailable. Check that a node hosts the type, and the log of the shard coordinator.

      - alert: GreenroomSagasStuck
        expr: greenroom_sagas_stuck > 0
        labels:
          severity: warning
        annotations:
          summary: "Sagas of {{ $labels.orchestrator }} on {{ $labels.instance }} cannot be compensated."
          description: Find them with "greenroom sagas list", fix the cause, and resume them.
          runbook: docs/runbooks/work.md

      - alert: GreenroomTransactionInDoubt
        expr: greenroom_transactions_in_doubt_max_age_seconds > 60
        labels:
          severity: critical
        annotations:
          summary: "A transaction of {{ $labels.participant }} has been in doubt for over a minute."
          description: It holds its locks until it is decided. Restart or reconnect its coordinator.

      # With several databases, the nodes stay ready.
      - alert: GreenroomDatabaseDown
        expr: min by (job, name) (greenroom_postgres_up) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A node cannot use the PostgreSQL database for shards {{ $labels.name }}."
          description: Its entities and sagas are unavailable. Look for "PostgreSQL readiness check failed" in the logs.
          runbook: docs/runbooks/nodes.md

      - alert: GreenroomWritesStalled
        expr: max by (job, name) (greenroom_entity_unwritten_age_seconds) > 10
        labels:
          severity: critical
        annotations:
          summary: "The store does not acknowledge the writes of {{ $labels.name }}."
          description: Their commands fail. The log of the node and `greenroom status` have the cause.
          runbook: docs/runbooks/nodes.md

      - alert: GreenroomDiskFilling
        expr: >-
          greenroom_disk_available_bytes - greenroom_disk_reserve_bytes
            < 0.5 * (greenroom_disk_capacity_bytes - greenroom_disk_reserve_bytes)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} has used half of the space outside of its reserve."
          description: Repairing or replacing the node needs room for a second copy. Enlarge the disk, or delete entities.
          runbook: docs/runbooks/nodes.md#disks

      - alert: GreenroomDiskFull
        expr: greenroom_disk_available_bytes < greenroom_disk_reserve_bytes
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} has only its reserve left."
          description: If it stores entities, all nodes refuse to add data. Enlarge the disk, or delete entities.
          runbook: docs/runbooks/nodes.md#disks

      - alert: GreenroomReplicaDamaged
        expr: greenroom_raft_damaged > 0 or increase(greenroom_raft_repairs_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "A file of the log {{ $labels.group }} on {{ $labels.instance }} is or was damaged."
          description: Check the disk. If "greenroom verify" keeps failing, no voter can repair it, so restore a backup.
          runbook: docs/runbooks/nodes.md#disks

      - alert: GreenroomMessagesParked
        expr: sum by (job, name) (greenroom_entity_parked) > 0
        labels:
          severity: warning
        annotations:
          summary: "Messages or timers of the entities {{ $labels.name }} are parked."
          description: Find them with "greenroom parked list", fix the cause, and retry or discard them.
          runbook: docs/runbooks/work.md#undelivered-messages

      - alert: GreenroomBacklogOld
        expr: max by (job, name) (greenroom_entity_backlog_age_seconds) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A message or timer of the entities {{ $labels.name }} has waited for over five minutes."
          description: Its recipient is slow or unavailable. Look for "the recipient of a message is unavailable" in the logs.
          runbook: docs/runbooks/work.md#undelivered-messages

      # While the table cannot be read, its backlog is unknown, so the failures count too.
      - alert: GreenroomInboxStalled
        expr: >
          max by (job) (greenroom_inbox_backlog_age_seconds) > 300
          or sum by (job) (rate(greenroom_inbox_failures_total[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A row of the inbox has waited for over five minutes, or its table cannot be read."
          description: Look for "cannot take the rows of the inbox" in the logs, and for parked messages with "greenroom parked list".
          runbook: docs/runbooks/work.md#undelivered-messages

      # The size of the backlog would not show this: it includes timers, which do not count toward
      # the limit, and one sender is refused at a tenth of the limit.
      - alert: GreenroomCommandsRefused
        expr: sum by (job, name) (rate(greenroom_entity_refusals_total[5m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "The entities {{ $labels.name }} refuse commands, because too many of their messages are undelivered or a disk is full."
          description: Look for parked messages with "greenroom parked list", and for slow recipients.
          runbook: docs/runbooks/work.md#undelivered-messages

      - alert: GreenroomProjectionFailing
        expr: sum by (job, name) (greenroom_projection_failing_shards) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The projection {{ $labels.name }} keeps failing."
          description: Its failing shards make no progress. "greenroom projections list" shows the error.
          runbook: docs/runbooks/work.md#projections

      # Each node is checked alone, so that a pause that has reached only some shards hides less.
      - alert: GreenroomProjectionLagging
        expr: >
          max by (job, name)
          (greenroom_projection_lag_seconds unless greenroom_projection_paused_shards > 0) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The projection {{ $labels.name }} is over five minutes behind."
          description: Check with "greenroom projections list" whether it is catching up.
          runbook: docs/runbooks/work.md#projections

      # A rolling upgrade that adds or drops a projection causes this for a while.
      - alert: GreenroomProjectionAbsent
        expr: max by (job, name) (greenroom_entity_absent_projections) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A projection of the entities {{ $labels.name }} is registered, but some or all nodes do not run it."
          description: Events are kept for it. Start it on each node, or use "greenroom projections remove".
          runbook: docs/runbooks/work.md#projections

      # Relative to the lifetime, which may be an hour or a year. By default, SPIRE renews a
      # certificate when half of it is left, and cert-manager when a third is left.
      - alert: GreenroomCertificateExpiring
        expr: >
          greenroom_certificate_expiry_timestamp_seconds - time()
          < 0.2 * (greenroom_certificate_expiry_timestamp_seconds
          - greenroom_certificate_not_before_timestamp_seconds)
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} has less than 20% of its lifetime left."
          description: Renew it, or look for "failed to reload TLS credentials" in the node's log.
          runbook: docs/runbooks/nodes.md#renewing-certificates

      - alert: GreenroomCertificateExpired
        expr: greenroom_certificate_expiry_timestamp_seconds < time()
        labels:
          severity: critical
        annotations:
          summary: "The certificate of {{ $labels.instance }} has expired."
          description: Open connections still work, but the node cannot make new ones or restart.
          runbook: docs/runbooks/nodes.md#renewing-certificates
