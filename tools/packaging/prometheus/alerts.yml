# Alerting rules for Granary hosts scraped as the job `granary`. See docs/reference/metrics.md for the metrics and scrape configuration.
#
# `critical` needs immediate attention, `warning` within a day. Thresholds are starting points; set GranarySlow to your latency target.
# docs/operations/runbook.md has the remedies. Monitor CPU with a node exporter, and readiness by probing /readyz.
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

      - alert: GranaryRouteFails
        expr: >-
          sum without (status) (rate(granary_app_requests_total{status=~"5.."}[5m]))
          / sum without (status) (rate(granary_app_requests_total[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests for {{ $labels.route }} fail on {{ $labels.instance }}"
          description: >-
            The application answers with a status of 500 or above. Run `granary logs` and `granary status`, and roll back a recent deploy.

      - alert: GranaryTurnsFail
        expr: rate(granary_failed_turns_total[10m]) / rate(granary_turns_total[10m]) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of turns on {{ $labels.instance }} are failing"
          description: >-
            Guests are trapping or exceeding limits, and their turns are rolled back. The log names the grains, methods and causes. If this
            started with a deploy, run `granary rollback TYPE`.

      - alert: GranaryLookupsFail
        expr: rate(granary_lookups_failed_total[5m]) / rate(granary_lookups_total[5m]) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of lookups on {{ $labels.instance }} are failing"
          description: >-
            An index is incomplete, or too few replicas respond. `granary indexes TYPE` says why, and names the grains at fault.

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

      - alert: GranaryHostStalled
        expr: granary_stalled > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The storage of {{ $labels.instance }} is stalled"
          description: >-
            Its disk or database connection has hung or is very slow. `granary status` says which, whether the other hosts have taken
            over, and which host is safe to stop.

      - alert: GranarySyncsSlow
        expr: rate(granary_disk_sync_seconds_sum[5m]) / rate(granary_disk_sync_seconds_count[5m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A sync takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: >-
            Every durable write waits for a sync. Check the disk's health, its IOPS limit and any competing I/O.

      - alert: GranaryLogStalls
        expr: rate(granary_log_stalls_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Turns on {{ $labels.instance }} are waiting for commit log space"
          description: >-
            The disk cannot keep up with writes. Check its latency and any competing I/O. Use a faster disk, add a host, or modify less
            memory per turn.

      - alert: GranaryDiskLow
        expr: granary_disk_free_bytes < 2 * granary_disk_reserve_bytes
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left"
          description: >-
            Writes fail below the reserve. Enlarge the disk, or delete grains, types or the quarantine.

      - alert: GranaryLogFull
        expr: granary_log_bytes > 0.9 * granary_log_limit_bytes
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The commit log of {{ $labels.instance }} stays near its limit"
          description: >-
            Checkpoints are falling behind or failing. Check the host's log and the disk's latency.

      - alert: GranaryDamageUnrepaired
        expr: granary_damaged_grains + granary_damaged_modules > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has damaged data that is not being repaired"
          description: >-
            `granary status` names it. In a cluster, start the hosts that are down. On a standalone host, restore the grain.

      - alert: GranaryDamageFound
        expr: increase(granary_damage_found_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damaged data"
          description: >-
            The disk has returned wrong bytes. Check its health, and replace it if this happens again.

      - alert: GranaryScrubFailing
        expr: granary_scrub_failing > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The scrub on {{ $labels.instance }} cannot read all stored data"
          description: >-
            `granary status` shows the error. Damage would go unnoticed.

      - alert: GranaryDatabaseUnavailable
        expr: granary_database_available == 0 and granary_database_requests_total > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot use its database"
          description: >-
            Calls are refused. `granary status` shows the database's last error.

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

      - alert: GranaryGrainNearMemoryLimit
        expr: increase(granary_memory_limit_warnings_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A grain on {{ $labels.instance }} is close to --memory-limit"
          description: >-
            `granary logs` names it. Split its state over more keys, or raise the limit.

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

      - alert: GranaryRowsChanged
        expr: increase(granary_changed_rows_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Upgrades on {{ $labels.instance }} have changed rows that their deploy took for unchanged"
          description: >-
            Indexes may have the old values of other grains. `granary logs` names the properties. Raise the row's version, and deploy again.

      # Messages, schedules and callbacks
      - alert: GranaryDeadLetters
        expr: >-
          max by (job, cluster) (granary_dead_letter_grains) > 0
          or sum by (job, cluster) (increase(granary_dead_letters_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Messages, schedules or callbacks have become dead letters, or tasks are stuck"
          description: >-
            This work was accepted and will not happen. `granary dead-letters` lists it. Fix the cause and run
            `granary dead-letters retry TYPE --all`, or drop it. A stalled task goes on by itself once its cause is fixed.

      - alert: GranaryDeliveriesStuck
        expr: granary_delivery_wait_seconds > 300
        labels: { severity: warning }
        annotations:
          summary: "Messages or schedules on {{ $labels.instance }} have been waiting for {{ $value | humanizeDuration }}"
          description: >-
            `granary status` names the grains, and `granary inspect TYPE/KEY --effects` shows what the receiver is retrying and why.

      # The lower bounds on the counts keep a single failure on a quiet host from firing these two.
      - alert: GranaryTasksFail
        expr: >-
          (increase(granary_tasks_failed_total[15m]) - increase(granary_tasks_cancelled_total[15m]) >= 5)
          / (increase(granary_tasks_failed_total[15m]) - increase(granary_tasks_cancelled_total[15m])
          + increase(granary_tasks_completed_total[15m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of tasks on {{ $labels.instance }} end with an error"
          description: >-
            `granary tasks ls TYPE --state failed` lists them, and `granary logs` has their errors. Cancelled and killed tasks do not count.

      - alert: GranaryOutgoingRequestsFail
        expr: >-
          (sum by (job, instance) (increase(granary_outgoing_failures_total[15m])) >= 5)
          / sum by (job, instance) (increase(granary_outgoing_requests_total[15m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of grains' HTTP requests from {{ $labels.instance }} are failing"
          description: >-
            After their retries, they got no response, or the status 401, 403, 408, 429 or 5xx. The outcomes of
            granary_outgoing_requests_total tell which. Check the other service, the allowed origins and the secrets.

      - alert: GranaryIntentStuck
        expr: granary_oldest_intent_seconds > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "A transaction has held a grain on {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          description: >-
            The grain serves no calls until the transaction's root answers. The host's log names both, and so does `granary inspect TYPE/KEY`.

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

      - alert: GranaryReplicasReduced
        expr: granary_cluster_replicas > 0 and granary_cluster_replicas < max_over_time(granary_cluster_replicas[1d])
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The cluster of {{ $labels.instance }} has shrunk to {{ $value }} replicas of each grain"
          description: >-
            It cannot survive the loss of another host. Add one. If the cluster was shrunk on purpose, this alert resolves within a day.

      - alert: GranaryHostBehind
        expr: granary_cluster_configuration < on (job, cluster) group_left () max by (job, cluster) (granary_cluster_configuration)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has an outdated cluster configuration"
          description: >-
            The host is partitioned or is no longer a member. Compare `granary status` on this host and its peers, and check its log. If the
            job covers several clusters, add a `cluster` label to the targets.

      - alert: GranarySlotsWithoutQuorum
        expr: granary_cluster_slots_without_quorum > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} slots have no quorum on {{ $labels.instance }}"
          description: >-
            Their grains are unavailable. `granary status` names the disks that are needed. Start those hosts, and wipe nothing.

      - alert: GranaryClusterSplit
        expr: granary_cluster_conflicting_hosts > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} sees hosts with a conflicting configuration"
          description: >-
            Two clusters serve the same grains, usually because hosts were started again after `granary recover`. Stop one side.

      - alert: GranaryLinksBroken
        expr: granary_cluster_broken_links + granary_cluster_relayed_peers + granary_cluster_unreachable_peers > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees broken links between live hosts"
          description: >-
            `granary status` lists them. Check firewalls and routes for UDP in both directions.

      - alert: GranaryClockWrong
        expr: granary_clock_wrong + granary_clock_disputed > 0 or granary_cluster_skewed_hosts > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} disagrees with its peers'"
          description: >-
            Check time synchronization. Without an agreeing majority, schedules run early or late.

      - alert: GranaryClockStepped
        expr: increase(granary_clock_steps_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} was stepped"
          description: >-
            Check time synchronization. On a standalone host, schedules may have run early.

      # Certificates and keys
      - alert: GranaryCertificateExpires
        expr: (granary_tls_certificate_expiry_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires within two weeks"
          description: >-
            Renew the files of --tls-cert and --tls-key, and send the host SIGHUP.

      - alert: GranarySecretsUnreadable
        expr: granary_secrets_without_key > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot decrypt {{ $value }} secrets"
          description: >-
            Requests that need them fail. Give the host the same --secret-key-file as the others.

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

      - alert: GranaryArchiveFailing
        expr: granary_archive_failing > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "The archive is failing on {{ $labels.instance }}"
          description: >-
            `granary status` shows the cause.

      - alert: GranaryArchiveDamaged
        expr: increase(granary_archive_damage_total[6h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Objects of the archive were lost"
          description: >-
            Some recovery points cannot be restored. Check the bucket's lifecycle rules, and who else can write to it.

      - alert: GranaryArchiveGap
        expr: granary_archive_gaps > min_over_time(granary_archive_gaps[6h])
        labels: { severity: warning }
        annotations:
          summary: "The archive has a new gap"
          description: >-
            Times in it cannot be restored. The writer's log says when it began.

      - alert: GranaryRestorePaused
        expr: max by (job, cluster) (granary_restore_paused) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Schedules and outgoing HTTP are paused after a restore"
          description: >-
            If this cluster replaces the original, stop the old hosts and run `granary resume`.

      # Blobs
      - alert: GranaryBlobsMissing
        expr: granary_blobs_missing > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} blobs lack a piece"
          description: >-
            `granary blobs status` names them. Check the bucket's lifecycle rules, and who else can write to it.

      - alert: GranaryBlobDamaged
        expr: increase(granary_blob_damaged_reads_total[6h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has read a missing or damaged piece of a blob"
          description: >-
            The host's log names the object. `granary blobs sweep` finds all that are missing.

      - alert: GranaryBlobStoreFailing
        expr: granary_blob_store_failing > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot use the blob store"
          description: >-
            Uploads, downloads and reads of blobs fail. `granary blobs status` on that host shows the cause.

      - alert: GranaryBlobSweepStopped
        expr: granary_blob_sweep_stopped > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The blob store is not being swept"
          description: >-
            Two clusters have used the store, or this one was copied, moved or restored, so deleted blobs stay.
            See `granary blobs status`.
