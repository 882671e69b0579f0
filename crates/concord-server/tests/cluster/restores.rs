//! Locks and watches through an offline restore.
