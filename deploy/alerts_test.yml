# Unit tests of alerts.yml, for `promtool test rules`.
rule_files: [alerts.yml]
tests:
  - name: no alert fires for a healthy node
    interval: 1m
    input_series:
      - { series: 'greenroom_component_up{job="shop"}', values: 1x30 }
      - { series: 'greenroom_node_impaired{job="shop"}', values: 0x30 }
      - { series: 'greenroom_clock_offset_seconds{job="shop"}', values: 0x30 }
      - { series: 'greenroom_postgres_up{job="shop"}', values: 1x30 }
      - { series: 'greenroom_entity_unwritten_age_seconds{job="shop"}', values: 1x30 }
      - { series: 'greenroom_disk_capacity_bytes{job="shop"}', values: 100x30 }
      - { series: 'greenroom_disk_reserve_bytes{job="shop"}', values: 10x30 }
      - { series: 'greenroom_disk_available_bytes{job="shop"}', values: 60x30 }
      - { series: 'greenroom_raft_damaged{job="shop"}', values: 0x30 }
      - { series: 'greenroom_raft_repairs_total{job="shop"}', values: 1x30 }
      - { series: 'greenroom_entity_parked{job="shop"}', values: 0x30 }
      - { series: 'greenroom_entity_backlog_age_seconds{job="shop"}', values: 1x30 }
      - { series: 'greenroom_inbox_backlog_age_seconds{job="shop"}', values: 1x30 }
      - { series: 'greenroom_inbox_failures_total{job="shop"}', values: 7x30 }
      - { series: 'greenroom_entity_refusals_total{job="shop"}', values: 7x30 }
      - { series: 'greenroom_projection_failing_shards{job="shop"}', values: 0x30 }
      - { series: 'greenroom_projection_lag_seconds{job="shop"}', values: 1x30 }
      - { series: 'greenroom_projection_paused_shards{job="shop"}', values: 0x30 }
      - { series: 'greenroom_entity_absent_projections{job="shop"}', values: 0x30 }
      - { series: 'greenroom_raft_has_leader{job="shop"}', values: 1x30 }
      - { series: 'greenroom_raft_elections_total{job="shop"}', values: 1x30 }
      - { series: 'greenroom_raft_max_follower_lag_entries{job="shop"}', values: 3x30 }
      - { series: 'greenroom_raft_fsync_duration_seconds_sum{job="shop"}', values: 0+1x30 }
      - { series: 'greenroom_raft_fsync_duration_seconds_count{job="shop"}', values: 0+100x30 }
      - { series: 'greenroom_members{job="shop",state="alive"}', values: 1x30 }
      - { series: 'greenroom_members{job="shop",state="suspect"}', values: 0x30 }
      - { series: 'greenroom_peers{job="shop",state="disconnected"}', values: 0x30 }
      - { series: 'greenroom_shards_unassigned{job="shop"}', values: 0x30 }
      - { series: 'greenroom_sagas_stuck{job="shop"}', values: 0x30 }
      - { series: 'greenroom_transactions_in_doubt_max_age_seconds{job="shop"}', values: 1x30 }
      - { series: 'greenroom_certificate_not_before_timestamp_seconds{job="shop"}', values: 0x30 }
      - { series: 'greenroom_certificate_expiry_timestamp_seconds{job="shop"}', values: 3600x30 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 30m, exp_samples: [] }

  - name: every alert fires for a node that has every problem
    interval: 1m
    input_series:
      - { series: 'greenroom_component_up{job="shop"}', values: 0x30 }
      - { series: 'greenroom_node_impaired{job="shop"}', values: 1x30 }
      - { series: 'greenroom_clock_offset_seconds{job="shop"}', values: 60x30 }
      - { series: 'greenroom_raft_has_leader{job="shop"}', values: 0x30 }
      - { series: 'greenroom_raft_elections_total{job="shop"}', values: 0+1x30 }
      - { series: 'greenroom_raft_max_follower_lag_entries{job="shop"}', values: 5000x30 }
      - { series: 'greenroom_raft_fsync_duration_seconds_sum{job="shop"}', values: 0+50x30 }
      - { series: 'greenroom_raft_fsync_duration_seconds_count{job="shop"}', values: 0+100x30 }
      - { series: 'greenroom_members{job="shop",state="alive"}', values: 1x30 }
      - { series: 'greenroom_members{job="shop",state="suspect"}', values: 1x30 }
      - { series: 'greenroom_peers{job="shop",state="disconnected"}', values: 1x30 }
      - { series: 'greenroom_shards_unassigned{job="shop"}', values: 1x30 }
      - { series: 'greenroom_sagas_stuck{job="shop"}', values: 1x30 }
      - { series: 'greenroom_transactions_in_doubt_max_age_seconds{job="shop"}', values: 90x30 }
      - { series: 'greenroom_postgres_up{job="shop"}', values: 0x30 }
      - { series: 'greenroom_entity_unwritten_age_seconds{job="shop"}', values: 60x30 }
      - { series: 'greenroom_disk_capacity_bytes{job="shop"}', values: 100x30 }
      - { series: 'greenroom_disk_reserve_bytes{job="shop"}', values: 10x30 }
      - { series: 'greenroom_disk_available_bytes{job="shop"}', values: 5x30 }
      - { series: 'greenroom_raft_damaged{job="shop"}', values: 1x30 }
      - { series: 'greenroom_raft_repairs_total{job="shop"}', values: 1x30 }
      - { series: 'greenroom_entity_parked{job="shop"}', values: 1x30 }
      - { series: 'greenroom_entity_backlog_age_seconds{job="shop"}', values: 400x30 }
      - { series: 'greenroom_inbox_backlog_age_seconds{job="shop"}', values: 400x30 }
      - { series: 'greenroom_entity_refusals_total{job="shop"}', values: 0+1x30 }
      - { series: 'greenroom_projection_failing_shards{job="shop"}', values: 1x30 }
      - { series: 'greenroom_projection_lag_seconds{job="shop"}', values: 400x30 }
      - { series: 'greenroom_projection_paused_shards{job="shop"}', values: 0x30 }
      - { series: 'greenroom_entity_absent_projections{job="shop"}', values: 1x30 }
      - { series: 'greenroom_certificate_not_before_timestamp_seconds{job="shop"}', values: 0x30 }
      - { series: 'greenroom_certificate_expiry_timestamp_seconds{job="shop"}', values: 900x30 }
      - { series: 'greenroom_members{job="shop",instance="alone",state="alive"}', values: 1x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="GreenroomComponentDown"}', value: 1 }
          - { labels: '{alertname="GreenroomNodeImpaired"}', value: 1 }
          - { labels: '{alertname="GreenroomClockOffset"}', value: 1 }
          - { labels: '{alertname="GreenroomRaftNoLeader"}', value: 1 }
          - { labels: '{alertname="GreenroomRaftFrequentElections"}', value: 1 }
          - { labels: '{alertname="GreenroomRaftFollowerLagging"}', value: 1 }
          - { labels: '{alertname="GreenroomRaftSlowFsync"}', value: 1 }
          - { labels: '{alertname="GreenroomMembersSuspected"}', value: 1 }
          - { labels: '{alertname="GreenroomMembershipDiffers"}', value: 1 }
          - { labels: '{alertname="GreenroomPeersDisconnected"}', value: 1 }
          - { labels: '{alertname="GreenroomShardsUnassigned"}', value: 1 }
          - { labels: '{alertname="GreenroomSagasStuck"}', value: 1 }
          - { labels: '{alertname="GreenroomTransactionInDoubt"}', value: 1 }
          - { labels: '{alertname="GreenroomDatabaseDown"}', value: 1 }
          - { labels: '{alertname="GreenroomWritesStalled"}', value: 1 }
          - { labels: '{alertname="GreenroomDiskFilling"}', value: 1 }
          - { labels: '{alertname="GreenroomDiskFull"}', value: 1 }
          - { labels: '{alertname="GreenroomReplicaDamaged"}', value: 1 }
          - { labels: '{alertname="GreenroomMessagesParked"}', value: 1 }
          - { labels: '{alertname="GreenroomBacklogOld"}', value: 1 }
          - { labels: '{alertname="GreenroomInboxStalled"}', value: 1 }
          - { labels: '{alertname="GreenroomCommandsRefused"}', value: 1 }
          - { labels: '{alertname="GreenroomProjectionFailing"}', value: 1 }
          - { labels: '{alertname="GreenroomProjectionLagging"}', value: 1 }
          - { labels: '{alertname="GreenroomProjectionAbsent"}', value: 1 }
          - { labels: '{alertname="GreenroomCertificateExpiring"}', value: 1 }
          - { labels: '{alertname="GreenroomCertificateExpired"}', value: 1 }

  - name: refusals on one node alert for their type until they stop, and a restart does not alert
    interval: 1m
    input_series:
      - series: 'greenroom_entity_refusals_total{job="shop",instance="a",name="carts"}'
        values: 0x9 3x20
      - series: 'greenroom_entity_refusals_total{job="shop",instance="b",name="carts"}'
        values: 0x30
      - series: 'greenroom_entity_refusals_total{job="shop",instance="b",name="stock"}'
        values: 50x9 0x20
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="GreenroomCommandsRefused",name="carts"}', value: 1 }
      - { expr: ALERTS, eval_time: 16m, exp_samples: [] }

  - name: a projection alerts for its lag, but not for a pause, a brief failure or an upgrade
    interval: 1m
    input_series:
      - series: 'greenroom_projection_lag_seconds{job="shop",instance="a",name="carts/paused"}'
        values: 400x20
      - series: 'greenroom_projection_paused_shards{job="shop",instance="a",name="carts/paused"}'
        values: 8x20
      - series: 'greenroom_projection_lag_seconds{job="shop",instance="a",name="carts/slow"}'
        values: 400x20
      - series: 'greenroom_projection_paused_shards{job="shop",instance="a",name="carts/slow"}'
        values: 0x20
      - series: 'greenroom_projection_failing_shards{job="shop",instance="a",name="carts/slow"}'
        values: 0x7 1x12
      - series: 'greenroom_entity_absent_projections{job="shop",instance="a",name="carts"}'
        values: 1x20
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="GreenroomProjectionLagging",name="carts/slow"}', value: 1 }

  - name: a dead voter and a dead cluster are reported after their series have gone stale
    interval: 1m
    input_series:
      - { series: 'up{job="shop",instance="a"}', values: 1x4 0x25 }
      - { series: 'up{job="shop",instance="b"}', values: 1x14 stale }
      - { series: 'up{job="other",instance="c"}', values: 0x30 }
      - { series: 'greenroom_members{job="shop",instance="a",state="alive"}', values: 2x4 stale }
      - { series: 'greenroom_members{job="shop",instance="b",state="alive"}', values: 2x4 1x9 stale }
      - { series: 'greenroom_voters_missing{job="shop",instance="b"}', values: 0x4 1x9 stale }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 4m, exp_samples: [] }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="GreenroomNodeDown",job="shop"}', value: 1 }
          - { labels: '{alertname="GreenroomVoterMissing",job="shop"}', value: 1 }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="GreenroomNodeDown",job="shop"}', value: 1 }
          - { labels: '{alertname="GreenroomClusterDown",job="shop"}', value: 1 }
