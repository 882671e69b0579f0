//! The parts of the check of a release, in their order. `docs/internals/releasing.md` says what each one checks.

/// One command, which runs in the root of the checkout.
pub(super) struct Part {
    pub(super) name: &'static str,
    /// `NEW` and `OLD` stand for the programs of this release and the previous one, and `OLD_CHECKOUT` for the files of
    /// the previous one. `DIST` is the directory with the files of `dist`, and `ETCD_DIRECTORY` that of `etcd`.
    /// `NEWEST_PYTHON` is the newest interpreter that can be installed or found.
    pub(super) line: &'static str,
    /// The programs that must be on the `PATH`, separated by spaces.
    pub(super) tools: &'static str,
}

const fn part(name: &'static str, line: &'static str, tools: &'static str) -> Part {
    Part { name, line, tools }
}

/// The parts that compile nothing come first.
pub(super) const PARTS: &[Part] = &[
    part(
        "alerts",
        "promtool test rules system-tests/concord.test.yml",
        "promtool",
    ),
    part("actionlint", "actionlint", "actionlint shellcheck"),
    part("zizmor", "zizmor --offline --strict-collection .github", "zizmor"),
    part("console", "xtask console --program NEW", ""),
    part("compare", "system-tests/compare/run.py OLD NEW", "python3"),
    part(
        "python-newest",
        "xtask test python --python NEWEST_PYTHON --program NEW",
        "",
    ),
    part("wheels", "system-tests/python/run NEW install", "python3"),
    part(
        "python-adapters",
        "system-tests/python/run NEW adapters",
        "python3",
    ),
    part(
        "python-proxies",
        "system-tests/python/run NEW proxies",
        "python3 nginx haproxy",
    ),
    part(
        "python-previous",
        "system-tests/python/previous OLD_CHECKOUT NEW",
        "python3 git tar",
    ),
    part(
        "regressions",
        "system-tests/regressions/run.py OLD_CHECKOUT OLD NEW",
        "python3 git tar openssl cfssl",
    ),
    part(
        "celery-suites",
        "system-tests/celery/run NEW suites",
        "python3 redis-server unshare ip",
    ),
    part(
        "celery-kills",
        "system-tests/celery/run NEW kills",
        "python3 unshare ip",
    ),
    part(
        "celery-applications",
        "system-tests/celery/run NEW applications",
        "python3 unshare ip",
    ),
    part(
        "discovery",
        "system-tests/discovery_test.py NEW",
        "python3 prometheus nginx curl jq",
    ),
    part(
        "registration",
        "system-tests/registration_test.py NEW",
        "python3 nginx curl",
    ),
    part(
        "configuration",
        "system-tests/configuration_test.py NEW",
        "python3 nginx curl jq",
    ),
    part(
        "whole-files",
        "system-tests/whole_files_test.py NEW",
        "python3 haproxy traefik age openssl git",
    ),
    part(
        "generated-python",
        "system-tests/clients/generated/run NEW python",
        "python3",
    ),
    part(
        "generated-typescript",
        "system-tests/clients/generated/run NEW typescript",
        "node npm",
    ),
    part(
        "etcd-python",
        "system-tests/clients/etcd/library NEW python",
        "python3",
    ),
    part(
        "etcd-javascript",
        "system-tests/clients/etcd/library NEW javascript",
        "node npm",
    ),
    part(
        "etcd-year",
        "system-tests/clients/etcd/year.py ETCD_DIRECTORY NEW",
        "python3 etcd etcdctl etcdutl",
    ),
    part(
        "etcd-adoption",
        "system-tests/clients/etcd/compare_adoption.py etcd NEW",
        "python3 etcd",
    ),
    part("upgrade", "system-tests/upgrade_test.py OLD NEW", "python3"),
    part("memory", "system-tests/memory_test.py NEW", "python3 minio"),
    part(
        "small-disks",
        "system-tests/small_disks_test.py NEW",
        "python3 unshare mount mkfs.ext4 haproxy",
    ),
    part(
        "archive",
        "system-tests/archive_test.py NEW",
        "python3 weed rclone",
    ),
    part(
        "without-disks",
        "system-tests/diskless_test.py NEW --old OLD",
        "python3 minio weed rclone",
    ),
    part(
        "chart",
        "unshare --map-root-user --net --mount system-tests/chart/test.py NEW",
        "python3 unshare ip openssl helm kubectl kube-apiserver kube-controller-manager kube-scheduler",
    ),
    part("stamps", "system-tests/python/run NEW stamps OLD", "python3"),
    part("longest-tests", "xtask test --longest", ""),
    part("simulation", "xtask sim", ""),
    part("traces", "xtask sim --traces", ""),
    part("planted-bugs", "xtask sim --mutants", ""),
    part("instructions", "xtask bench instructions", "valgrind"),
    // The skipped test compares with `serde_json::to_value`, whose results these features change.
    part(
        "difficult-host",
        "cargo test --quiet --locked --no-fail-fast --tests --target-dir=target/difficult-host \
         --package concord-value --package concord-handle \
         --package concord-kv --features=serde_json/arbitrary_precision,serde_json/preserve_order \
         -- --skip conversion_through_json",
        "",
    ),
    part("packages", "xtask packages", "git tar"),
    part(
        "install",
        "system-tests/install_test.py NEW --dev",
        "python3 git unshare ip",
    ),
    part(
        "etcd-rust",
        "cargo test --quiet --no-fail-fast --manifest-path system-tests/clients/rust/Cargo.toml",
        "protoc",
    ),
    part("python-kills", "system-tests/python/run NEW kills", "python3"),
    part(
        "dist-files",
        "system-tests/dist_test.py DIST files",
        "python3 dpkg-deb",
    ),
    part(
        "first-job",
        "system-tests/dist_test.py DIST first-job",
        "python3 bwrap",
    ),
    part(
        "old-glibc",
        "system-tests/dist_test.py DIST old-glibc",
        "python3 micromamba bwrap",
    ),
    part(
        "arm64",
        "system-tests/dist_test.py DIST arm64",
        "python3 micromamba unshare qemu-aarch64",
    ),
    part("systems", "xtask systems", ""),
    part(
        "image",
        "docker build --file deploy/docker/Dockerfile --tag concord .",
        "docker",
    ),
    part("containers", "system-tests/compose_test.py", "python3 docker"),
];
