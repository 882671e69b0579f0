//! Locks and watches through restores and compaction.
