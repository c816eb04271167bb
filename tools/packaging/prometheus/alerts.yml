# Alerting rules for Granary hosts scraped as the job `granary`. See docs/reference/metrics.md for the metrics and scrape configuration.
#
# `critical` needs immediate attention, `warning` within a day. Thresholds are starting points; set GranarySlow to your latency target.
# Monitor disk space and CPU with a node exporter, and readiness by probing /readyz.
#
#   promtool test rules alerts_test.yml
groups:
  - name: granary
    rules:
      # Requests and errors
      - alert: GranaryHostDown
        expr: up{job="granary"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: >-
            The host cannot be scraped. If the process exited, its last log record gives the cause; restart it after exit code 70. If it is
            running, check its log, /readyz and the scrape token.

      - alert: GranaryNotScraped
        expr: absent(up{job="granary"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus has no Granary targets"
          description: >-
            The job `granary` has no targets, so no other alert can fire. Check the scrape configuration and service discovery.

      - alert: GranaryRestartsOften
        expr: resets(granary_http_requests_total{code="ok"}[1h]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in the last hour"
          description: >-
            Unless the restarts were planned, the host is in a crash loop. Check the last log record before each start for causes such as
            disk errors, and check for out-of-memory kills.

      - alert: GranaryCallsRefused
        expr: >-
          sum by (job, instance) (rate(granary_http_requests_total{code=~"overloaded|mailbox_full"}[5m]))
          / sum by (job, instance) (rate(granary_http_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is rejecting {{ $value | humanizePercentage }} of requests"
          description: >-
            Calls are failing with `overloaded` or `mailbox_full`. Metrics ending in `_refused_total` or `_refusals_total` identify the
            limit. Add a host or memory if the load is even. If a few grains are hot, spread their work over more keys.

      - alert: GranaryInternalErrors
        expr: increase(granary_http_requests_total{code="internal"}[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is returning internal errors"
          description: >-
            These errors originate in the host, not in a grain or client. Check the log for ERROR records and report them.

      - alert: GranaryTurnsFail
        expr: rate(granary_failed_turns_total[10m]) / rate(granary_turns_total[10m]) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of turns on {{ $labels.instance }} are failing"
          description: >-
            Guests are trapping or exceeding limits, and their turns are rolled back. The log names the grains, methods and causes. If this
            started with a deploy, run `granary rollback TYPE`.

      # Latency
      - alert: GranarySlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(granary_http_request_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "p99 latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: >-
            Common causes are a slow disk, hot grains and long turns. See "Latency" in docs/reference/metrics.md.

      - alert: GranaryCallsTimeOut
        expr: >-
          sum by (job, instance) (rate(granary_http_requests_total{code="deadline"}[5m]))
          / sum by (job, instance) (rate(granary_http_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests to {{ $labels.instance }} are timing out"
          description: >-
            Grains are too busy or peers are not responding. Check `granary status`, then see "Latency" in docs/reference/metrics.md.
            Without a quorum, calls with a deadline under 4 s fail with `deadline` instead of `no_quorum`.

      # Storage
      - alert: GranaryDiskFull
        expr: increase(granary_http_requests_total{code="disk_reserve"}[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Calls to {{ $labels.instance }} are failing for lack of disk space"
          description: >-
            Free space is below the reserve (5 %, at least 256 MiB) on this host or on the grain's host. Writes fail and reads continue.
            Free some space or enlarge the disk, and the host recovers automatically. Do not delete files from the data directory.

      - alert: GranaryLogStalls
        expr: rate(granary_log_stalls_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Turns on {{ $labels.instance }} are waiting for commit log space"
          description: >-
            The disk cannot keep up with writes. Check its latency and any competing I/O. Use a faster disk, add a host, or modify less
            memory per turn.

      # Memory
      - alert: GranaryMemoryFull
        expr: >-
          (granary_memory_private_bytes + granary_memory_grain_bytes + granary_memory_table_bytes + granary_memory_charged_bytes)
          / granary_memory_budget_bytes > 0.95
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its memory budget"
          description: >-
            Evicting idle grains is not freeing enough memory, so calls to non-resident grains may soon be rejected. Raise --memory-budget
            if memory is available, add a host, or look for growing grains.

      # Upgrades
      - alert: GranaryUpgradesStuck
        expr: granary_upgrade_stuck_grains > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} grains on {{ $labels.instance }} failed to upgrade"
          description: >-
            These grains are still serving on a revision that is not current. GET /v1/modules/TYPE/upgrade lists the reasons. Deploy a fix
            or run `granary rollback TYPE`.

      # Messages, schedules and callbacks
      - alert: GranaryDeadLetters
        # On PostgreSQL, the gauge misses the grains that the host has not loaded since it started.
        expr: >-
          max by (job, cluster) (granary_dead_letter_grains) > 0
          or sum by (job, cluster) (increase(granary_dead_letters_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Messages, schedules or callbacks have become dead letters"
          description: >-
            This work was accepted and will not happen. `granary dead-letters` lists it. Fix the cause and run
            `granary dead-letters retry TYPE --all`, or drop it.

      - alert: GranaryDeliveriesStuck
        expr: granary_delivery_wait_seconds > 300
        labels: { severity: warning }
        annotations:
          summary: "Messages or schedules on {{ $labels.instance }} have been waiting for {{ $value | humanizeDuration }}"
          description: >-
            `granary status` names the grains, and `granary inspect TYPE/KEY --effects` shows what the receiver is retrying and why.

      # Cluster
      - alert: GranaryNoQuorum
        expr: increase(granary_http_requests_total{code="no_quorum"}[2m]) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "Calls to {{ $labels.instance }} are failing without a quorum"
          description: >-
            Too many replicas are down, or the network is partitioned. Find the missing hosts with `granary status` and restart them. Do not
            wipe a data directory, as it may hold the only remaining replica of a commit.

      - alert: GranaryHostLost
        expr: granary_cluster_other_hosts < max_over_time(granary_cluster_other_hosts[1h])
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lost a peer and now sees {{ $value }}"
          description: >-
            A host is down or partitioned, and the cluster may not survive another failure. Find it with `granary status`, then restart it
            or check UDP connectivity. If it was removed on purpose, this alert resolves within an hour.

      - alert: GranaryCopiesMissing
        expr: max by (job, cluster) (granary_cluster_degraded_slots) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} slots are under-replicated"
          description: >-
            A host is down and has not been replaced, or replication is slow. Check `granary status`, then restart the missing hosts or add
            a new one. Slots are re-replicated automatically.

      - alert: GranaryHostBehind
        expr: granary_cluster_configuration < on (job, cluster) group_left () max by (job, cluster) (granary_cluster_configuration)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has an outdated cluster configuration"
          description: >-
            The host is partitioned or is no longer a member. Compare `granary status` on this host and its peers, and check its log. If the
            job covers several clusters, add a `cluster` label to the targets.

      # Archive and restore
      - alert: GranaryArchiveBehind
        expr: max by (job, cluster) (granary_archive_recovery_point_age_seconds) > 60
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The archive's newest recovery point is {{ $value | humanizeDuration }} old"
          description: >-
            Later commits cannot be restored. `granary status` shows the cause: the bucket may be unreachable or refuse the credentials, or
            images are still being written after a gap.

      - alert: GranaryRestorePaused
        expr: max by (job, cluster) (granary_restore_paused) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Schedules and outgoing HTTP are paused after a restore"
          description: >-
            If this cluster replaces the original, stop the old hosts and run `granary resume`.
