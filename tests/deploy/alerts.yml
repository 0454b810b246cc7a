# The alerts about an outage of the object store or of the quorum, and about Parquet blocks. tests/deploy/alerts runs this file.
rule_files: [../../config/prometheus/rules.yml]
evaluation_interval: 30s
tests:
  - interval: 30s
    input_series:
      # The store works for the brokers "roomy", "tight" and "unknown", and fails for "filling" and "lasting".
      - {series: 'strandline_log_dir_outage_tolerance_seconds{instance="roomy",dir="/a"}', values: +Inf+0x60}
      - {series: 'strandline_log_dir_outage_tolerance_seconds{instance="tight",dir="/a"}', values: 600+0x60}
      - {series: 'strandline_log_dir_outage_tolerance_seconds{instance="unknown",dir="/a"}', values: NaN+0x60}
      - {series: 'strandline_log_dir_outage_tolerance_seconds{instance="filling",dir="/a"}', values: 600+0x60}
      - {series: 'strandline_log_dir_outage_tolerance_seconds{instance="lasting",dir="/a"}', values: 7200+0x60}
      - {series: 'strandline_remote_failed_steps_total{instance="tight"}', values: 3+0x60}
      - {series: 'strandline_remote_failed_steps_total{instance="filling"}', values: 0+5x60}
      - {series: 'strandline_remote_failed_steps_total{instance="lasting"}', values: 0+5x60}
    alert_rule_test:
      - eval_time: 5m
        alertname: StrandlineOutageFillsDisk
        exp_alerts:
          - exp_labels: {severity: critical, instance: filling, dir: /a}
            exp_annotations:
              summary: Tiered storage fails on filling, and /a rejects writes in 10m 0s.
              runbook: A disk would not last through an outage
      - eval_time: 10m
        alertname: StrandlineShortOutageTolerance
        exp_alerts: []
      - eval_time: 20m
        alertname: StrandlineShortOutageTolerance
        exp_alerts:
          - exp_labels: {severity: warning, instance: filling, dir: /a}
            exp_annotations:
              summary: /a of filling can last through an outage of the object store for only 10m 0s.
              runbook: A disk would not last through an outage
          - exp_labels: {severity: warning, instance: tight, dir: /a}
            exp_annotations:
              summary: /a of tight can last through an outage of the object store for only 10m 0s.
              runbook: A disk would not last through an outage
      - eval_time: 20m
        alertname: StrandlineOutageToleranceUnknown
        exp_alerts:
          - exp_labels: {severity: warning, instance: unknown, dir: /a}
            exp_annotations:
              summary: unknown cannot tell how long /a can last through an outage of the object store.
              runbook: A disk would not last through an outage
  - interval: 30s
    input_series:
      # After two minutes, two nodes are gone. The survivor was the active controller, and has lost its majority.
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="survivor"}', values: 1+0x4 0+0x4}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="second"}', values: 0+0x4 stale}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="third"}', values: 0+0x4 stale}
    alert_rule_test:
      - eval_time: 2m
        alertname: StrandlineNoActiveController
        exp_alerts: []
      - eval_time: 4m
        alertname: StrandlineNoActiveController
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "0 controllers are active instead of one: no topic can be changed and no leader elected."
              runbook: The quorum is lost
  - interval: 30s
    input_series:
      # One block differs on "faulty" after five minutes. "restarted" counted one before the test, and its restart resets the counter.
      - {series: 'strandline_remote_parquet_differing_blocks_total{instance="faulty"}', values: 0+0x9 1+0x150}
      - {series: 'strandline_remote_parquet_differing_blocks_total{instance="healthy"}', values: 0+0x160}
      - {series: 'strandline_remote_parquet_differing_blocks_total{instance="restarted"}', values: 1+0x9 0+0x150}
    alert_rule_test:
      - eval_time: 4m
        alertname: StrandlineParquetBlockDiffers
        exp_alerts: []
      - eval_time: 6m
        alertname: StrandlineParquetBlockDiffers
        exp_alerts:
          - exp_labels: {severity: warning, instance: faulty}
            exp_annotations:
              summary: faulty has stored a Parquet block without rows, because it failed its check. A table lacks records.
              runbook: A table lacks offsets
      - eval_time: 70m
        alertname: StrandlineParquetBlockDiffers
        exp_alerts: []
