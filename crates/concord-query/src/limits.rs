//! The limits of queries. The limits of their parts are in [`concord_core::limits`].

/// The maximum number of records on one page of a query.
pub const QUERY_LIMIT_MAX: usize = concord_core::limits::SCAN_PAGE_RECORDS_MAX;

/// The bytes up to which a sorted page grows beyond its default number of records. A node reserves as much for any page.
pub(crate) const GROWN_PAGE_BYTES: usize = 8 << 20;

/// What a record counts towards [`GROWN_PAGE_BYTES`] besides its key and its value.
pub(crate) const GROWN_RECORD_BYTES: usize = 128;

/// The maximum number of matching records that a query can skip.
pub(crate) const QUERY_OFFSET_MAX: u64 = 100_000;

/// The default number of records that one request may scan.
pub(crate) const QUERY_SCANNED_DEFAULT: u64 = 100_000;

/// The maximum number of records that one request may scan.
pub const QUERY_SCANNED_MAX: u64 = 10_000_000;

/// The default number of folders and keys on one page of a listing.
pub const BROWSE_LIMIT_DEFAULT: u64 = 100;

/// The maximum number of folders and keys on one page of a listing.
pub const BROWSE_LIMIT_MAX: usize = 1_000;

/// The number of visited keys after which a page of a listing ends.
pub(crate) const BROWSE_KEYS_MAX: u64 = 100_000;

/// The number of searched bytes after which a page of a listing ends.
pub(crate) const BROWSE_BYTES_MAX: usize = 16 << 20;

/// The maximum number of keys that a listing counts in one folder.
pub const FOLDER_KEYS_MAX: u64 = 1_000;

/// The maximum number of separators of a listing.
pub const SEPARATORS_MAX: usize = 8;

/// The maximum length of a search text.
pub const SEARCH_BYTES_MAX: usize = 1 << 10;

/// The maximum number of fields in a projection.
pub(crate) const QUERY_FIELDS_MAX: usize = 64;

/// The maximum memory of the selected fields of one record.
pub(crate) const SELECTED_BYTES_MAX: usize = 64 << 20;

/// The maximum number of steps that a pattern may take while a change is routed, because routing serves all
/// watchers of a node. If a pattern needs more, its watcher completes the match.
pub(crate) const ROUTE_STEPS_MAX: usize = 1 << 12;

/// The number of filter steps that count as one scanned change.
pub const STEPS_A_VISIT: u64 = 1 << 10;

/// The number of steps between two checks of the deadline. They take well under a millisecond, except with a
/// costly expression.
pub(crate) const STEPS_BETWEEN_LOOKS: u64 = 1 << 14;

/// The maximum number of parameters of one request.
pub(crate) const PARAMETERS_MAX: usize = 64;

/// The maximum length of the name of a parameter.
pub(crate) const PARAMETER_NAME_BYTES_MAX: usize = 64;

/// The maximum bytes of the parameters of one request. A value counts once, and once more for each use.
pub const PARAMETER_BYTES_MAX: usize = 64 << 10;

/// From this number of rows on, the query of a table uses an index of documents, although that omits JSON text.
pub(crate) const JSON_SCAN_RECORDS_MAX: usize = 10_000;

/// How many records with a value a query may pass for each record that it may scan, while it looks for those without one.
pub(crate) const PASSED_A_SCANNED: u64 = 100;
