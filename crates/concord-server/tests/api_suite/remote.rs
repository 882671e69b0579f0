//! The remote handle against servers that fail, and behind a proxy.
