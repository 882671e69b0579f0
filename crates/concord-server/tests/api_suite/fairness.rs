//! Logins and tenants do not starve each other.
