# Prometheus alert rules for surehook. Unlike its own alerts, they also fire when the process or host is down.
# They need a scrape of /metrics with the job name "surehook". See docs/reference/metrics.md and docs/runbook.md.
# Test them with: promtool test rules deploy/prometheus-rules-test.yml
groups:
  - name: surehook
    rules:
      - alert: SurehookDown
        expr: up{job="surehook"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped: the process or its database is unavailable"
          description: "Pushes are rejected and deliveries wait, but nothing is lost. Check /readyz and the log."
          runbook: "docs/runbook.md#database_away"
      - alert: SurehookMetricsMissing
        expr: absent(outbox_pending_count{job="surehook"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "no surehook metrics are being scraped"
          description: "surehook is not running, or is missing from the scrape configuration."
          runbook: "docs/runbook.md#database_away"
      - alert: SurehookWorkersAway
        expr: max(surehook_workers_alive{job="surehook"}) == 0 and max(outbox_pending_count{job="surehook"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "deliveries are pending and no worker is alive"
          description: "Start `surehook serve` or `surehook worker`."
          runbook: "docs/runbook.md#workers_away"
      - alert: SurehookNobodyTakesWork
        expr: max(surehook_outbox_oldest_due_age_seconds{job="surehook"}) > 300
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "work has been due for {{ $value | humanizeDuration }} and no worker has claimed it"
          description: "Workers are stalled or overloaded. Run `surehook doctor`."
          runbook: "docs/runbook.md#worker_stuck"
      - alert: SurehookWorkerStuck
        expr: max(surehook_workers_stuck{job="surehook"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} workers are stalled; others take over their deliveries"
          description: "`surehook alert list` names them. Restart their processes."
          runbook: "docs/runbook.md#worker_stuck"
      - alert: SurehookLoopStandsStill
        expr: max by (instance, loop) (surehook_loop_age_seconds{job="surehook",loop!="scan"}) > 120
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the loop {{ $labels.loop }} of {{ $labels.instance }} has made no progress for {{ $value | humanizeDuration }}"
          description: "Save the log and restart the process."
          runbook: "docs/runbook.md#worker_stuck"
      - alert: SurehookOldestPending
        expr: max(surehook_outbox_oldest_pending_age_seconds{job="surehook"}) > 900
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "a delivery has waited for {{ $value | humanizeDuration }}"
          description: "`surehook delivery list --state pending` and `surehook delivery explain ID` show the cause."
          runbook: "docs/runbook.md#oldest_pending"
      - alert: SurehookLanesBlocked
        expr: max(surehook_outbox_lanes_blocked{job="surehook"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} lanes are blocked by a dead letter"
          description: "`surehook delivery list --state dead-letter`; then retry, replay or skip."
          runbook: "docs/runbook.md#dead_letters"
      # The second condition excludes dead letters that later pushes have outdated.
      - alert: SurehookDeadLetters
        expr: max(surehook_outbox_dead_letters{job="surehook"}) > 0 and max(surehook_problems{job="surehook",kind="dead_letters"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} dead letters"
          description: "Run `surehook dlq list`, fix the receiver, then run `surehook dlq replay`."
          runbook: "docs/runbook.md#dead_letters"
      # The last condition excludes a quiet period in which only endpoints with an owner are retried.
      - alert: SurehookNothingGetsThrough
        expr: |
          sum(increase(surehook_attempts_total{job="surehook"}[10m])) > 0
            and sum(increase(surehook_attempts_total{job="surehook",outcome=~"success|conflict"}[10m])) == 0
            and (max(surehook_outbox_oldest_pending_age_seconds{job="surehook"}) > 0 or max(surehook_problems{job="surehook",kind="dead_letters"}) > 0)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "every delivery attempt has failed for 15 minutes"
          description: "All receivers are failing. Check the network first."
          runbook: "docs/runbook.md#oldest_pending"
      - alert: SurehookAlertOpen
        expr: max by (kind, severity) (surehook_problems{job="surehook",severity!="notice"}) > 0
        annotations:
          summary: "surehook has an open alert: {{ $labels.kind }}"
          description: "`surehook alert list`."
          runbook: "docs/runbook.md#{{ $labels.kind }}"
      - alert: SurehookRetentionLate
        expr: max(surehook_retention_lag_seconds{job="surehook"}) > 172800
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "retention is overdue by {{ $value | humanizeDuration }}"
          description: "`surehook doctor` shows the cause. An open transaction can block the removal of partitions."
          runbook: "docs/runbook.md#retention_failing"
      - alert: SurehookLoopRestarts
        expr: sum by (instance, loop) (increase(surehook_loop_restarts_total{job="surehook"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "a loop of {{ $labels.instance }} failed and was restarted: {{ $labels.loop }}"
          description: "Nothing is lost. This is a bug; report it with the error from the log."
          runbook: "docs/runbook.md#loop-restarts"
      - alert: SurehookLongTransaction
        expr: max(surehook_database_oldest_transaction_seconds{job="surehook"}) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "a transaction in surehook's database has been open for {{ $value | humanizeDuration }}"
          description: "It blocks vacuum. Find it in pg_stat_activity by xact_start: it is often a dump or a forgotten session."
          runbook: "docs/runbook.md#slow-database"
      - alert: SurehookDeadRows
        expr: max by (table) (surehook_database_dead_rows{job="surehook"}) > 200000
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} dead rows in {{ $labels.table }}"
          description: "Check for a long transaction, an inactive replication slot, or disabled autovacuum."
          runbook: "docs/runbook.md#slow-database"
      - alert: SurehookPollsLate
        expr: max(surehook_remote_poll_lag_seconds{job="surehook"}) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "followed repositories are not polled on time"
          description: "Check that the server is running; workers do not poll. If it is, raise follow.polls_max."
          runbook: "docs/guides/follow.md#polling-and-failures"
      - alert: SurehookUpkeepFails
        expr: sum by (task) (increase(surehook_upkeep_total{job="surehook",ended="failed"}[6h])) > 3
        labels: { severity: warning }
        annotations:
          summary: "repository maintenance keeps failing: {{ $labels.task }}"
          description: "The server's log names the repository and the cause. Pushes are not affected."
          runbook: "docs/runbook.md#maintenance-fails"
      - alert: SurehookWatchdogUnheard
        expr: |
          sum by (instance) (increase(surehook_watchdog_messages_total{job="surehook",result="failed"}[15m])) > 3
            and sum by (instance) (increase(surehook_watchdog_messages_total{job="surehook",result="accepted"}[15m])) == 0
        labels: { severity: warning }
        annotations:
          summary: "the watchdog of {{ $labels.instance }} cannot deliver an alert"
          description: "The log shows the alert, and why the URL in [watchdog] did not accept it."
          runbook: "docs/runbook.md#watchdog-cannot-send"
