//! The allowed dependencies of each crate: the table of ARCHITECTURE.md, as data.

use super::graph::{Dependency, Graph, Package};

/// The workspace crates, and on which of them each may depend. All other dependencies are rejected.
const OURS: [(&str, &[&str]); 26] = [
    ("concord-allocator", &[]),
    ("concord-input", &[]),
    ("concord-connect", &["concord-core", "concord-input"]),
    ("concord-value", &["concord-core"]),
    ("concord-core", &[]),
    ("concord-auth", &["concord-core"]),
    ("concord-query", &["concord-core"]),
    ("concord-raft", &["concord-core", "concord-input"]),
    (
        "concord-net",
        &["concord-connect", "concord-core", "concord-raft"],
    ),
    (
        "concord-audit",
        &["concord-core", "concord-auth", "concord-input"],
    ),
    (
        "concord-remote",
        &[
            "concord-value",
            "concord-core",
            "concord-connect",
            "concord-input",
        ],
    ),
    (
        "concord-handle",
        &[
            "concord-input",
            "concord-value",
            "concord-core",
            "concord-auth",
            "concord-query",
            "concord-raft",
            "concord-audit",
            "concord-node",
            "concord-remote",
        ],
    ),
    ("concord-kv", &["concord-handle", "concord-node"]),
    (
        "concord-node",
        &[
            "concord-connect",
            "concord-input",
            "concord-core",
            "concord-auth",
            "concord-query",
            "concord-raft",
            "concord-net",
            "concord-audit",
        ],
    ),
    (
        "concord-listener",
        &["concord-core", "concord-raft", "concord-net", "concord-kv"],
    ),
    (
        "concord-http",
        &[
            "concord-remote",
            "concord-core",
            "concord-auth",
            "concord-query",
            "concord-raft",
            "concord-net",
            "concord-audit",
            "concord-kv",
            "concord-listener",
        ],
    ),
    (
        "concord-etcd",
        &[
            "concord-value",
            "concord-core",
            "concord-auth",
            "concord-raft",
            "concord-net",
            "concord-audit",
            "concord-kv",
            "concord-listener",
        ],
    ),
    (
        "concord-cli",
        &[
            "concord-connect",
            "concord-value",
            "concord-remote",
            "concord-http",
            "concord-input",
            "concord-core",
            "concord-auth",
            "concord-query",
            "concord-raft",
            "concord-net",
            "concord-audit",
            "concord-kv",
            "concord-etcd",
        ],
    ),
    (
        "concord-server",
        &[
            "concord-allocator",
            "concord-input",
            "concord-core",
            "concord-auth",
            "concord-query",
            "concord-raft",
            "concord-net",
            "concord-audit",
            "concord-kv",
            "concord-remote",
            "concord-http",
            "concord-etcd",
            "concord-cli",
        ],
    ),
    (
        "concord-benches",
        &[
            "concord-allocator",
            "concord-criterion",
            "concord-launch",
            "concord-core",
            "concord-auth",
            "concord-query",
            "concord-raft",
            "concord-net",
            "concord-audit",
            "concord-node",
            "concord-handle",
            "concord-kv",
            "concord-http",
            "concord-etcd",
            "concord-server",
        ],
    ),
    // Not the server, which would double the build of `cargo bench`.
    (
        "concord-criterion",
        &["concord-allocator", "concord-core", "concord-raft", "concord-kv"],
    ),
    ("concord-checks", &["concord-core"]),
    ("concord-launch", &[]),
    (
        "concord-features",
        &[
            "concord-handle",
            "concord-kv",
            "concord-raft",
            "concord-remote",
            "concord-server",
        ],
    ),
    (
        "concord-sim",
        &[
            "concord-allocator",
            "concord-checks",
            "concord-core",
            "concord-auth",
            "concord-query",
            "concord-raft",
            "concord-net",
            "concord-audit",
            "concord-node",
            "concord-remote",
            "concord-handle",
            "concord-kv",
            "concord-listener",
            "concord-http",
        ],
    ),
    ("xtask", &["concord-launch"]),
];

/// Further workspace crates that only the tests of a crate may use.
const FOR_TESTS: [(&str, &[&str]); 9] = [
    ("concord-node", &["concord-kv"]),
    ("concord-handle", &["concord-checks", "concord-kv"]),
    (
        "concord-kv",
        &["concord-auth", "concord-core", "concord-net", "concord-raft"],
    ),
    ("concord-core", &["concord-checks"]),
    ("concord-query", &["concord-checks"]),
    ("concord-raft", &["concord-checks"]),
    ("concord-net", &["concord-checks", "concord-launch"]),
    ("concord-remote", &["concord-launch"]),
    ("concord-server", &["concord-checks", "concord-launch"]),
];

/// Crates without I/O, clocks and randomness.
pub(super) const PURE: [&str; 3] = ["concord-core", "concord-auth", "concord-query"];

/// The only external crates that pure crates may use.
const OUTSIDE_OF_PURE: [&str; 5] = ["bytes", "const-hex", "spin", "thiserror", "zstd-safe"];

/// Further external crates for one of them. Programs store and send the ids of `concord-core`. `concord-auth` hashes
/// secrets, compares hashes, seals cursors and writes records.
const OUTSIDE_OF_ONE: [(&str, &[&str]); 2] = [
    ("concord-core", &["serde"]),
    (
        "concord-auth",
        &[
            "argon2",
            "bcrypt",
            "base64",
            "hmac",
            "rmp-serde",
            "serde",
            "serde_bytes",
            "sha2",
            "subtle",
            "zeroize",
        ],
    ),
];

/// Crates for clocks, randomness, threads and I/O. Pure crates must not depend on them, not even indirectly.
pub(super) const NOT_IN_PURE: [&str; 8] = [
    "tokio",
    "openraft",
    "getrandom",
    "rand",
    "chrono",
    "libc",
    "mio",
    "rustix",
];

/// Crates that a program with an embedded store must not have to build.
pub(super) const NOT_EMBEDDED: [&str; 12] = [
    "axum",
    "clap",
    "comfy-table",
    "hyper",
    "mimalloc",
    "object_store",
    "reqwest",
    "tonic",
    "tower-http",
    "tracing-subscriber",
    "utoipa",
    "utoipa-swagger-ui",
];

/// Crates that a program with the client for a running server must not have to build.
pub(super) const NOT_IN_CLIENT: [&str; 5] = ["axum", "concord-node", "openraft", "tonic", "utoipa"];

/// External crates that only the listed workspace crates may use.
const RESTRICTED: [(&str, &[&str]); 30] = [
    ("openraft", &["concord-raft"]),
    ("openraft-macros", &["concord-raft"]),
    ("openraft-rt", &["concord-raft"]),
    ("openraft-rt-tokio", &["concord-raft"]),
    (
        "crc32c",
        &["concord-raft", "concord-net", "concord-etcd", "concord-benches"],
    ),
    ("zstd", &["concord-raft"]),
    (
        "tokio",
        &[
            "concord-connect",
            "concord-raft",
            "concord-net",
            "concord-audit",
            "concord-node",
            "concord-handle",
            "concord-remote",
            "concord-sim",
            "concord-listener",
            "concord-http",
            "concord-etcd",
            "concord-cli",
            "concord-server",
            "concord-benches",
        ],
    ),
    ("tokio-util", &["concord-raft", "concord-net", "concord-benches"]),
    ("socket2", &["concord-net"]),
    ("hmac", &["concord-auth", "concord-net", "concord-audit"]),
    ("rcgen", &["concord-cli"]),
    ("rustls", &["concord-connect", "concord-net"]),
    ("rustls-native-certs", &["concord-remote", "concord-node"]),
    ("rustls-webpki", &["concord-connect"]),
    ("tokio-rustls", &["concord-connect", "concord-net"]),
    ("axum", &["concord-listener", "concord-http", "concord-etcd"]),
    (
        "hyper",
        &[
            "concord-remote",
            "concord-listener",
            "concord-http",
            "concord-etcd",
            "concord-benches",
        ],
    ),
    ("utoipa", &["concord-remote", "concord-handle", "concord-http"]),
    ("clap", &["concord-cli", "concord-benches"]),
    ("close_fds", &["concord-server"]),
    ("comfy-table", &["concord-cli"]),
    ("rpassword", &["concord-cli"]),
    ("hdrhistogram", &["concord-cli", "concord-benches"]),
    (
        "tracing-subscriber",
        &["concord-cli", "concord-server", "concord-benches"],
    ),
    ("mimalloc", &["concord-allocator"]),
    ("object_store", &["concord-node"]),
    ("prometheus-client", &["concord-node", "concord-etcd"]),
    ("prost", &["concord-etcd", "concord-benches"]),
    ("tonic", &["concord-etcd", "concord-benches"]),
    ("signal-hook", &["xtask"]),
];

/// Crates that must not be in the lock file. A second TLS provider breaks the first one at run time, and this one
/// needs more than a C compiler to build.
const NEVER: [&str; 3] = ["aws-lc-rs", "aws-lc-sys", "openssl-sys"];

/// Four crates of one release. With a caret requirement, their versions could differ.
const PINNED: [&str; 4] = ["openraft", "openraft-macros", "openraft-rt", "openraft-rt-tokio"];

/// Crates with two versions in the lock file, and the crates that cause this.
const TWICE: [(&str, &str); 24] = [
    ("base64", "tonic and prost-reflect"),
    ("bit-vec", "proptest and rcgen"),
    ("block-buffer", "openraft's sha2"),
    ("cpufeatures", "openraft's sha2"),
    ("crypto-common", "openraft's sha2"),
    ("digest", "openraft's sha2, object_store's crc-fast"),
    ("itertools", "criterion and object_store"),
    ("lock_api", "prometheus-client"),
    ("parking_lot", "prometheus-client"),
    ("parking_lot_core", "prometheus-client"),
    ("redox_syscall", "prometheus-client, only on Redox"),
    ("sha2", "openraft's quorum-set"),
    ("spin", "object_store's crc-fast"),
    ("synstructure", "a part of rcgen that is not built"),
    ("thiserror", "win32job, only on Windows"),
    ("thiserror-impl", "win32job, only on Windows"),
    ("windows-link", "fs4, only on Windows"),
    ("windows-sys", "ring and fs4, only on Windows"),
    ("syn", "derive macros of two generations"),
    ("tower-http", "reqwest"),
    ("getrandom", "openraft and proptest"),
    ("hashbrown", "prost-build, only in tests"),
    ("prettyplease", "tonic-build, only in tests"),
    ("unicode-width", "protox, only in tests"),
];

/// Checks all rules that need only the manifests and the lock file.
pub(super) fn findings(graph: &Graph) -> Vec<String> {
    let mut findings = Vec::new();
    for package in graph.ours() {
        let Some((_, allowed)) = OURS.iter().find(|(name, _)| *name == package.name) else {
            findings.push(format!(
                "{} is not in the table of crates (xtask/src/deps/rules.rs)",
                package.name
            ));
            continue;
        };
        for dependency in &package.dependencies {
            findings.extend(check(package, dependency, allowed));
        }
    }
    findings.extend(lock_file(graph));
    findings
}

fn check(package: &Package, dependency: &Dependency, allowed: &[&str]) -> Option<String> {
    let (from, to) = (package.name.as_str(), dependency.name.as_str());
    let is_dev = dependency.kind.as_deref() == Some("dev");
    if dependency.path.is_some() {
        // A crate's own tests may use it with the features that are for tests.
        let for_tests = FOR_TESTS.iter().find(|(name, _)| *name == from);
        let is_for_tests = to == from || for_tests.is_some_and(|(_, names)| names.contains(&to));
        let is_allowed = allowed.contains(&to) || (is_dev && is_for_tests);
        return (!is_allowed).then(|| format!("{from} must not use {to}: dependencies point inwards only"));
    }
    if PINNED.contains(&to) && !dependency.req.starts_with('=') {
        return Some(format!("{from} must pin {to} exactly, not `{}`", dependency.req));
    }
    // `concord-features` has no code, and only turns on the features of tests.
    if is_dev || from == "concord-features" {
        return None;
    }
    let own = OUTSIDE_OF_ONE.iter().find(|(name, _)| *name == from);
    let is_own = own.is_some_and(|(_, outside)| outside.contains(&to));
    if PURE.contains(&from) && !OUTSIDE_OF_PURE.contains(&to) && !is_own {
        return Some(format!("{from} is pure and must not use {to}"));
    }
    let (_, users) = RESTRICTED.iter().find(|(name, _)| *name == to)?;
    (!users.contains(&from))
        .then(|| format!("{from} must not use {to}: only {} may use it", users.join(", ")))
}

fn lock_file(graph: &Graph) -> Vec<String> {
    let mut findings = Vec::new();
    let mut names: Vec<&str> = graph
        .packages
        .iter()
        .map(|package| package.name.as_str())
        .collect();
    names.sort_unstable();
    for name in NEVER.iter().filter(|name| names.contains(name)) {
        findings.push(format!("{name} is in the lock file"));
    }
    for pair in names.windows(2) {
        if let [first, second] = pair
            && first == second
            && !TWICE.iter().any(|(name, _)| name == first)
        {
            findings.push(format!(
                "two versions of {first}: unify them or give the reason in xtask/src/deps/rules.rs"
            ));
        }
    }
    for package in &graph.packages {
        let is_registry = package
            .source
            .as_ref()
            .is_none_or(|source| source.contains("crates.io-index"));
        if !is_registry {
            findings.push(format!(
                "{} {} is not from crates.io",
                package.name, package.version
            ));
        }
    }
    findings.dedup();
    findings
}

/// Reports each crate of `banned` that is in a dependency tree.
pub(super) fn forbidden(what: &str, tree: &[String], banned: &[&str]) -> Vec<String> {
    banned
        .iter()
        .filter(|name| tree.iter().any(|package| package == *name))
        .map(|name| format!("{what} must not depend on {name}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(name: &str, dependencies: Vec<Dependency>) -> Package {
        Package {
            name: name.into(),
            version: "1.0.0".into(),
            license: None,
            source: None,
            dependencies,
        }
    }

    fn outside(name: &str, req: &str, kind: Option<&str>) -> Dependency {
        Dependency {
            name: name.into(),
            req: req.into(),
            kind: kind.map(str::to_owned),
            path: None,
        }
    }

    fn inside(name: &str) -> Dependency {
        Dependency {
            path: Some("crates".into()),
            ..outside(name, "*", None)
        }
    }

    fn count(name: &str, dependency: Dependency) -> usize {
        findings(&Graph {
            packages: vec![package(name, vec![dependency])],
        })
        .len()
    }

    #[test]
    fn dependencies_point_inwards_only() {
        assert_eq!(count("concord-raft", inside("concord-core")), 0);
        assert_eq!(count("concord-core", inside("concord-raft")), 1);
        assert_eq!(count("xtask", inside("concord-core")), 1);
        assert_eq!(count("concord-raft", inside("concord-raft")), 1);
        let for_tests = Dependency {
            kind: Some("dev".into()),
            ..inside("concord-raft")
        };
        assert_eq!(count("concord-raft", for_tests), 0);
        assert_eq!(
            count("concord-other", inside("concord-core")),
            1,
            "a new crate must be added to the table"
        );
    }

    #[test]
    fn only_the_listed_crates_use_a_restricted_crate() {
        assert_eq!(count("concord-raft", outside("openraft", "=0.10.0", None)), 0);
        assert_eq!(
            count("concord-raft", outside("openraft", "^0.10.0", None)),
            1,
            "not pinned"
        );
        assert_eq!(count("concord-server", outside("openraft", "=0.10.0", None)), 1);
        assert_eq!(count("concord-core", outside("tokio", "1", None)), 1);
        assert_eq!(
            count("concord-core", outside("serde_json", "1", None)),
            1,
            "pure crates have a short list"
        );
        assert_eq!(count("concord-core", outside("proptest", "1", Some("dev"))), 0);
    }

    #[test]
    fn the_lock_file_has_no_unexplained_duplicate_and_no_banned_crate() {
        let twice = |name: &str| {
            let source = Some("registry+https://github.com/rust-lang/crates.io-index".to_owned());
            let one = || Package {
                source: source.clone(),
                ..package(name, vec![])
            };
            lock_file(&Graph {
                packages: vec![one(), one()],
            })
            .len()
        };
        assert_eq!(twice("syn"), 0);
        assert_eq!(twice("bytes"), 1);
        assert!(twice("aws-lc-sys") >= 1);
        let foreign = Package {
            source: Some("git+https://example.org/x".into()),
            ..package("x", vec![])
        };
        assert_eq!(
            lock_file(&Graph {
                packages: vec![foreign]
            })
            .len(),
            1
        );
    }

    #[test]
    fn a_banned_crate_deep_in_a_tree_is_found() {
        let tree = ["axum".to_owned(), "bytes".to_owned()];
        assert_eq!(forbidden("embedded", &tree, &NOT_EMBEDDED).len(), 1);
    }
}
