//! Requests that earlier releases accepted.
