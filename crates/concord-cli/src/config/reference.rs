//! Generates the reference of all settings from the table by which they are read.

mod defaults;

use std::fmt::Write as _;

use concord_kv::interface::load;

/// The tables of the file with their headings, in the order of the page.
const SECTIONS: &[(&str, &str)] = &[
    ("", "Node"),
    ("auth", "Authentication"),
    ("http", "HTTP"),
    ("http.tls", "TLS for clients"),
    ("etcd", "The etcd API"),
    ("metrics", "Metrics"),
    ("peers", "Peers"),
    ("peers.gossip", "Gossip"),
    ("peers.tls", "TLS for peers"),
    ("tls", "Certificate files"),
    ("cluster", "Cluster"),
    ("timing", "Heartbeats and elections"),
    ("limits", "Limits"),
    ("compression", "Compression"),
    ("log", "Raft log"),
    ("snapshot", "Snapshots"),
    ("backup", "Backups and the archive"),
    ("backup.s3", "Backups in S3"),
    ("audit", "Audit log"),
    ("traces", "Traces"),
    ("logging", "Logging"),
];

const HEAD: &str = "\
# Configuration

Settings come from flags, the environment, a TOML file (`--config FILE` or `CONCORD_CONFIG`) and defaults. The
first of these sources that has a setting applies. A dot in a name stands for a table of the file: `http.listen`
is `listen` under `[http]`. Its variable is `CONCORD_` and its name in capitals, with `_` for each dot:
`CONCORD_HTTP_LISTEN`.

Concord rejects unknown, contradictory and unused settings. `concord config check` reports all errors and warnings, and
`concord config show` prints the settings that would apply.

Write durations as `500ms`, `30s`, `5m` or `1h`, and sizes in bytes or with `KiB`, `MiB`, `GiB` or `TiB`, as in `16MiB`.
In the environment, separate the items of a list with commas. A duration without a unit is in seconds.

Defaults are those of the profile `dev`, unless they name `prod`. `concord config reference` generates this page.
";

const COLUMNS: &str = "\
| setting | default | meaning |
| --- | --- | --- |
";

const TAIL: &str = "
## How files and values are read

These rules apply to settings, to the variables of the client, to contexts, and to files with secrets, certificates,
records and transactions.

- **Encoding.** A file is UTF-8, or UTF-16 with a byte order mark, and has LF or CRLF. Any other encoding, and a zero
  byte, is an error that names the line. Only the cluster secret, the audit secret and a password can have zero bytes.
- **Values.** Spaces, invisible characters and quotes around a value are removed. In a variable, a word that starts with
  `#` begins a comment, unless a digit follows it. A variable that has nothing else is not set.
- **Paths.** `~` or `$HOME` at the start is the home directory. Concord replaces no other variable, and rejects a path
  that has one, a quote without its partner, or an invisible character. A path that exists exactly as it is
  written is always used as it is written, so that a node keeps its data. The node then logs a warning.
- **Tokens and access keys** are values, from a file as from a variable.
- **The cluster secret and the audit secret** lose only the line ends at the end of their files. Every other character
  counts, also a line feed at the end of `CONCORD_PEERS_SECRET`, because other nodes and old audit logs depend on it. A
  warning names a space, quote or invisible character that is probably a mistake. To remove one from the secret of a
  running cluster, stop all nodes.
- **Log levels** are `off`, `error`, `warn`, `info`, `debug` and `trace`. Common names such as `warning`, `fatal` and
  `verbose` work too. A filter that names no level and no part of the program is rejected.
";

/// Returns a Markdown page with the name, default and meaning of each setting.
#[must_use]
pub(crate) fn reference() -> String {
    let mut page = HEAD.to_owned();
    for (table, heading) in SECTIONS {
        // Writing to a string cannot fail.
        let _ = write!(page, "\n## {heading}\n\n{COLUMNS}");
        for setting in load::all().filter(|setting| table_of(setting.key) == *table) {
            let key = setting.key;
            let default = defaults::of(setting).unwrap_or_default();
            let about = setting.about.replace('|', "\\|");
            let _ = writeln!(page, "| `{key}` | {default} | {about} |");
        }
    }
    page + TAIL
}

/// Returns the table of the file that has this setting: `http.tls` for `http.tls.key`.
fn table_of(key: &str) -> &str {
    key.rsplit_once('.').map_or("", |(table, _)| table)
}
