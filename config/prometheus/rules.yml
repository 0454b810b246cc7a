# docs/RUNBOOKS.md has the steps for each alert, under the heading that the alert's runbook names.
groups:
  - name: strandline
    rules:
      - alert: StrandlineBrokerDown
        expr: up{job="strandline"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond."
          runbook: A broker is gone
      - alert: StrandlineNoActiveController
        expr: sum(kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} controllers are active instead of one: no topic can be changed and no leader elected."
          runbook: The quorum is lost
      - alert: StrandlineOfflinePartitions
        expr: max(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader."
          runbook: A broker is gone
      - alert: StrandlineUnderReplicatedPartitions
        expr: sum(kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have fewer replicas in sync than assigned."
          runbook: A broker is gone
      - alert: StrandlineUnderMinIsr
        expr: sum(kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse acks=all: fewer replicas are in sync than min.insync.replicas."
          runbook: A broker is gone
      - alert: StrandlineSlowProduce
        expr: >
          sum by (instance) (rate(kafka_network_requestmetrics_totaltimems_sum{request="Produce"}[5m]))
          / sum by (instance) (rate(kafka_network_requestmetrics_totaltimems_count{request="Produce"}[5m])) > 500
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | printf \"%.0f\" }} ms to respond to a produce request."
          runbook: Clients are slow or fall behind
      - alert: StrandlinePoolFull
        # A pool that an application keeps filling is not full in every scrape.
        expr: avg_over_time(strandline_pool_full[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The pool {{ $labels.pool }} of {{ $labels.instance }} is full. `strandline cluster status` names its largest user."
          runbook: A pool is full
      - alert: StrandlineGroupFallsBehind
        expr: >
          sum by (group, topic) (kafka_consumergroup_lag or kafka_sharegroup_lag) > 10000
          and sum by (group, topic) (deriv(kafka_consumergroup_lag[30m]) or deriv(kafka_sharegroup_lag[30m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value }} records behind on {{ $labels.topic }}, and falls further behind."
          runbook: Clients are slow or fall behind
      - alert: StrandlineDeadLettersBlocked
        expr: sum by (group) (strandline_share_dead_letters_blocked) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} cannot write the dead letters of {{ $value }} partitions, which will stop."
          runbook: Dead letters are blocked
      - alert: StrandlineFencedBroker
        expr: max(kafka_controller_kafkacontroller_fencedbrokercount) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers are registered, but the controller does not hear of them."
          runbook: A broker is gone
      - alert: StrandlineFailedDisk
        expr: kafka_server_replicamanager_offlinereplicacount > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas of {{ $labels.instance }} are offline: their log directory or their log has failed."
          runbook: A disk is lost
      - alert: StrandlineDiskHangs
        expr: max_over_time(strandline_log_dir_hung[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A flush in {{ $labels.dir }} of {{ $labels.instance }} has hung in the last five minutes."
          runbook: A disk hangs
      - alert: StrandlineDiskIsSlow
        expr: strandline_log_dir_slow > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Flushes in {{ $labels.dir }} of {{ $labels.instance }} take seconds, or have hung recently."
          runbook: A disk hangs
      - alert: StrandlineDiskFillsUp
        expr: >
          strandline_log_dir_available_bytes
          / clamp_min(-deriv(strandline_log_dir_available_bytes[6h]), 1) / 3600 < 24
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.dir }} of {{ $labels.instance }} is full in {{ $value | printf \"%.0f\" }} hours at the rate of the last six."
          runbook: A disk is full
      - alert: StrandlineDiskFull
        expr: strandline_log_dir_available_bytes / strandline_log_dir_size_bytes < 0.05
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.dir }} of {{ $labels.instance }} has {{ $value | humanizePercentage }} left; produces are refused before it is full."
          runbook: A disk is full
      - alert: StrandlineHangingTransaction
        expr: kafka_server_replicamanager_partitionswithlatetransactionscount > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions that {{ $labels.instance }} leads have a transaction that nobody ends; read_committed consumers wait for it."
          runbook: A transaction hangs
      - alert: StrandlineCorruptSegment
        expr: strandline_log_corrupt_segments > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} segments of {{ $labels.instance }} have a corrupt batch without a copy."
          runbook: A segment is corrupt
      - alert: StrandlineUncleanableLog
        expr: kafka_log_logcleanermanager_uncleanable_partitions_count > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} logs of {{ $labels.instance }} cannot be compacted, and grow."
          runbook: A log is not compacted
      - alert: StrandlineColdTierBehind
        expr: max by (topic) (strandline_remote_copy_lag_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Sealed segments of {{ $labels.topic }} have waited {{ $value | humanizeDuration }} for the bucket. Nothing is lost; local disks fill up."
          runbook: The object store is down
      - alert: StrandlineShortOutageTolerance
        expr: strandline_log_dir_outage_tolerance_seconds < 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.dir }} of {{ $labels.instance }} can last through an outage of the object store for only {{ $value | humanizeDuration }}."
          runbook: A disk would not last through an outage
      - alert: StrandlineOutageFillsDisk
        expr: >
          strandline_log_dir_outage_tolerance_seconds < 900
          and on (instance) sum by (instance) (rate(strandline_remote_failed_steps_total[2m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Tiered storage fails on {{ $labels.instance }}, and {{ $labels.dir }} rejects writes in {{ $value | humanizeDuration }}."
          runbook: A disk would not last through an outage
      - alert: StrandlineOutageToleranceUnknown
        # Only NaN differs from itself.
        expr: strandline_log_dir_outage_tolerance_seconds != strandline_log_dir_outage_tolerance_seconds
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot tell how long {{ $labels.dir }} can last through an outage of the object store."
          runbook: A disk would not last through an outage
      - alert: StrandlineBucketErrors
        expr: >
          sum by (op) (rate(strandline_remote_requests_total{result="error"}[5m]))
          / sum by (op) (rate(strandline_remote_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the bucket's {{ $labels.op }} requests fail."
          runbook: The object store is down
      - alert: StrandlineRestorePointOld
        expr: >
          min(strandline_restore_point_age_seconds) > 3 * max(strandline_restore_point_interval_seconds > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No complete restore point has been taken for {{ $value | humanizeDuration }}. A restore would lose the newer records."
          runbook: Restore points are late
      - alert: StrandlineRetentionPaused
        expr: max(strandline_restore_retention_paused) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster was restored, and retention is paused until `strandline tier restore --finish`."
          runbook: Retention is paused
      - alert: StrandlineFaultyObjects
        expr: max(strandline_remote_scrub_faults) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} objects in the bucket are missing or corrupt. Repair them while replicas still have their records."
          runbook: Objects are missing or corrupt
      - alert: StrandlineParquetBlockDiffers
        expr: increase(strandline_remote_parquet_differing_blocks_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stored a Parquet block without rows, because it failed its check. A table lacks records."
          runbook: A table lacks offsets
      - alert: StrandlineRelayFallback
        expr: sum by (reason) (rate(strandline_relay_fallbacks_total{reason=~"store|memory|slow_client"}[5m])) > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Relayed topics are replicated across zones at the full price, for the reason {{ $labels.reason }}."
          runbook: The relay falls back
      - alert: StrandlineLinkProblem
        expr: sum(strandline_link_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A cluster link does not copy everything. `strandline link status` gives the reason."
          runbook: A link has a problem
