# The alerts about an outage of the object store or of the quorum. tests/deploy/alerts runs this file.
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
      # Each of the three nodes has two other voters. Only "alone" is active and reaches neither.
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="alone"}', values: 1+0x9}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="majority"}', values: 1+0x9}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="follower"}', values: 0+0x9}
      - {series: 'strandline_quorum_voter_reachable{instance="alone",voter="2"}', values: 0+0x9}
      - {series: 'strandline_quorum_voter_reachable{instance="alone",voter="3"}', values: 0+0x9}
      - {series: 'strandline_quorum_voter_reachable{instance="majority",voter="2"}', values: 1+0x9}
      - {series: 'strandline_quorum_voter_reachable{instance="majority",voter="3"}', values: 0+0x9}
      - {series: 'strandline_quorum_voter_reachable{instance="follower",voter="2"}', values: 0+0x9}
      - {series: 'strandline_quorum_voter_reachable{instance="follower",voter="3"}', values: 0+0x9}
    alert_rule_test:
      - eval_time: 2m
        alertname: StrandlineControllerWithoutMajority
        exp_alerts:
          - exp_labels: {severity: critical, instance: alone}
            exp_annotations:
              summary: "The active controller alone reaches no majority: no topic can be changed and no leader elected."
              runbook: The quorum is lost
