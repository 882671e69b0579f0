# Alerts. docs/operations/runbook.md says what each one means and what to do. A test checks the names of the metrics, and
# system-tests/concord.test.yml has cases for `promtool test rules`.
groups:
  - name: concord
    rules:
      - alert: ConcordNodeDown
        expr: |-
          up{job=~"concord|.+/.*concord.*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: "Check that the process runs, and read the end of its log. A cluster of three nodes keeps working with two."
          runbook: "docs/operations/runbook.md#concordnodedown"
      - alert: ConcordNotReady
        expr: |-
          concord_ready == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: "`/ready` answers 503 with the reason. `concord status` shows it too."
          runbook: "docs/operations/runbook.md#concordnotready"
      - alert: ConcordNoLeader
        expr: |-
          max by (job) (concord_raft_has_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader with a majority"
          description: "Writes wait until a majority of the voters run, reach each other, and have synced their votes. Check for slow disks too."
          runbook: "docs/operations/runbook.md#concordnoleader"
      - alert: ConcordQuorumLost
        expr: |-
          max by (job) (concord_quorum_lost) == 1
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "a node of {{ $labels.job }} has found no quorum for over a minute"
          description: "Start the missing voters, or repair the network. If they are lost for good, run `concord cluster recover`."
          runbook: "docs/operations/runbook.md#concordquorumlost"
      - alert: ConcordTwoLeaders
        expr: |-
          count by (job) (concord_raft_role{role="leader"} == 1 and on (job, instance) concord_raft_has_leader == 1) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} each lead a majority"
          description: "This job contains more than one cluster: compare the cluster ids in `concord status`."
          runbook: "docs/operations/runbook.md#concordtwoleaders"
      - alert: ConcordOtherCluster
        expr: |-
          max by (job) (concord_other_clusters) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "a member of {{ $labels.job }} has found another cluster"
          description: "Each cluster may have writes that the other lacks. `concord health` names both, and says which serves."
          runbook: "docs/operations/runbook.md#concordothercluster"
      - alert: ConcordStatesDiffer
        expr: |-
          max by (job) (max_over_time(concord_state_differing_members[15m])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "members of {{ $labels.job }} had different states"
          description: "Clients may have read wrong data. `concord health` shows whether the members still differ."
          runbook: "docs/operations/runbook.md#concordstatesdiffer"
      - alert: ConcordDegraded
        expr: |-
          max by (job, check) (concord_health_level) >= 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the check {{ $labels.check }} of {{ $labels.job }} fails"
          description: "`concord health` shows the cause, and what to do."
          runbook: "docs/operations/runbook.md#concorddegraded"
      - alert: ConcordLogLost
        expr: |-
          concord_log_lost == 1
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "the log of {{ $labels.instance }} was deleted, moved or replaced"
          description: "The node acknowledges no writes. Its memory may have the only copy of the data: run `concord health` before you stop it."
          runbook: "docs/operations/runbook.md#concordloglost"
      - alert: ConcordLeaderChanges
        expr: |-
          increase(concord_raft_leader_changes_total[15m]) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} sees frequent leader changes"
          description: "The network or the disk is too slow for the election timeout: see concord_log_sync_seconds and concord_raft_peer_silent_seconds."
          runbook: "docs/operations/runbook.md#concordleaderchanges"
      - alert: ConcordMemberBehind
        expr: |-
          concord_raft_peer_lag_entries > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.peer }} is {{ $value }} entries behind"
          description: "The member is slow or was down. If it falls too far behind, the leader sends it a snapshot."
          runbook: "docs/operations/runbook.md#concordmemberbehind"
      - alert: ConcordMemberSilent
        expr: |-
          concord_raft_peer_silent_seconds > 30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.peer }} has not answered the leader for {{ $value }} s"
          description: "Start the member again, or replace it with `concord cluster replace`."
          runbook: "docs/operations/runbook.md#concordmembersilent"
      - alert: ConcordSlowDisk
        expr: |-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(concord_log_sync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the disk of {{ $labels.instance }} takes {{ $value }} s to sync"
          description: "Every write waits for a sync on a majority of nodes."
          runbook: "docs/operations/runbook.md#concordslowdisk"
      - alert: ConcordSlowWrites
        expr: |-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(concord_write_seconds_bucket{result="ok"}[5m]))) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "writes through {{ $labels.instance }} take {{ $value }} s"
          description: "To find the slow stage, compare concord_proposals_waiting, concord_log_sync_seconds and concord_raft_entry_seconds."
          runbook: "docs/operations/runbook.md#concordslowwrites"
      - alert: ConcordWritesFail
        expr: |-
          sum by (job, instance) (rate(concord_write_seconds_count{result=~"failed|unknown"}[5m])) > 0.1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "writes through {{ $labels.instance }} fail"
          description: "concord_errors_total counts the errors by code."
          runbook: "docs/operations/runbook.md#concordwritesfail"
      - alert: ConcordStoreFull
        expr: |-
          max by (job) (concord_store_data_bytes / concord_store_limit_bytes) >= 1
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "the store of {{ $labels.job }} is full"
          description: "The cluster rejects new data. Reads, deletes, renewals and logins still work."
          runbook: "docs/operations/runbook.md#concordstorefull"
      - alert: ConcordStoreFillsUp
        expr: |-
          max by (job) (concord_store_data_bytes / concord_store_limit_bytes) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the store of {{ $labels.job }} is at {{ $value | humanizePercentage }} of its limit"
          description: "At the limit, the cluster rejects new data. Delete data, or give the voters more memory."
          runbook: "docs/operations/runbook.md#concordstorefillsup"
      - alert: ConcordMemoryRunsOut
        expr: |-
          concord_memory_resident_bytes / concord_memory_limit_bytes > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory"
          description: "The system may kill the process. Check `concord cluster limit`, and give the node more memory."
          runbook: "docs/operations/runbook.md#concordmemoryrunsout"
      - alert: ConcordDiskFull
        expr: |-
          concord_disk_full == 1
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "the disk of {{ $labels.instance }} is full"
          description: "The node falls behind. If most voters are full, the cluster rejects new data. Deletes and compaction still work."
          runbook: "docs/operations/runbook.md#concorddiskfull"
      - alert: ConcordDiskFillsUp
        expr: |-
          concord_disk_free_bytes
          < 4 * (concord_store_data_bytes + concord_store_history_bytes) + 32 * 2^20 - concord_snapshot_bytes - concord_log_bytes
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left"
          description: "The log and the snapshots need four times the data and history, plus 32 MiB. The node shortens the history, and then rejects new data."
          runbook: "docs/operations/runbook.md#concorddiskfillsup"
      - alert: ConcordFilesRunOut
        expr: |-
          concord_open_files > 0.9 * concord_open_files_max or concord_http_connections > 0.9 * concord_http_connections_max
          or concord_etcd_connections > 0.9 * concord_etcd_connections_max
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} files or connections open, close to its limit"
          description: "Raise the limit (LimitNOFILE, ulimit -n), or lower http.connections_max."
          runbook: "docs/operations/runbook.md#concordfilesrunout"
      - alert: ConcordRequestsLackMemory
        expr: |-
          rate(concord_in_flight_refused_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} rejects requests for lack of memory for {{ $labels.part }}"
          description: "Too many large requests or answers are in flight. Compare concord_in_flight_bytes with concord_in_flight_limit_bytes."
          runbook: "docs/operations/runbook.md#concordrequestslackmemory"
      - alert: ConcordNoSnapshots
        expr: |-
          concord_snapshot_backlog_bytes > 2e9 and concord_snapshot_backlog_bytes > 4 * concord_snapshot_bytes
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} bytes of log after its last snapshot"
          description: "A restart replays all of it. Snapshots fail or are too slow: read the log of the node."
          runbook: "docs/operations/runbook.md#concordnosnapshots"
      - alert: ConcordWatchBehind
        expr: |-
          concord_watch_lag_revisions > 50000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "a watch of {{ $labels.instance }} is {{ $value }} revisions behind"
          description: "If compaction removes revisions that it has not read, its client must start again. `GET /api/v1/watches` shows each watch and its lag."
          runbook: "docs/operations/runbook.md#concordwatchbehind"
      - alert: ConcordPeersRefused
        expr: |-
          sum by (job, instance, reason) (increase(concord_peer_refused_total{reason=~"proof|wrong_node|not_admitted|version|tls"}[15m])) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} rejects peers: {{ $labels.reason }}"
          description: "A node with a different secret, certificate, cluster or version tries to connect."
          runbook: "docs/operations/runbook.md#concordpeersrefused"
      - alert: ConcordGossipRefused
        expr: |-
          sum by (job, instance) (rate(concord_gossip_dropped_total{reason="proof"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} drops gossip packets that do not prove the cluster secret"
          description: "A node with a different peers.secret, or an unknown host, sends packets to peers.gossip.listen."
          runbook: "docs/operations/runbook.md#concordgossiprefused"
      - alert: ConcordBackupsFail
        expr: |-
          sum by (job, instance) (increase(concord_backups_total{result="failed"}[15m])) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} could not make a backup"
          description: "The directory or the bucket cannot be used. The log of the node has the reason. `concord backup create` tries again and shows it too."
          runbook: "docs/operations/runbook.md#concordbackupsfail"
      - alert: ConcordBackupTooOld
        expr: |-
          time() - max by (job) (concord_backup_made_timestamp_seconds) > 2 * max by (job) (concord_backup_interval_seconds > 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "the newest backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old"
          description: "The schedule requires a backup at least twice as often. An age of decades means that there is no backup."
          runbook: "docs/operations/runbook.md#concordbackuptooold"
      - alert: ConcordArchiveLags
        expr: |-
          concord_archive_lag_seconds > 60
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "changes of {{ $labels.instance }} do not reach the archive"
          description: "The node keeps up to 1 GiB of log for the archive. After that, the archive has a gap. `concord status` on the node shows the reason."
          runbook: "docs/operations/runbook.md#concordarchivelags"
      - alert: ConcordArchiveGap
        expr: |-
          increase(concord_archive_gaps_total[1h]) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has found a gap or damage in the archive"
          description: "The archive continues with a new base. `concord backup verify` on its folder names the states that it cannot restore."
          runbook: "docs/operations/runbook.md#concordarchivegap"
      - alert: ConcordArchiveUnproven
        expr: |-
          max by (job) (concord_archive_damaged) > 0
          or (max by (job) (concord_archive_proven_revision) == 0 and max by (job) (concord_archive_bytes) > 0
            unless max by (job) (concord_archive_unreplayed) > 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "the archive of {{ $labels.job }} is not proven"
          description: "A restore from the archive may fail. Make a backup now. `concord health` shows the reason."
          runbook: "docs/operations/runbook.md#concordarchiveunproven"
      - alert: ConcordArchiveNotReplayed
        expr: |-
          max by (job) (concord_archive_unreplayed) > 0 and max by (job) (concord_archive_proven_revision) == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "the nodes of {{ $labels.job }} lack the memory to prove their archive"
          description: "The files of the archive are intact, but no replay has compared them with the store."
          runbook: "docs/operations/runbook.md#concordarchivenotreplayed"
      - alert: ConcordClusterRecordFails
        expr: |-
          max by (job) (concord_cluster_record_failing) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "a node of {{ $labels.job }} cannot use the cluster record"
          description: "Do not stop or replace instances until the bucket or directory works. `concord health` shows the reason."
          runbook: "docs/operations/runbook.md#concordclusterrecordfails"
      - alert: ConcordTakeover
        expr: |-
          max by (job) (concord_takeover_timestamp_seconds) > 0
          and time() - max by (job) (concord_takeover_timestamp_seconds) < 3600
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "an instance has taken {{ $labels.job }} over in the last hour"
          description: "The last writes before the takeover may be lost. `concord health` names the revision from which it has continued."
          runbook: "docs/operations/runbook.md#concordtakeover"
      - alert: ConcordTenantNearQuota
        expr: |-
          max by (job, tenant) (concord_tenant_stored_bytes / (concord_tenant_max_stored_bytes > 0)) > 0.9
          or max by (job, tenant) (concord_tenant_keys / (concord_tenant_max_keys > 0)) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "tenant {{ $labels.tenant }} has used {{ $value | humanizePercentage }} of a quota"
          description: "Concord rejects writes over the quota. See `concord tenant show {{ $labels.tenant }}`, then raise the quota with `concord tenant update`."
          runbook: "docs/operations/runbook.md#concordtenantnearquota"
      - alert: ConcordJobsWait
        expr: |-
          max by (job, queue) (concord_queue_oldest_due_seconds and on (job, instance) concord_raft_role{role="leader"} == 1) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "a job of the queue {{ $labels.queue }} has been due for more than 15 minutes"
          description: "The queue has no worker, too few workers, or is paused. `concord health` says which."
          runbook: "docs/operations/runbook.md#concordjobswait"
      - alert: ConcordDeadJobs
        expr: |-
          max by (job, queue) (concord_queue_jobs{state="dead"} and on (job, instance) concord_raft_role{role="leader"} == 1) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the queue {{ $labels.queue }} has dead jobs"
          description: "`concord queue dead` shows their errors. Retry or delete them."
          runbook: "docs/operations/runbook.md#concorddeadjobs"
      - alert: ConcordScheduleOverdue
        expr: |-
          max by (job, queue) (concord_queue_tick_late_seconds and on (job, instance) concord_raft_role{role="leader"} == 1) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "a schedule of the queue {{ $labels.queue }} does not tick"
          description: "`concord queue schedules` names it. The queue has no worker, or the logs of its workers give the reason."
          runbook: "docs/operations/runbook.md#concordscheduleoverdue"
      - alert: ConcordServiceUnavailable
        expr: |-
          max by (job) (concord_services_unavailable and on (job, instance) concord_raft_role{role="leader"} == 1) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "a registered service has no instance that serves"
          description: "All its instances fail or are drained. `concord registry list` names it."
          runbook: "docs/operations/runbook.md#concordserviceunavailable"
      - alert: ConcordWrongPasswords
        expr: |-
          rate(concord_logins_total{result="wrong_password"}[5m]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} receives many wrong passwords"
          description: "A client has an old password, or someone guesses. The log names the user and the address."
          runbook: "docs/operations/runbook.md#concordwrongpasswords"
      - alert: ConcordAuditLinesLost
        expr: |-
          increase(concord_audit_lost_total[15m]) > 0 or concord_audit_failing == 1 or concord_audit_missing_files > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "the audit log of {{ $labels.instance }} is incomplete"
          description: "Lines were lost, or the log cannot be written. `concord audit status` shows the reason."
          runbook: "docs/operations/runbook.md#concordauditlineslost"
      - alert: ConcordCertificateEnds
        expr: |-
          concord_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "a {{ $labels.role }} certificate of the {{ $labels.listener }} listener of {{ $labels.instance }} expires within two weeks"
          description: "Replace the certificate files: the node loads them without a restart. `concord cert node` makes a certificate."
          runbook: "docs/operations/runbook.md#concordcertificateends"
      - alert: ConcordHttpErrors
        expr: |-
          (
            sum by (job, instance) (rate(concord_http_requests_total{status="5xx"}[5m]))
            - (sum by (job, instance) (rate(concord_errors_total{code="quota_exceeded"}[5m])) or sum by (job, instance) (rate(concord_http_requests_total[5m])) * 0)
          ) > clamp_min(0.01 * sum by (job, instance) (rate(concord_http_requests_total[5m])), 0.1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} answers {{ $value }} requests per second with a 5xx status, not counting exceeded quotas"
          description: "concord_http_requests_total shows the routes, concord_errors_total the error codes."
          runbook: "docs/operations/runbook.md#concordhttperrors"
      - alert: ConcordHeldBack
        expr: |-
          max by (job) (concord_machine_held_back) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members prevent the upgrade of {{ $labels.job }} to the newest machine version"
          description: "They run an older release or do not answer: `concord status` names them. New features are not available yet; everything else works."
          runbook: "docs/operations/runbook.md#concordheldback"
      - alert: ConcordClockOff
        expr: |-
          abs(concord_clock_ahead_seconds) > 5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "the clock of {{ $labels.instance }} differs from the cluster's clock by {{ $value }} s"
          description: "Keys with a TTL expire by the cluster's clock, which follows the leader's clock slowly. Jobs follow the leader's clock at once. Check the time service of the machine."
          runbook: "docs/operations/runbook.md#concordclockoff"
