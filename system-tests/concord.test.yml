# Cases for the alerts: `promtool test rules system-tests/concord.test.yml`.
rule_files:
  - ../deploy/prometheus/concord.rules.yml
evaluation_interval: 15s
tests:
  - name: a leader that lost its majority is no leader
    interval: 15s
    input_series:
      - series: 'up{job="concord", instance="a"}'
        values: "1x40"
      - series: 'up{job="concord", instance="b"}'
        values: "1x3 0x36"
      - series: 'concord_ready{job="concord", instance="a"}'
        values: "1x3 0x36"
      - series: 'concord_raft_has_leader{job="concord", instance="a"}'
        values: "1x3 0x36"
      - series: 'concord_raft_has_leader{job="concord", instance="b"}'
        values: "1x3 stale"
      - series: 'concord_raft_role{job="concord", instance="a", role="leader"}'
        values: "1x40"
    alert_rule_test:
      - eval_time: 45s
        alertname: ConcordNoLeader
      - eval_time: 2m
        alertname: ConcordNoLeader
        exp_alerts:
          - exp_labels:
              job: concord
              severity: critical
            exp_annotations:
              summary: "concord has no leader with a majority"
              description: "Writes wait until a majority of the voters run, reach each other, and have synced their votes. Check for slow disks too."
              runbook: "docs/operations/runbook.md#concordnoleader"
      - eval_time: 5m
        alertname: ConcordNotReady
        exp_alerts:
          - exp_labels:
              job: concord
              instance: a
              severity: warning
            exp_annotations:
              summary: "a is not ready"
              description: "`/ready` answers 503 with the reason. `concord status` shows it too."
              runbook: "docs/operations/runbook.md#concordnotready"

  - name: one node that is cut off leaves the cluster its leader, and is no second one
    interval: 15s
    input_series:
      - series: 'concord_raft_has_leader{job="concord", instance="a"}'
        values: "1x40"
      - series: 'concord_raft_has_leader{job="concord", instance="b"}'
        values: "0x40"
      - series: 'concord_raft_role{job="concord", instance="a", role="leader"}'
        values: "1x40"
      - series: 'concord_raft_role{job="concord", instance="b", role="leader"}'
        values: "1x40"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordNoLeader
      - eval_time: 10m
        alertname: ConcordTwoLeaders

  - name: two clusters under one job
    interval: 15s
    input_series:
      - series: 'concord_raft_has_leader{job="concord", instance="a"}'
        values: "1x40"
      - series: 'concord_raft_has_leader{job="concord", instance="b"}'
        values: "1x40"
      - series: 'concord_raft_role{job="concord", instance="a", role="leader"}'
        values: "1x40"
      - series: 'concord_raft_role{job="concord", instance="b", role="leader"}'
        values: "1x40"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordTwoLeaders
        exp_alerts:
          - exp_labels:
              job: concord
              severity: critical
            exp_annotations:
              summary: "2 nodes of concord each lead a majority"
              description: "This job contains more than one cluster: compare the cluster ids in `concord status`."
              runbook: "docs/operations/runbook.md#concordtwoleaders"

  - name: the leader died, and the next one counts its silence
    interval: 15s
    input_series:
      - series: 'concord_raft_peer_silent_seconds{job="concord", instance="b", peer="1"}'
        values: "0+15x40"
    alert_rule_test:
      - eval_time: 1m
        alertname: ConcordMemberSilent
      - eval_time: 2m
        alertname: ConcordMemberSilent
        exp_alerts:
          - exp_labels:
              job: concord
              instance: b
              peer: "1"
              severity: warning
            exp_annotations:
              summary: "member 1 has not answered the leader for 120 s"
              description: "Start the member again, or replace it with `concord cluster replace`."
              runbook: "docs/operations/runbook.md#concordmembersilent"

  - name: backups get too old, or there is none
    interval: 1m
    input_series:
      - series: 'concord_backup_interval_seconds{job="scheduled", instance="a"}'
        values: "3600x300"
      - series: 'concord_backup_made_timestamp_seconds{job="scheduled", instance="a"}'
        values: "0x300"
      - series: 'concord_backup_made_timestamp_seconds{job="scheduled", instance="b"}'
        values: "60x300"
      - series: 'concord_backup_interval_seconds{job="by-hand", instance="a"}'
        values: "0x300"
      - series: 'concord_backup_made_timestamp_seconds{job="by-hand", instance="a"}'
        values: "0x300"
    alert_rule_test:
      - eval_time: 2h
        alertname: ConcordBackupTooOld
      - eval_time: 3h
        alertname: ConcordBackupTooOld
        exp_alerts:
          - exp_labels:
              job: scheduled
              severity: warning
            exp_annotations:
              summary: "the newest backup of scheduled is 2h 59m 0s old"
              description: "The schedule requires a backup at least twice as often. An age of decades means that there is no backup."
              runbook: "docs/operations/runbook.md#concordbackuptooold"

  - name: a failed backup is over when the next one is made
    interval: 1m
    input_series:
      - series: 'concord_backups_total{job="concord", instance="a", result="failed"}'
        values: "0x5 1x60"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordBackupsFail
        exp_alerts:
          - exp_labels:
              job: concord
              instance: a
              severity: warning
            exp_annotations:
              summary: "a could not make a backup"
              description: "The directory or the bucket cannot be used. The log of the node has the reason. `concord backup create` tries again and shows it too."
              runbook: "docs/operations/runbook.md#concordbackupsfail"
      - eval_time: 40m
        alertname: ConcordBackupsFail

  - name: the bucket of the archive fails for so long that a gap remains
    interval: 1m
    input_series:
      - series: 'concord_archive_lag_seconds{job="concord", instance="a"}'
        values: "1x5 60+60x10 1x20"
      - series: 'concord_archive_gaps_total{job="concord", instance="a"}'
        values: "0x16 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordArchiveLags
      - eval_time: 10m
        alertname: ConcordArchiveLags
        exp_alerts:
          - exp_labels:
              job: concord
              instance: a
              severity: warning
            exp_annotations:
              summary: "changes of a do not reach the archive"
              description: "The node keeps up to 1 GiB of log for the archive. After that, the archive has a gap. `concord status` on the node shows the reason."
              runbook: "docs/operations/runbook.md#concordarchivelags"
      - eval_time: 20m
        alertname: ConcordArchiveGap
        exp_alerts:
          - exp_labels:
              job: concord
              instance: a
              severity: warning
            exp_annotations:
              summary: "a has found a gap or damage in the archive"
              description: "The archive continues with a new base. `concord backup verify` on its folder names the states that it cannot restore."
              runbook: "docs/operations/runbook.md#concordarchivegap"

  - name: the store is too large for a replay
    interval: 1m
    input_series:
      - series: 'concord_archive_proven_revision{job="concord", instance="a"}'
        values: "0x40"
      - series: 'concord_archive_bytes{job="concord", instance="a"}'
        values: "1000x40"
      - series: 'concord_archive_unreplayed{job="concord", instance="a"}'
        values: "1x40"
    alert_rule_test:
      - eval_time: 40m
        alertname: ConcordArchiveUnproven
      - eval_time: 40m
        alertname: ConcordArchiveNotReplayed
        exp_alerts:
          - exp_labels:
              job: concord
              severity: warning
            exp_annotations:
              summary: "the nodes of concord lack the memory to prove their archive"
              description: "The files of the archive are intact, but no replay has compared them with the store."
              runbook: "docs/operations/runbook.md#concordarchivenotreplayed"

  - name: the archive can no longer be read back
    interval: 1m
    input_series:
      - series: 'concord_archive_proven_revision{job="concord", instance="a"}'
        values: "7x20 0x20"
      - series: 'concord_archive_bytes{job="concord", instance="a"}'
        values: "1000x41"
    alert_rule_test:
      - eval_time: 20m
        alertname: ConcordArchiveUnproven
      - eval_time: 40m
        alertname: ConcordArchiveUnproven
        exp_alerts:
          - exp_labels:
              job: concord
              severity: warning
            exp_annotations:
              summary: "the archive of concord is not proven"
              description: "A restore from the archive may fail. Make a backup now. `concord health` shows the reason."
              runbook: "docs/operations/runbook.md#concordarchiveunproven"

  - name: the disk fills up
    interval: 1m
    input_series:
      - series: 'concord_disk_free_bytes{job="concord", instance="a"}'
        values: "1000000000x20"
      - series: 'concord_snapshot_bytes{job="concord", instance="a"}'
        values: "100000000x20"
      - series: 'concord_log_bytes{job="concord", instance="a"}'
        values: "100000000x20"
      - series: 'concord_store_data_bytes{job="concord", instance="a"}'
        values: "100000000x20"
      - series: 'concord_store_history_bytes{job="concord", instance="a"}'
        values: "100000000x10 200000000x10"
    alert_rule_test:
      - eval_time: 9m
        alertname: ConcordDiskFillsUp
      - eval_time: 18m
        alertname: ConcordDiskFillsUp
        exp_alerts:
          - exp_labels:
              job: concord
              instance: a
              severity: warning
            exp_annotations:
              summary: "the disk of a has 953.7MiB left"
              description: "The log and the snapshots need four times the data and history, plus 32 MiB. The node shortens the history, and then rejects new data."
              runbook: "docs/operations/runbook.md#concorddiskfillsup"

  - name: a lost quorum alerts at once, and another cluster only if it stays
    interval: 15s
    input_series:
      - series: 'concord_quorum_lost{job="concord", instance="a"}'
        values: "0x7 1x32"
      - series: 'concord_other_clusters{job="concord", instance="a"}'
        values: "1x2 0x8 1x28"
    alert_rule_test:
      - eval_time: 1m
        alertname: ConcordQuorumLost
      - eval_time: 2m
        alertname: ConcordQuorumLost
        exp_alerts:
          - exp_labels:
              job: concord
              severity: critical
            exp_annotations:
              summary: "a node of concord has found no quorum for over a minute"
              description: "Start the missing voters, or repair the network. If they are lost for good, run `concord cluster recover`."
              runbook: "docs/operations/runbook.md#concordquorumlost"
      - eval_time: 1m15s
        alertname: ConcordOtherCluster
      - eval_time: 5m
        alertname: ConcordOtherCluster
        exp_alerts:
          - exp_labels:
              job: concord
              severity: critical
            exp_annotations:
              summary: "a member of concord has found another cluster"
              description: "Each cluster may have writes that the other lacks. `concord health` names both, and says which serves."
              runbook: "docs/operations/runbook.md#concordothercluster"

  - name: the cluster record fails for a moment, and then for good
    interval: 15s
    input_series:
      - series: 'concord_cluster_record_failing{job="concord", instance="a"}'
        values: "1x2 0x8 1x28"
      - series: 'concord_cluster_record_failing{job="concord", instance="b"}'
        values: "0x40"
    alert_rule_test:
      - eval_time: 1m15s
        alertname: ConcordClusterRecordFails
      - eval_time: 5m
        alertname: ConcordClusterRecordFails
        exp_alerts:
          - exp_labels:
              job: concord
              severity: critical
            exp_annotations:
              summary: "a node of concord cannot use the cluster record"
              description: "Do not stop or replace instances until the bucket or directory works. `concord health` shows the reason."
              runbook: "docs/operations/runbook.md#concordclusterrecordfails"

  - name: a takeover alerts for an hour
    interval: 1m
    input_series:
      - series: 'concord_takeover_timestamp_seconds{job="concord", instance="a"}'
        values: "0x9 600x80"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordTakeover
      - eval_time: 12m
        alertname: ConcordTakeover
        exp_alerts:
          - exp_labels:
              job: concord
              severity: warning
            exp_annotations:
              summary: "an instance has taken concord over in the last hour"
              description: "The last writes before the takeover may be lost. `concord health` names the revision from which it has continued."
              runbook: "docs/operations/runbook.md#concordtakeover"
      - eval_time: 75m
        alertname: ConcordTakeover

  - name: a failing check has one alert for its job, and a warning has none
    interval: 15s
    input_series:
      - series: 'concord_health_level{job="concord", instance="a", check="connections"}'
        values: "2x12 stale"
      - series: 'concord_health_level{job="concord", instance="b", check="connections"}'
        values: "_x12 2x28"
      - series: 'concord_health_level{job="concord", instance="b", check="backups"}'
        values: "1x40"
    alert_rule_test:
      - eval_time: 6m
        alertname: ConcordDegraded
        exp_alerts:
          - exp_labels:
              job: concord
              check: connections
              severity: warning
            exp_annotations:
              summary: "the check connections of concord fails"
              description: "`concord health` shows the cause, and what to do."
              runbook: "docs/operations/runbook.md#concorddegraded"

  - name: queues alert by the figures of the leader, whose clock counts
    interval: 1m
    input_series:
      - series: 'concord_raft_role{job="concord", instance="a", role="leader"}'
        values: "1x40"
      - series: 'concord_raft_role{job="concord", instance="b", role="leader"}'
        values: "0x40"
      - series: 'concord_queue_oldest_due_seconds{job="concord", instance="a", queue="mail"}'
        values: "0+60x40"
      - series: 'concord_queue_jobs{job="concord", instance="a", queue="mail", state="dead"}'
        values: "0x14 2x25"
      - series: 'concord_queue_tick_late_seconds{job="concord", instance="a", queue="mail"}'
        values: "0x14 60+60x25"
      - series: 'concord_queue_oldest_due_seconds{job="concord", instance="b", queue="mail"}'
        values: "7200x40"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordJobsWait
      - eval_time: 25m
        alertname: ConcordJobsWait
        exp_alerts:
          - exp_labels:
              job: concord
              queue: mail
              severity: warning
            exp_annotations:
              summary: "a job of the queue mail has been due for more than 15 minutes"
              description: "The queue has no worker, too few workers, or is paused. `concord health` says which."
              runbook: "docs/operations/runbook.md#concordjobswait"
      - eval_time: 10m
        alertname: ConcordDeadJobs
      - eval_time: 25m
        alertname: ConcordDeadJobs
        exp_alerts:
          - exp_labels:
              job: concord
              queue: mail
              severity: warning
            exp_annotations:
              summary: "the queue mail has dead jobs"
              description: "`concord queue dead` shows their errors. Retry or delete them."
              runbook: "docs/operations/runbook.md#concorddeadjobs"
      - eval_time: 10m
        alertname: ConcordScheduleOverdue
      - eval_time: 25m
        alertname: ConcordScheduleOverdue
        exp_alerts:
          - exp_labels:
              job: concord
              queue: mail
              severity: warning
            exp_annotations:
              summary: "a schedule of the queue mail does not tick"
              description: "`concord queue schedules` names it. The queue has no worker, or the logs of its workers give the reason."
              runbook: "docs/operations/runbook.md#concordscheduleoverdue"

  - name: a service without an instance that serves alerts, unless it only restarts
    interval: 1m
    input_series:
      - series: 'concord_raft_role{job="concord", instance="a", role="leader"}'
        values: "1x20"
      - series: 'concord_raft_role{job="concord", instance="b", role="leader"}'
        values: "0x20"
      - series: 'concord_services_unavailable{job="concord", instance="a"}'
        values: "0 0 0 1 0 0 0 0 0 0 1x10"
      - series: 'concord_services_unavailable{job="concord", instance="b"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordServiceUnavailable
      - eval_time: 15m
        alertname: ConcordServiceUnavailable
        exp_alerts:
          - exp_labels:
              job: concord
              severity: critical
            exp_annotations:
              summary: "a registered service has no instance that serves"
              description: "All its instances fail or are drained. `concord registry list` names it."
              runbook: "docs/operations/runbook.md#concordserviceunavailable"
