//! All limits of the core in one place. Interfaces check them, and the state machine checks them again.
//!
//! A few are only defaults. A limit that an operator can change *and* that affects apply is part of the
//! replicated [`crate::Settings`], so that all replicas decide alike.

/// The maximum length of a key, except in a [wide request](crate::request::Request::is_wide).
pub const KEY_BYTES_MAX: usize = 1024;

/// The maximum length of a key in a wide request, and so of a stored key, from machine version 4 on.
pub const LONG_KEY_BYTES_MAX: usize = 2 << 20;

/// The maximum number of compares and operations of a transaction in a wide request, including nested ones.
pub const WIDE_TXN_PARTS_MAX: usize = 65_536;

/// Default of [`crate::Settings::value_bytes_max`].
pub const VALUE_BYTES_MAX_DEFAULT: u64 = 16 << 20;

/// The maximum of [`crate::Settings::value_bytes_max`]: what one log entry can contain.
pub const VALUE_BYTES_MAX: u64 = 64 << 20;

/// The smallest limit of the store's size.
pub const STORE_BYTES_MIN: u64 = 1 << 20;

/// The maximum number of voters whose capacity the state keeps: more than a cluster can have.
pub(crate) const CAPACITIES_MAX: usize = 64;

/// The number of restores that a cluster remembers for its history.
pub(crate) const RESTORES_KEPT_MAX: usize = 32;

/// The maximum size of the [membership record](crate::Machine::membership_record).
pub const MEMBERSHIP_RECORD_BYTES_MAX: usize = 64 << 10;

/// The maximum length of an encoded request.
pub const REQUEST_BYTES_MAX: usize = 64 << 20;

/// The maximum number of items in a put, delete or touch of many keys.
pub const BATCH_ITEMS_MAX: usize = 500;

/// The maximum number of operations in one branch of a transaction.
pub const TXN_OPERATIONS_MAX: usize = 128;

/// The maximum number of compares in one transaction.
pub const TXN_COMPARES_MAX: usize = 128;

/// The maximum nesting depth of transactions, including the outermost one.
pub const TXN_DEPTH_MAX: usize = 4;

/// The maximum number of compares and operations in a transaction, including nested ones.
pub const TXN_PARTS_MAX: usize = 4_096;

/// The maximum number of compares and operations in the commit of a closure: see
/// [`Request::admit_long_lists`](crate::request::Request::admit_long_lists).
pub const FLAT_TXN_PARTS_MAX: usize = 10_000;

/// The maximum number of keys that all ranges of a transaction may visit together, from machine version 3 on.
pub const TXN_KEYS_MAX: usize = 100_000;

/// The same before machine version 3.
pub(crate) const TXN_KEYS_MAX_BEFORE_3: usize = 10_000;

/// The maximum number of keys for a transaction that only deletes one range and returns no record, from machine version
/// 4 on. Other writes wait meanwhile.
pub const DELETE_RANGE_KEYS_MAX: usize = 1_000_000;

/// The maximum number of expression evaluations in a transaction.
pub const TXN_EVALUATIONS_MAX: usize = 128;

/// The maximum encoded bytes of all expressions in a client's transaction. Their trees take up to 32 times this memory. A node
/// checks this where it receives the request, and apply does not.
pub const TXN_EXPRESSION_BYTES_MAX: usize = TXN_EVALUATIONS_MAX * EXPRESSION_BYTES_MAX;

/// The maximum bytes of keys and values in the reply to a transaction.
pub const TXN_REPLY_BYTES_MAX: usize = 16 << 20;

/// The maximum number of leases.
pub const LEASES_MAX: usize = 1_000_000;

/// The maximum number of keys attached to one lease. All of them are deleted in one batch.
pub const LEASE_KEYS_MAX: u64 = 10_000;

/// A renewal is timely after this fraction of the TTL since the last one. It then does not count against the rate of a tenant.
pub(crate) const TIMELY_RENEWALS_PER_TTL: u64 = 8;

/// The shortest time between two timely renewals. It bounds the renewals of leases with a very short TTL.
pub(crate) const TIMELY_RENEWAL_MS_MIN: u64 = 100;

/// The greatest id of a lease: a positive signed number. From machine version 4 on, a wide request can choose any id.
pub const LEASE_ID_MAX: u64 = u64::MAX / 2;

/// The maximum length of an idempotency key.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

/// The maximum number of remembered idempotency keys. Beyond it, the oldest is forgotten.
pub const IDEMPOTENCY_KEYS_MAX: usize = 100_000;

/// The maximum bytes of idempotency keys and their remembered replies. Beyond it, the oldest key is
/// forgotten.
pub const IDEMPOTENCY_BYTES_MAX: u64 = 64 << 20;

/// How long an idempotency key is remembered, by the replicated clock: one day.
pub const IDEMPOTENCY_KEEP_MS: u64 = 24 * 3_600_000;

/// The maximum number of idempotency keys that one batch forgets because of their age.
pub(crate) const IDEMPOTENCY_FORGOTTEN_PER_BATCH: usize = 64;

/// How long a write id is remembered, by the replicated clock.
pub const WRITE_ID_KEEP_MS: u64 = 120_000;

/// The maximum bytes of write ids and their replies. Beyond it, the first id is forgotten.
pub const WRITE_ID_BYTES_MAX: u64 = 32 << 20;

/// The bytes that write ids may take however small the limit of the store is.
pub(crate) const WRITE_ID_BYTES_MIN: u64 = 1 << 20;

/// Longer replies take at most half of the bytes of the write ids.
pub(crate) const WRITE_ID_SMALL_REPLY_BYTES: usize = 64;

/// The keys by which workers of queues may exceed the quota of a tenant.
pub(crate) const WORKER_RESERVE_KEYS: u64 = 128;

/// The same in bytes. The states of instances share it.
pub(crate) const WORKER_RESERVE_BYTES: u64 = 64 << 10;

/// The longest message of an error, and the longest text among its facts. A longer one loses its middle.
pub(crate) const ERROR_TEXT_BYTES_MAX: usize = 4 << 10;

/// The maximum number of write ids that one batch forgets because of their age, besides two for each new id.
pub(crate) const WRITE_IDS_FORGOTTEN_PER_BATCH: usize = 64;

/// The maximum TTL: one hundred years.
pub const TTL_MS_MAX: u64 = 100 * 365 * 24 * 3_600_000;

/// The maximum nesting depth of arrays and objects in a document, including the outermost one.
pub const DOCUMENT_DEPTH_MAX: usize = 128;

/// The maximum length of an expression as text.
pub const EXPRESSION_TEXT_BYTES_MAX: usize = 4 << 10;

/// The maximum length of an encoded expression: more than any text within [`EXPRESSION_TEXT_BYTES_MAX`]
/// needs.
pub const EXPRESSION_BYTES_MAX: usize = 16 << 10;

/// The maximum depth of an expression. A single constant or variable has depth 1.
pub const EXPRESSION_DEPTH_MAX: usize = 32;

/// The maximum number of steps in one evaluation of an expression. Each evaluated part, each visited item of
/// a document, and each 64 bytes read or compared count as one step.
pub const EXPRESSION_STEPS_MAX: u64 = 1 << 20;

/// The maximum bytes of strings that one evaluation of an expression may concatenate.
pub(crate) const EXPRESSION_CONCAT_BYTES_MAX: usize = 64 << 10;

/// The maximum number of key tests in one filter.
pub const FILTER_TESTS_MAX: usize = 16;

/// The maximum number of instructions in a pattern.
pub const PATTERN_INSTRUCTIONS_MAX: usize = 4_096;

/// The maximum number of character ranges in all classes of a pattern together.
pub(crate) const PATTERN_RANGES_MAX: usize = 16_384;

/// The maximum number of keys that a delete by filter may delete.
pub const DELETE_WHERE_KEYS_MAX: usize = 10_000;

/// The maximum number of steps in a delete by filter: those of [`EXPRESSION_STEPS_MAX`], those of patterns,
/// and 16 for each visited record.
pub const DELETE_WHERE_STEPS_MAX: u64 = 1 << 24;

/// The maximum number of keys that a rollback or a revert plans to write at one revision.
pub const UNDO_KEYS_MAX: usize = 200_000;

/// The maximum bytes of these keys and their stored values. A single record may exceed it.
pub const UNDO_BYTES_MAX: usize = 32 << 20;

/// The maximum number of changes between the plan of an undo and its command. Beyond it, the plan is outdated.
pub(crate) const UNDO_LATER_CHANGES_MAX: usize = 1_000_000;

/// The maximum number of keys in each list of an undo's report.
pub const UNDO_LISTED_MAX: usize = 200_000;

/// Each list of an undo's report ends when its keys reach this many bytes.
pub(crate) const UNDO_LISTED_BYTES_MAX: usize = 8 << 20;

/// The maximum number of revisions, or of removed keys, on one page.
pub const RECENT_PAGE_MAX: usize = 1_000;

/// The number of keys that the summary of a revision names.
pub(crate) const RECENT_KEYS_SHOWN: usize = 5;

/// The maximum number of index accesses that a plan considers.
pub(crate) const PLAN_ACCESSES_MAX: usize = 64;

/// The maximum number of index parts in one access. If there are more, the access reads everything between
/// the first and the last.
pub(crate) const PLAN_SPANS_MAX: usize = 256;

/// A plan counts the records in a range only up to this number.
pub const PLAN_COUNT_MAX: usize = 256;

/// The maximum number of indexes.
pub const INDEXES_MAX: usize = 64;

/// The maximum length of an index name.
pub const INDEX_NAME_BYTES_MAX: usize = 255;

/// The maximum number of fields of an index.
pub const INDEX_FIELDS_MAX: usize = 8;

/// The steps that an index may take to find the values of a document, if [`EXPRESSION_STEPS_MAX`] are too few.
pub(crate) const INDEX_STEPS_MAX: u64 = 1 << 25;

/// The maximum number of steps in the path of an index.
pub const INDEX_PATH_STEPS_MAX: usize = 32;

/// The number of bytes of a string that an index entry has. A unique index takes longer strings with the same beginning
/// as one value. Lookups and queries compare the whole strings.
pub const INDEX_VALUE_BYTES_MAX: usize = 512;

/// The index entries that a read passes without returning them, between two looks at its deadline.
pub(crate) const INDEX_ENTRIES_BETWEEN_LOOKS: usize = 1_024;

/// The maximum number of values that an index stores for one record. It rejects a record with more. An index
/// that was built before machine version 6 stores the smallest ones.
pub const INDEX_ENTRIES_PER_RECORD_MAX: usize = 1_000;

/// The number of keys that one batch visits to fill indexes.
pub const INDEX_FILL_KEYS_PER_BATCH: usize = 1_000;

/// The bytes of records that one batch visits to fill indexes. The last record may exceed it.
pub const INDEX_FILL_BYTES_PER_BATCH: usize = 4 << 20;

/// The maximum number of changes between a lookup's revision and the latest one.
pub const INDEX_PAST_CHANGES_MAX: usize = 100_000;

/// The maximum number of subscriptions.
pub const SUBSCRIPTIONS_MAX: usize = 10_000;

/// The maximum length of a subscription name.
pub const SUBSCRIPTION_NAME_BYTES_MAX: usize = 255;

/// The maximum length of a subscription's encoded filter: a pattern and an expression of maximum length.
pub const SUBSCRIPTION_FILTER_BYTES_MAX: usize = 32 << 10;

/// The maximum length of the key of a policy record.
pub const POLICY_KEY_BYTES_MAX: usize = 256;

/// The maximum length of a policy record: a role with the maximum number of ACLs and the longest patterns.
pub const POLICY_RECORD_BYTES_MAX: usize = 2 << 20;

/// The maximum number of edits in one change of the policy.
pub const POLICY_EDITS_MAX: usize = 1_000;

/// The maximum bytes of keys and records in one change of the policy.
pub const POLICY_EDIT_BYTES_MAX: usize = 8 << 20;

/// The maximum number of policy records.
pub(crate) const POLICY_RECORDS_MAX: usize = 1_000_000;

/// The maximum bytes of all keys and records of the policy.
pub(crate) const POLICY_BYTES_MAX: u64 = 256 << 20;

/// The maximum number of namespaces that have a quota or are being emptied.
pub(crate) const NAMESPACES_MAX: usize = 200_000;

/// The number of keys that one batch deletes from a namespace that is being emptied.
pub const NAMESPACE_KEYS_EMPTIED_PER_BATCH: usize = 1_000;

/// The maximum length of one piece of a restore.
pub const RESTORE_PIECE_BYTES_MAX: usize = 4 << 20;

/// A restore without requests for this time, by the replicated clock, is abandoned.
pub const RESTORE_IDLE_MS: u64 = 60_000;

/// The number of keys that one step of a restore indexes.
pub const RESTORE_INDEX_KEYS_PER_STEP: usize = 4_096;

/// The bytes of records that one step of a restore indexes. The last record may exceed it.
pub(crate) const RESTORE_INDEX_BYTES_PER_STEP: usize = 16 << 20;

/// The maximum length of a principal's id.
pub const PRINCIPAL_ID_BYTES_MAX: usize = 16;

/// The maximum number of records on one scan page.
pub const SCAN_PAGE_RECORDS_MAX: usize = 10_000;

/// A scan page ends when its keys and values reach this many bytes.
pub const SCAN_PAGE_BYTES: usize = 16 << 20;

/// The maximum number of keys that a scan page visits. A page of an older revision may pass many keys that
/// did not exist then. It ends here, with a position from which to continue.
pub(crate) const SCAN_PAGE_VISITS_MAX: usize = 1_000_000;

/// The maximum number of hidden keys that a page of a filtered read skips. Beyond it, the page ends with a
/// position from which to continue.
pub const HIDDEN_KEYS_MAX: usize = 100_000;

/// The maximum number of versions on one page of a key's history. The page also ends at [`SCAN_PAGE_BYTES`].
pub const HISTORY_PAGE_MAX: usize = 10_000;

/// The maximum number of keys and leases, including the keys attached to them, that end in one batch. The
/// replicated clock stops before the rest. The last lease may exceed this limit by [`LEASE_KEYS_MAX`].
pub const EXPIRIES_PER_BATCH: usize = 10_000;

/// The number of changes that compaction removes in one batch, in addition to twice the changes of the batch.
pub const COMPACTIONS_PER_BATCH: usize = 4_096;

/// Default of [`crate::Compaction::keep_ms`]: one hour.
pub const COMPACTION_KEEP_MS_DEFAULT: u64 = 3_600_000;

/// Default of [`crate::Compaction::keep_revisions`].
pub(crate) const COMPACTION_KEEP_REVISIONS_DEFAULT: u64 = 100_000;

/// Default of [`crate::Compaction::keep_bytes`].
pub(crate) const COMPACTION_KEEP_BYTES_DEFAULT: u64 = 256 << 20;

/// The number of time marks in the compaction period: the resolution of compaction by age.
pub(crate) const COMPACTION_MARKS: usize = 64;

/// The maximum number of time marks. A longer compaction period keeps the marks of the shorter one.
pub(crate) const COMPACTION_MARKS_MAX: usize = 4 * COMPACTION_MARKS;

/// The maximum number of remembered sessions. Beyond it, the one with the longest idle time is forgotten.
pub const SESSIONS_MAX: usize = 10_000;

/// A session without requests for this time, by the replicated clock, is forgotten.
pub const SESSION_IDLE_MS: u64 = 3_600_000;

/// The maximum number of idle sessions that one batch forgets.
pub(crate) const SESSIONS_FORGOTTEN_PER_BATCH: usize = 16;

/// A block of remembered replies ends when it reaches this many bytes.
pub(crate) const SESSION_BLOCK_BYTES: u64 = 1 << 20;

/// The maximum bytes of remembered replies of one session.
pub const SESSION_REPLY_BYTES_MAX: u64 = 8 << 20;

/// The maximum bytes of remembered replies of all sessions.
pub const SESSIONS_REPLY_BYTES_MAX: u64 = 128 << 20;

/// The contexts of zstd that a process keeps for compression. It keeps as many for decompression.
pub(crate) const PACKING_CONTEXTS_MAX: usize = 8;

/// The largest context that is kept. It suffices for every value at level 1.
pub(crate) const PACKING_CONTEXT_BYTES_MAX: usize = 640 << 10;

/// A snapshot chunk ends when it reaches this many bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// The maximum number of unanswered requests in one session. The sequence numbers in use span at most this
/// window above `acked_below`.
pub const SESSION_WINDOW: u64 = 16_384;

/// The maximum number of different names of facts in the errors that a process receives from nodes.
pub(crate) const DETAIL_NAMES_MAX: usize = 256;

/// The maximum length of such a name.
pub(crate) const DETAIL_NAME_BYTES_MAX: usize = 64;

/// The longest TTL of a lease that a full store accepts. Other programs than locks may take such leases, and must not
/// keep the reserve.
#[doc(hidden)]
pub const RESERVE_TTL_MS_MAX: u64 = 600_000;

/// Returns how long the log may go without an entry, if the first deadline is this far away. The rest ends four seconds
/// before the deadline, so a stall that could end a lease is long enough to count as an outage. Despite the released
/// name, it applies to every cluster.
#[doc(hidden)]
#[must_use]
#[inline]
pub fn sole_voter_rest_ms(until_deadline_ms: u64) -> u64 {
    until_deadline_ms.saturating_sub(4_000).min(2_000)
}
