# Prometheus alerts for vtq. Scrape one `vtq serve` or `vtq start --http` per database, because each reports on all queues.
groups:
  - name: vtq
    interval: 15s
    rules:
      - alert: VtqNoWorker
        # The second condition excludes a queue that an unnamed SQL consumer drains between two scrapes.
        expr: vtq_health{state="no_worker"} == 1 and ignoring (state) resets(vtq_oldest_ready_seconds[2m]) == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Queue {{ $labels.queue }} has due messages and no worker"
          description: "Start a worker. To list crashed workers, run: vtq status {{ $labels.queue }}"
      - alert: VtqCircuitBreakerOpen
        expr: vtq_health{state="breaker_open"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The circuit breaker of queue {{ $labels.queue }} is open"
          description: "Every attempt fails. To see the last error, run: vtq queues {{ $labels.queue }}"
      - alert: VtqMessagesExpire
        expr: vtq_expired_recently > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} messages of queue {{ $labels.queue }} expired before they were processed"
          description: "Add workers, or send messages with a later expiry. For details, run: vtq doctor {{ $labels.queue }}"
      - alert: VtqQueueUnreadable
        expr: vtq_health{state="unreadable"} == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Queue {{ $labels.queue }} cannot be read, so its other alerts cannot fire"
          description: "A table is missing or locked, a privilege is missing, or a shard is unavailable. Run: vtq doctor {{ $labels.queue }}"
      - alert: VtqPartiallyPaused
        expr: vtq_partially_paused == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Queue {{ $labels.queue }} is paused on some shards only"
          description: "Run vtq pause {{ $labels.queue }} or vtq resume {{ $labels.queue }} again."
      - alert: VtqMessagesWait
        # A queue stays healthy while its backlog advances at its limit and ends within two hours.
        expr: vtq_oldest_ready_seconds > 300 and vtq_paused == 0 unless ignoring (state) vtq_health{state="healthy"} == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The oldest ready message in queue {{ $labels.queue }} has waited {{ $value | humanizeDuration }}"
          description: "Workers are stopped, stalled or too few, or a limit is too low. For details, run: vtq doctor {{ $labels.queue }}"
      - alert: VtqMessagesDie
        expr: vtq_died_last_minute > 0
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "Queue {{ $labels.queue }} dead-lettered {{ $value }} messages in the last minute"
          description: "To see the causes, run: vtq dlq causes {{ $labels.queue }}. If jobs of all kinds fail, run: vtq pause {{ $labels.queue }}"
      - alert: VtqMostRunsFail
        # VtqKindFails covers failures that are limited to some job kinds.
        expr: vtq_health{state="failing"} == 1 unless ignoring (state, kind) vtq_kind_failing
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "Most attempts in queue {{ $labels.queue }} are failing, or their outcomes cannot be recorded"
          description: "Messages are dead-lettered when they run out of attempts. To see the cause, run: vtq doctor {{ $labels.queue }}"
      - alert: VtqKindFails
        expr: vtq_kind_failing == 1
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "Jobs of kind {{ $labels.kind }} keep failing in queue {{ $labels.queue }}"
          description: "Fix the cause, or cancel or move the jobs of this kind. To see the last error, run: vtq doctor {{ $labels.queue }}"
      - alert: VtqDeadLettersLie
        expr: vtq_messages{state="dead"} > 0
        for: 1d
        labels: { severity: ticket }
        annotations:
          summary: "Queue {{ $labels.queue }} has had dead letters for over a day (currently {{ $value }})"
          description: "Retry or purge them. To see the causes, run: vtq dlq causes {{ $labels.queue }}"
      - alert: VtqWorkerLost
        expr: vtq_workers_lost > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} workers have crashed or stalled"
          description: "To list them, run: vtq status"
      - alert: VtqHandlerStuck
        expr: vtq_stuck_handlers > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} handlers of queue {{ $labels.queue }} ignore their timeout"
          description: "They occupy their slots and keys until their worker is restarted. To list them, run: vtq status"
      - alert: VtqAway
        expr: vtq_up == 0 or absent(vtq_up)
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "vtq's database or metrics endpoint is unavailable"
          description: "Workers reconnect automatically when the database is available again. Queued messages are kept."
      - alert: VtqShardDown
        # VtqAway covers the case in which no shard is available.
        expr: vtq_shard_up == 0 unless ignoring (shard) vtq_up == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Shard {{ $labels.shard }} is unavailable"
          description: "Its messages wait, and sends with its keys fail. To see the error, run: vtq shards list"
      - alert: VtqShardsDiffer
        # A queue that is paused on some shards only also raises VtqPartiallyPaused, which names the queue.
        expr: vtq_shard_differences > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A change has reached only some shards ({{ $labels.kind }})"
          description: "To see the difference and the command that repairs it, run: vtq doctor"
      # These two rules cover every error and warning of vtq doctor, except the codes that have a rule above.
      - alert: VtqDoctorError
        expr: vtq_doctor_findings{severity="error", code!~"queue.(no_worker|breaker_open)|shard.unavailable"} > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "vtq doctor reports the error {{ $labels.code }}{{ with $labels.queue }} for queue {{ . }}{{ end }}"
          description: "Messages are lost or not running. To see the cause and its fix, run: vtq doctor {{ $labels.queue }}"
      - alert: VtqDoctorWarning
        expr: >-
          vtq_doctor_findings{severity="warning",
          code!~"queue.(no_worker|failing|falling_behind|expiring|unreadable)|worker.(lost|stalled|stuck_handler)|shard.settings_differ"} > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "vtq doctor reports the warning {{ $labels.code }}{{ with $labels.queue }} for queue {{ . }}{{ end }}{{ with $labels.schedule }} for schedule {{ . }}{{ end }}"
          description: "To see the cause and its fix, run: vtq doctor {{ $labels.queue }}"
