# promtool test rules deploy/prometheus-rules-test.yml
rule_files: [prometheus-rules.yml]
evaluation_interval: 1m
tests:
  - name: a quiet system raises nothing
    interval: 1m
    input_series:
      - { series: 'up{job="surehook",instance="a:8080"}', values: "1x30" }
      - { series: 'outbox_pending_count{job="surehook",instance="a:8080"}', values: "0x30" }
      - { series: 'surehook_workers_alive{job="surehook",instance="a:8080"}', values: "1x30" }
      - { series: 'surehook_workers_stuck{job="surehook",instance="a:8080"}', values: "0x30" }
      - { series: 'surehook_outbox_oldest_pending_age_seconds{job="surehook",instance="a:8080"}', values: "0x30" }
      - { series: 'surehook_outbox_oldest_due_age_seconds{job="surehook",instance="a:8080"}', values: "0 0.2x29" }
      - { series: 'surehook_outbox_lanes_blocked{job="surehook",instance="a:8080"}', values: "0x30" }
      - { series: 'surehook_outbox_dead_letters{job="surehook",instance="a:8080"}', values: "0x30" }
      - { series: 'surehook_attempts_total{job="surehook",instance="a:8080",outcome="success"}', values: "0+1x30" }
      - { series: 'surehook_problems{job="surehook",instance="a:8080",kind="dead_letters",severity="error"}', values: "0x30" }
      - { series: 'surehook_problems{job="surehook",instance="a:8080",kind="fsync_off",severity="notice"}', values: "1x30" }
      - { series: 'surehook_loop_age_seconds{job="surehook",instance="a:8080",loop="claims"}', values: "1x30" }
      - { series: 'surehook_loop_age_seconds{job="surehook",instance="a:8080",loop="scan"}', values: "900x30" }
      - { series: 'surehook_database_oldest_transaction_seconds{job="surehook",instance="a:8080"}', values: "2x30" }
      - { series: 'surehook_database_dead_rows{job="surehook",instance="a:8080",table="outbox_lanes"}', values: "9000x30" }
      - { series: 'surehook_upkeep_total{job="surehook",instance="a:8080",task="repack",ended="failed"}', values: "0x30" }
      - { series: 'surehook_watchdog_messages_total{job="surehook",instance="a:8080",result="failed"}', values: "0x30" }
      - { series: 'surehook_watchdog_messages_total{job="surehook",instance="a:8080",result="accepted"}', values: "4x30" }
    alert_rule_test:
      - { eval_time: 25m, alertname: SurehookDown }
      - { eval_time: 25m, alertname: SurehookMetricsMissing }
      - { eval_time: 25m, alertname: SurehookWorkersAway }
      - { eval_time: 25m, alertname: SurehookNobodyTakesWork }
      - { eval_time: 25m, alertname: SurehookWorkerStuck }
      - { eval_time: 25m, alertname: SurehookLoopStandsStill }
      - { eval_time: 25m, alertname: SurehookOldestPending }
      - { eval_time: 25m, alertname: SurehookLanesBlocked }
      - { eval_time: 25m, alertname: SurehookDeadLetters }
      - { eval_time: 25m, alertname: SurehookNothingGetsThrough }
      - { eval_time: 25m, alertname: SurehookAlertOpen }
      - { eval_time: 25m, alertname: SurehookLongTransaction }
      - { eval_time: 25m, alertname: SurehookDeadRows }
      - { eval_time: 25m, alertname: SurehookUpkeepFails }
      - { eval_time: 25m, alertname: SurehookWatchdogUnheard }
      - { eval_time: 25m, alertname: SurehookRetentionLate }
  - name: no worker is alive
    interval: 1m
    input_series:
      - { series: 'up{job="surehook",instance="a:8080"}', values: "1x20" }
      - { series: 'outbox_pending_count{job="surehook",instance="a:8080"}', values: "7x20" }
      - { series: 'surehook_workers_alive{job="surehook",instance="a:8080"}', values: "0x20" }
      - { series: 'surehook_outbox_oldest_due_age_seconds{job="surehook",instance="a:8080"}', values: "0+60x20" }
    alert_rule_test:
      - eval_time: 3m
        alertname: SurehookWorkersAway
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "deliveries are pending and no worker is alive"
              description: "Start `surehook serve` or `surehook worker`."
              runbook: "docs/runbook.md#workers_away"
      - eval_time: 12m
        alertname: SurehookNobodyTakesWork
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "work has been due for 12m 0s and no worker has claimed it"
              description: "Workers are stalled or overloaded. Run `surehook doctor`."
              runbook: "docs/runbook.md#worker_stuck"
  - name: one of three workers stalls
    interval: 1m
    input_series:
      - { series: 'surehook_workers_stuck{job="surehook",instance="a:8080"}', values: "1x10" }
      - { series: 'surehook_workers_stuck{job="surehook",instance="b:8080"}', values: "1x10" }
      - { series: 'surehook_workers_stuck{job="surehook",instance="c:8080"}', values: "1x10" }
      - { series: 'surehook_loop_age_seconds{job="surehook",instance="b:8080",loop="claims"}', values: "0+60x10" }
    alert_rule_test:
      - eval_time: 5m
        alertname: SurehookWorkerStuck
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "1 workers are stalled; others take over their deliveries"
              description: "`surehook alert list` names them. Restart their processes."
              runbook: "docs/runbook.md#worker_stuck"
      - eval_time: 5m
        alertname: SurehookLoopStandsStill
        exp_alerts:
          - exp_labels: { severity: warning, instance: "b:8080", loop: claims }
            exp_annotations:
              summary: "the loop claims of b:8080 has made no progress for 5m 0s"
              description: "Save the log and restart the process."
              runbook: "docs/runbook.md#worker_stuck"
  - name: the only requests are the probes of a customer's dead endpoint
    interval: 1m
    input_series:
      - { series: 'surehook_attempts_total{job="surehook",instance="a:8080",outcome="unanswered"}', values: "0+1x30" }
      - { series: 'surehook_attempts_total{job="surehook",instance="a:8080",outcome="success"}', values: "9x30" }
      - { series: 'surehook_outbox_oldest_pending_age_seconds{job="surehook",instance="a:8080"}', values: "0x30" }
      - { series: 'surehook_outbox_dead_letters{job="surehook",instance="a:8080"}', values: "0x30" }
    alert_rule_test:
      - { eval_time: 20m, alertname: SurehookNothingGetsThrough }
  - name: every receiver is down, and the process is scraped by another job as well
    interval: 1m
    input_series:
      - { series: 'surehook_attempts_total{job="surehook",instance="a:8080",outcome="unanswered"}', values: "0+5x30" }
      - { series: 'surehook_attempts_total{job="surehook",instance="a:8080",outcome="success"}', values: "9x30" }
      - { series: 'surehook_outbox_oldest_pending_age_seconds{job="surehook",instance="a:8080"}', values: "0+60x30" }
    alert_rule_test:
      - eval_time: 20m
        alertname: SurehookNothingGetsThrough
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "every delivery attempt has failed for 15 minutes"
              description: "All receivers are failing. Check the network first."
              runbook: "docs/runbook.md#oldest_pending"
      - eval_time: 20m
        alertname: SurehookOldestPending
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "a delivery has waited for 20m 0s"
              description: "`surehook delivery list --state pending` and `surehook delivery explain ID` show the cause."
              runbook: "docs/runbook.md#oldest_pending"
  - name: all dead letters are outdated
    interval: 1m
    input_series:
      - { series: 'surehook_outbox_dead_letters{job="surehook",instance="a:8080"}', values: "3x10" }
      - { series: 'surehook_problems{job="surehook",instance="a:8080",kind="dead_letters",severity="error"}', values: "0x10" }
    alert_rule_test:
      - { eval_time: 6m, alertname: SurehookDeadLetters }
  - name: dead letters, and a blocked lane
    interval: 1m
    input_series:
      - { series: 'surehook_outbox_dead_letters{job="surehook",instance="a:8080"}', values: "3x10" }
      - { series: 'surehook_outbox_lanes_blocked{job="surehook",instance="a:8080"}', values: "1x10" }
      - { series: 'surehook_problems{job="surehook",instance="a:8080",kind="dead_letters",severity="error"}', values: "1x10" }
    alert_rule_test:
      - eval_time: 6m
        alertname: SurehookDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "3 dead letters"
              description: "Run `surehook dlq list`, fix the receiver, then run `surehook dlq replay`."
              runbook: "docs/runbook.md#dead_letters"
      - eval_time: 6m
        alertname: SurehookLanesBlocked
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "1 lanes are blocked by a dead letter"
              description: "`surehook delivery list --state dead-letter`; then retry, replay or skip."
              runbook: "docs/runbook.md#dead_letters"
      - eval_time: 6m
        alertname: SurehookAlertOpen
        exp_alerts:
          - exp_labels: { severity: error, kind: dead_letters }
            exp_annotations:
              summary: "surehook has an open alert: dead_letters"
              description: "`surehook alert list`."
              runbook: "docs/runbook.md#dead_letters"
  - name: the database cannot clean up
    interval: 1m
    input_series:
      - { series: 'surehook_database_oldest_transaction_seconds{job="surehook",instance="a:8080"}', values: "0+60x30" }
      - { series: 'surehook_database_dead_rows{job="surehook",instance="a:8080",table="outbox_lanes"}', values: "300000x30" }
    alert_rule_test:
      - eval_time: 10m
        alertname: SurehookLongTransaction
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "a transaction in surehook's database has been open for 10m 0s"
              description: "It blocks vacuum. Find it in pg_stat_activity by xact_start: it is often a dump or a forgotten session."
              runbook: "docs/runbook.md#slow-database"
      - eval_time: 20m
        alertname: SurehookDeadRows
        exp_alerts:
          - exp_labels: { severity: warning, table: outbox_lanes }
            exp_annotations:
              summary: "300000 dead rows in outbox_lanes"
              description: "Check for a long transaction, an inactive replication slot, or disabled autovacuum."
              runbook: "docs/runbook.md#slow-database"
  - name: maintenance and the watchdog fail
    interval: 1m
    input_series:
      - { series: 'surehook_upkeep_total{job="surehook",instance="a:8080",task="repack",ended="failed"}', values: "0+1x30" }
      - { series: 'surehook_watchdog_messages_total{job="surehook",instance="a:8080",result="failed"}', values: "0+1x30" }
      - { series: 'surehook_watchdog_messages_total{job="surehook",instance="a:8080",result="accepted"}', values: "4x30" }
    alert_rule_test:
      - eval_time: 20m
        alertname: SurehookUpkeepFails
        exp_alerts:
          - exp_labels: { severity: warning, task: repack }
            exp_annotations:
              summary: "repository maintenance keeps failing: repack"
              description: "The server's log names the repository and the cause. Pushes are not affected."
              runbook: "docs/runbook.md#maintenance-fails"
      - eval_time: 20m
        alertname: SurehookWatchdogUnheard
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a:8080" }
            exp_annotations:
              summary: "the watchdog of a:8080 cannot deliver an alert"
              description: "The log shows the alert, and why the URL in [watchdog] did not accept it."
              runbook: "docs/runbook.md#watchdog-cannot-send"
  - name: retention is late
    interval: 1m
    input_series:
      - { series: 'surehook_retention_lag_seconds{job="surehook",instance="a:8080"}', values: "172800+60x150" }
    alert_rule_test:
      - eval_time: 2h
        alertname: SurehookRetentionLate
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "retention is overdue by 2d 2h 0m 0s"
              description: "`surehook doctor` shows the cause. An open transaction can block the removal of partitions."
              runbook: "docs/runbook.md#retention_failing"
  - name: polls are late
    interval: 1m
    input_series:
      - { series: 'surehook_remote_poll_lag_seconds{job="surehook",instance="a:8080"}', values: "0+60x15" }
    alert_rule_test:
      - eval_time: 12m
        alertname: SurehookPollsLate
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "followed repositories are not polled on time"
              description: "Check that the server is running; workers do not poll. If it is, raise follow.polls_max."
              runbook: "docs/guides/follow.md#polling-and-failures"
  - name: the process is gone
    interval: 1m
    input_series:
      - { series: 'up{job="surehook",instance="a:8080"}', values: "1x3 0x10" }
    alert_rule_test:
      - eval_time: 10m
        alertname: SurehookDown
        exp_alerts:
          - exp_labels: { severity: critical, job: surehook, instance: "a:8080" }
            exp_annotations:
              summary: "a:8080 cannot be scraped: the process or its database is unavailable"
              description: "Pushes are rejected and deliveries wait, but nothing is lost. Check /readyz and the log."
              runbook: "docs/runbook.md#database_away"
      - eval_time: 10m
        alertname: SurehookMetricsMissing
        exp_alerts:
          - exp_labels: { severity: critical, job: surehook }
            exp_annotations:
              summary: "no surehook metrics are being scraped"
              description: "surehook is not running, or is missing from the scrape configuration."
              runbook: "docs/runbook.md#database_away"
