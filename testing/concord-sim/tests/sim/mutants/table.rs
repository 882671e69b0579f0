//! The mutants: what each of them breaks, and where this bug is known from.

/// A known bug that can be planted.
pub(super) struct Mutant {
    /// The name that the code gives to `mutant!`.
    pub(super) name: &'static str,
    pub(super) breaks: &'static str,
    /// A system that had this bug, a text that describes it, or its id in `docs/internals/pitfalls.md`.
    pub(super) origin: &'static str,
    /// Whether `cargo xtask sim` without options searches for it.
    pub(super) is_quick: bool,
    /// Runs a seed of a separate scenario, which panics at a violation. `None`: the runs of a campaign find the bug.
    pub(super) scenario: Option<fn(u64)>,
}

const fn mutant(name: &'static str, breaks: &'static str, origin: &'static str) -> Mutant {
    Mutant {
        name,
        breaks,
        origin,
        is_quick: false,
        scenario: None,
    }
}

/// A mutant that few seeds find.
const fn quick(name: &'static str, breaks: &'static str, origin: &'static str) -> Mutant {
    Mutant {
        is_quick: true,
        ..mutant(name, breaks, origin)
    }
}

/// A mutant in code that no run of a campaign executes.
const fn in_scenario(scenario: fn(u64), mutant: Mutant) -> Mutant {
    Mutant {
        scenario: Some(scenario),
        ..mutant
    }
}

pub(super) const MUTANTS: &[Mutant] = &[
    quick(
        "log-acknowledges-before-sync",
        "entries are acknowledged before they are synced",
        "etcd #14370",
    ),
    in_scenario(
        crate::full_disks::overwrite_beside_one_small_disk,
        mutant(
            "history-gives-way-for-one-full-disk",
            "one full disk of three shortens the history of all nodes",
            "Concord 0.9",
        ),
    ),
    in_scenario(
        crate::full_disks::overwrite_with_a_voter_away,
        mutant(
            "history-stays-with-a-voter-away",
            "one full disk and one stopped voter end all writes, although less history would fit",
            "Concord 0.10",
        ),
    ),
    mutant(
        "vote-is-not-synced",
        "a power cut makes a node forget its vote",
        "Raft §5.2",
    ),
    mutant(
        "truncation-is-not-written",
        "entries of a deposed leader return at a restart",
        "Raft §5.3",
    ),
    mutant(
        "restart-applies-uncommitted-entries",
        "a restarted node takes its whole log for committed",
        "Raft §5.3",
    ),
    mutant(
        "file-gets-its-name-before-sync",
        "a power cut leaves a snapshot with its name but without its content",
        "ALICE, OSDI 2014",
    ),
    mutant(
        "damage-counts-as-torn-tail",
        "a damaged log is cut before the damage, and acknowledged entries are lost",
        "Protocol-Aware Recovery, FAST 2018",
    ),
    mutant(
        "name-of-a-file-is-not-synced",
        "a snapshot disappears after the log before it was purged",
        "ALICE, OSDI 2014",
    ),
    mutant(
        "restart-skips-an-entry",
        "a restarted node counts an entry as applied that its state lacks",
        "etcd #13766",
    ),
    quick(
        "sent-entries-count-as-stored",
        "the leader commits entries that no other node has",
        "Raft §5.3",
    ),
    mutant(
        "every-candidate-gets-the-vote",
        "a node votes twice in one term",
        "Raft §5.2",
    ),
    mutant(
        "short-log-can-win-an-election",
        "a leader lacks committed entries",
        "Raft §5.4",
    ),
    mutant(
        "older-copy-is-accepted",
        "a member continues with an older copy of its data directory",
        "Concord 0.1",
    ),
    mutant(
        "cluster-is-raised-too-early",
        "replicas of different releases apply by different rules",
        "D-OPS-4",
    ),
    quick(
        "leader-confirms-itself",
        "a deposed leader serves stale reads",
        "Consul, default reads",
    ),
    mutant(
        "learner-confirms-its-read",
        "a deposed leader counts the request of a learner as a vote",
        "ADR 148",
    ),
    mutant(
        "follower-confirms-any-term",
        "a deposed leader counts the request of a follower that has elected its successor",
        "ADR 148",
    ),
    mutant(
        "read-index-is-what-is-applied",
        "a new leader serves reads before it knows what is committed",
        "Raft dissertation §6.4",
    ),
    mutant(
        "read-joins-an-earlier-round",
        "a read relies on a confirmation from before it began",
        "etcd #20418",
    ),
    mutant(
        "read-does-not-wait-for-apply",
        "a follower serves a read before it has applied the read index",
        "Raft dissertation §6.4",
    ),
    mutant(
        "only-voter-stays-in-charge",
        "a node that was the only voter still reads without a quorum",
        "D-RAFT-12",
    ),
    quick(
        "retry-applies-again",
        "a session does not recall its replies",
        "D-RAFT-14",
    ),
    mutant(
        "retry-gets-a-new-number",
        "a request is numbered again when it is sent again",
        "D-RAFT-14",
    ),
    mutant(
        "nodes-share-a-session",
        "the requests of two nodes have the same numbers",
        "Raft dissertation §6.3",
    ),
    mutant(
        "sent-request-is-called-unsent",
        "a write that was applied is reported as refused",
        "FoundationDB, commit_unknown_result",
    ),
    mutant(
        "lost-request-counts-as-unsent",
        "after a change of leader, a write that was applied is reported as refused",
        "Raft dissertation §6.3",
    ),
    mutant(
        "idempotency-key-is-forgotten",
        "a retry under an idempotency key applies again",
        "D-RAFT-14",
    ),
    mutant(
        "idempotency-key-answers-another-request",
        "a new request under an old idempotency key is answered, but not applied",
        "IETF draft Idempotency-Key",
    ),
    mutant(
        "leader-uses-its-wall-clock",
        "leases end early or never when wall clocks differ",
        "Concord 0.1",
    ),
    mutant(
        "clock-runs-back",
        "the replicated clock follows a leader that is behind",
        "D-DATA-6",
    ),
    mutant(
        "keys-expire-after-the-requests",
        "a request finds keys that have expired",
        "D-DATA-4",
    ),
    mutant(
        "old-deadline-ends-the-new-record",
        "a record without a TTL expires at the deadline of the one before",
        "D-V3-7",
    ),
    quick(
        "lease-ends-without-its-keys",
        "keys outlive their lease",
        "D-V3-2",
    ),
    mutant(
        "restart-renews-leases",
        "a restored replica gives leases more time",
        "etcd #9888",
    ),
    quick(
        "only-the-first-compare-counts",
        "a transaction succeeds although a compare does not hold",
        "D-DATA-3",
    ),
    mutant(
        "condition-compares-compressed-bytes",
        "a condition does not hold although the compressed value is the expected one",
        "D-DATA-2",
    ),
    mutant(
        "rejected-batch-applies-in-part",
        "the first items of a rejected batch are written",
        "D-DATA-3",
    ),
    mutant(
        "index-keeps-old-values",
        "an index finds records by values that they no longer have",
        "D-DATA-1",
    ),
    mutant(
        "index-range-lacks-its-last-value",
        "a query by an index misses the records at the end of its range",
        "D-DATA-1",
    ),
    mutant(
        "usage-counts-old-values",
        "overwritten values count towards a quota",
        "D-SEC-8",
    ),
    mutant(
        "quota-misses-concurrent-writes",
        "writes that arrive together exceed a quota",
        "D-SEC-8",
    ),
    quick(
        "revoked-rights-still-apply",
        "a write takes effect after its permission was revoked",
        "D-SEC-7",
    ),
    quick(
        "watch-misses-compaction-by-one",
        "a watcher that is one revision behind compaction misses changes unnoticed",
        "etcd #19179",
    ),
    mutant(
        "watch-repeats-an-event",
        "a resumed watcher receives a change twice",
        "etcd #17247",
    ),
    mutant(
        "compaction-drops-the-next-delete",
        "a delete directly after the compaction revision reaches no watcher",
        "etcd #18089",
    ),
    mutant(
        "restart-takes-revision-from-keys",
        "the revision goes back at a restart if the last change was a delete",
        "etcd #17780",
    ),
    mutant(
        "snapshot-lacks-sessions",
        "a replica that was restored from a snapshot applies retries again",
        "D-RAFT-4",
    ),
    mutant(
        "snapshot-lacks-policy-revision",
        "a restored replica rejects writes that the others accept",
        "etcd #14571",
    ),
    quick(
        "restore-needs-no-commit",
        "a backup is visible before its restore is committed",
        "D-BAK-6",
    ),
    mutant(
        "restore-turns-revision-back",
        "after a restore, watchers miss changes because revisions repeat",
        "etcd #16028",
    ),
    mutant(
        "restore-keeps-old-keys",
        "a restored store also has keys from before the restore",
        "D-BAK-1",
    ),
    mutant(
        "removed-node-joins-again",
        "a removed node gets its membership back from a leader that has not applied the removal",
        "Concord 0.1",
    ),
    mutant(
        "replica-applies-by-its-own-release",
        "upgraded replicas apply by new rules before the others support them",
        "D-RAFT-5",
    ),
    quick(
        "holder-writes-without-its-token",
        "a client writes after it has lost its lock",
        "D-REC-3",
    ),
    mutant(
        "deposed-leader-proclaims",
        "the deposed leader of an election becomes a candidate again by proclaiming a value",
        "D-REC-3",
    ),
    mutant(
        "time-limit-ignores-moving-bytes",
        "an entry that needs long on a slow link is sent again and again, and all writes stop",
        "Concord 0.2",
    ),
    mutant(
        "arriving-bytes-count-as-silence",
        "heartbeats wait behind a large entry, and the followers start an election",
        "Concord 0.2",
    ),
    mutant(
        "leader-that-cannot-commit-is-ready",
        "a leader is ready although no write can be committed",
        "Concord 0.2",
    ),
    mutant(
        "log-is-purged-behind-a-travelling-snapshot",
        "a follower on a slow link needs one snapshot after the other",
        "Concord 0.2",
    ),
    mutant(
        "stalled-disk-counts-as-ready",
        "a node is ready although its disk completes no write",
        "Concord 0.2",
    ),
    mutant(
        "late-vote-is-dropped",
        "a candidate ignores the vote of a node with a slow disk",
        "Concord 0.8",
    ),
    mutant(
        "pre-vote-interrupts-a-slow-election",
        "a node begins another election while the voters still sync their votes",
        "Concord 0.8",
    ),
    mutant(
        "winner-waits-for-another-sync",
        "a new leader with a slow disk stands still, and loses its quorum",
        "Concord 0.8",
    ),
    mutant(
        "slow-leader-always-gives-up",
        "a leader with a slow disk hands over to a voter that is as slow",
        "Concord 0.8",
    ),
    mutant(
        "leader-remembers-entries-of-a-lost-directory",
        "a leader keeps the progress of a member that has returned without its data, so the member never catches up",
        "Raft dissertation §4.4",
    ),
    mutant(
        "stopping-voter-keeps-its-vote",
        "voters that stop together take the quorum with them",
        "Concord 0.3",
    ),
    mutant(
        "silence-lowers-the-number-of-voters",
        "a dead voter loses its vote although no standby takes it",
        "ADR 63",
    ),
    mutant(
        "dead-voter-still-counts",
        "no standby replaces a dead voter",
        "Concord 0.3",
    ),
    mutant(
        "forgotten-member-counts-as-removed",
        "a member that was cut off for long stops when it returns",
        "Concord 0.3",
    ),
    mutant(
        "ready-without-its-vote",
        "a new directory is ready while the lost one at its address still counts as a voter",
        "Concord 0.3",
    ),
    mutant(
        "new-directory-answers-reads",
        "a node without data says that keys do not exist",
        "Concord 0.3",
    ),
    mutant(
        "silent-seed-counts-as-empty",
        "new nodes that cannot reach the cluster form a second one",
        "ADR 61",
    ),
    mutant(
        "sole-voter-ignores-other-clusters",
        "a node that has once started alone serves beside the cluster of its seeds",
        "Concord 0.3",
    ),
    mutant(
        "sole-voter-gives-up-its-writes",
        "such a node drops acknowledged writes in order to join",
        "ADR 61",
    ),
    mutant(
        "empty-node-joins-one-of-two-clusters",
        "a new node joins the first of two clusters among its seeds",
        "Concord 0.3",
    ),
    mutant(
        "copy-forgets-its-refusal",
        "a copy of a directory takes the place of a member that restarts",
        "Concord 0.3",
    ),
    mutant(
        "callers-are-ignored",
        "a node that has lost its disk and has no seeds forms a second cluster",
        "Concord 0.3",
    ),
    mutant(
        "founders-ignore-other-promises",
        "nodes that appear in DNS one after the other form two clusters",
        "ADR 61",
    ),
    mutant(
        "outranked-cluster-keeps-serving",
        "two clusters under one name both serve after cached answers of DNS",
        "Concord 0.4",
    ),
    mutant(
        "cut-answer-counts-as-whole",
        "eight new nodes form a cluster because DNS has left the members out",
        "Concord 0.4",
    ),
    mutant(
        "seen-cluster-is-forgotten",
        "new nodes form an empty cluster while the only survivor is stopped",
        "Concord 0.4",
    ),
    mutant(
        "ready-beside-a-dead-voter",
        "a deploy kills the second voter before the first one is replaced",
        "Concord 0.4",
    ),
    mutant(
        "stopping-voter-waits-for-nobody",
        "voters stop with their votes because their successors pause for a moment",
        "Concord 0.4",
    ),
    mutant(
        "recovery-ignores-the-quorum",
        "a recovery replaces a cluster that works",
        "ADR 90",
    ),
    mutant(
        "recovery-takes-any-log",
        "a recovery loses writes that a running node has",
        "ADR 90",
    ),
    mutant(
        "replaced-cluster-keeps-serving",
        "old voters serve beside the recovered cluster after a partition",
        "ADR 90",
    ),
    mutant(
        "later-log-follows-a-recovery",
        "an old voter gives up writes that the recovered cluster lacks",
        "ADR 90",
    ),
    mutant(
        "holder-trusts-its-lease-too-long",
        "a holder is still certain of its lock when the next one has it",
        "D-REC-3",
    ),
    mutant(
        "waiter-does-not-look-again",
        "a waiting client takes the lock when another waiting client leaves",
        "D-REC-1",
    ),
    mutant(
        "watch-ignores-revoked-rights",
        "a watch continues after its token was revoked",
        "ZooKeeper, CVE-2024-23944",
    ),
    mutant(
        "watch-sleeps-through-a-snapshot",
        "a watch misses the changes in a snapshot that its node installs",
        "D-EVT-4",
    ),
    mutant(
        "resumed-watch-repeats-a-batch",
        "a remote watch receives its last batch again from the next server",
        "D-EVT-4",
    ),
    mutant(
        "resumed-watch-starts-at-the-present",
        "a remote watch misses the changes between two connections",
        "D-EVT-4",
    ),
    mutant(
        "remote-write-is-repeated-without-an-id",
        "a remote handle repeats a write, and the cluster applies it twice",
        "D-RAFT-14",
    ),
    mutant(
        "transaction-compares-only-written-rows",
        "a closure commits although a row that it has only read has changed",
        "write skew under snapshot isolation",
    ),
    mutant(
        "transaction-ignores-phantoms",
        "a closure commits although a list that it has read has a new row",
        "phantoms under repeatable read",
    ),
    mutant(
        "job-completes-without-its-fence",
        "a worker completes a job that has gone to another one",
        "a lock without a fencing token",
    ),
    mutant(
        "job-is-due-by-the-clock-of-its-worker",
        "a worker judges due times by the wall clock of its own machine",
        "Concord 0.6, on remote handles",
    ),
    mutant(
        "cancel-leaves-the-claim",
        "the cancellation of a running job leaves its worker the right to complete it",
        "a cancellation that only signals the worker",
    ),
    mutant(
        "ended-job-is-not-found",
        "a transaction does not find a job that has ended after its revision, but sees that its id is in use",
        "Concord 0.7",
    ),
    mutant(
        "transaction-ignores-index-phantoms",
        "a closure commits although a lookup that it has made has a new match",
        "phantoms in an index without predicate locks",
    ),
    mutant(
        "last-attempt-decides-the-outcome",
        "a remote write that was applied is reported as refused, because its repetition was",
        "FoundationDB, commit_unknown_result",
    ),
    mutant(
        "open-record-counts-as-closed",
        "an instance continues from the archive beside its living cluster",
        "etcd-druid, issue 361",
    ),
    mutant(
        "error-counts-as-an-empty-place",
        "an instance that cannot read its bucket forms an empty cluster there",
        "I27",
    ),
    mutant(
        "conditions-are-not-probed",
        "instances trust a server that ignores the conditions of writes",
        "rclone serve s3",
    ),
    mutant(
        "record-is-closed-before-the-upload",
        "the last voter closes the record, although the archive lacks its last writes",
        "I27",
    ),
    mutant(
        "closed-directory-has-no-mark",
        "the last voter serves again without the record, beside its successor",
        "I27",
    ),
    mutant(
        "directory-of-an-earlier-epoch-serves",
        "a directory counts as a member because it has the id of the cluster",
        "I27",
    ),
    mutant(
        "any-record-counts-as-own",
        "a writer takes the record of another one for its own lost answer",
        "SlateDB, issues 766 and 1164",
    ),
    mutant(
        "removed-version-counts-as-won",
        "a paused writer creates a removed version of the record again, and serves",
        "SlateDB, RFC 26",
    ),
    mutant(
        "cluster-serves-without-a-lease",
        "a cluster serves although it has not renewed its record",
        "I27",
    ),
    mutant(
        "lease-has-no-margin",
        "a lease outlasts the time of a takeover",
        "I27",
    ),
    mutant(
        "lease-is-checked-only-before-a-write",
        "a paused node acknowledges a write after a takeover",
        "I27",
    ),
    mutant(
        "takeover-skips-no-revision",
        "a takeover issues the fencing tokens of lost writes again",
        "I26",
    ),
    mutant(
        "takeover-ignores-the-survivors",
        "a takeover uses the archive, although an instance has later writes",
        "I27",
    ),
    mutant(
        "takeover-ignores-a-newer-archive",
        "a takeover uses the log of an instance that is behind the archive",
        "I27",
    ),
    mutant(
        "leftover-member-outranks-a-cluster",
        "a member without a quorum stops the cluster that is in use",
        "Concord 0.5",
    ),
    mutant(
        "empty-cluster-outranks-data",
        "a cluster without client writes stops the one with the data",
        "Concord 0.5",
    ),
    mutant(
        "later-recovery-outranks-an-earlier-one",
        "the recovery of an outdated voter stops the cluster that was recovered first",
        "Concord 0.5",
    ),
    mutant(
        "inherited-writes-count",
        "an abandoned recovery stops the cluster that is in use",
        "Concord 0.6",
    ),
    mutant(
        "hold-is-not-recorded",
        "a cluster that has stopped for another one serves again after a restart",
        "Concord 0.6",
    ),
    mutant(
        "timer-ends-a-choice",
        "the chosen cluster accepts writes again, although its successor exists",
        "Concord 0.7",
    ),
    mutant(
        "chosen-cluster-gives-up-a-longer-log",
        "a voter of the chosen cluster gives up writes that the successor lacks",
        "Concord 0.7",
    ),
    mutant(
        "archive-replaces-a-newer-log",
        "the archive replaces the writes that were made without the cluster record",
        "Concord 0.5",
    ),
    mutant(
        "ready-without-the-key",
        "a deploy goes on with instances that cannot read the archive",
        "Concord 0.5",
    ),
    mutant(
        "log-of-a-lost-claim-serves",
        "one race in the bucket gives two clusters",
        "Concord 0.5",
    ),
    mutant(
        "cut-off-node-keeps-clients-waiting",
        "a node without its cluster tells polls and observers that nothing has changed",
        "Concord 0.9",
    ),
    mutant(
        "own-key-counts-as-the-holder",
        "a client that only waits is told that it holds the lock",
        "Concord 0.9",
    ),
    mutant(
        "acquire-reads-after-its-write",
        "a request that is refused for its rate holds the lock",
        "Concord 0.9",
    ),
    mutant(
        "release-ends-an-unused-lease",
        "a release ends the lease with which its client has just acquired another lock",
        "Concord 0.9",
    ),
    in_scenario(
        crate::full_disks::overwrite_fast_as_a_voter_stops,
        mutant(
            "full-voter-spends-its-reserve",
            "writes just after the stop of a voter take the space that a full one needs for its snapshot",
            "Concord 0.10",
        ),
    ),
    mutant(
        "release-ignores-its-token",
        "a late copy of a release ends the next acquisition with the same lease",
        "Concord 0.10",
    ),
    mutant(
        "own-lease-drops-the-idempotency-key",
        "a late copy of an acquisition takes the lock again after its release",
        "Concord 0.10",
    ),
];
