//! The flags of installers and charts, and nodes that start with them.

use super::*;

fn flags_of(line: &str) -> Flags {
    let arguments: Vec<_> = line
        .split_whitespace()
        .filter(|word| word.starts_with('-'))
        .map(str::to_owned)
        .collect();
    match flags::read(&arguments, &[]).unwrap() {
        Request::Start(flags) => flags,
        Request::Help | Request::Version => panic!("no start"),
    }
}

/// Starts a node in the directory `PKI/data`.
async fn start(line: &str, directory: &Path) -> Concord {
    let line = format!("--data-dir=PKI/data {line}").replace("PKI", directory.to_str().unwrap());
    let (flags, mut config) = (flags_of(&line), plan(&line).unwrap().loaded.values);
    self_signed::provide(&flags).unwrap();
    stored_urls::apply(&flags, &mut config, false);
    let db = Concord::open(node_of(&config)).await.unwrap();
    db.wait_until_ready(Duration::from_secs(60)).await.unwrap();
    db
}

#[test]
fn the_flags_of_common_charts_become_settings() {
    let pki = tempfile::tempdir().unwrap();
    let base = with_certificates(KUBEADM, pki.path());
    for (flags, setting) in [
        (
            "--auth-token=jwt,priv-key=k,sign-method=RS256,ttl=10m",
            r#"token_ttl = "10m""#,
        ),
        (
            "--auto-tls --peer-auto-tls --unsafe-no-fsync",
            "tls.ca_required = true",
        ),
        ("", "tls.check_host = true"),
        ("", "tls.check_source = true"),
        (
            "--experimental-peer-skip-client-san-verification",
            "tls.check_source = false",
        ),
        ("--client-cert-allowed-hostname=a", r#"tls.allowed_hosts = ["a"]"#),
        ("--metrics=extensive", "metrics_durations = true"),
        (
            "--quota-backend-bytes=2.147483648e+09",
            "store_bytes_max = 4294967296",
        ),
        ("", "store_within_memory = true"),
        (
            "--auto-compaction-mode=revision --auto-compaction-retention=1000",
            r#"compaction_interval = "5m""#,
        ),
        (
            "--enable-grpc-gateway=false --listen-client-http-urls=http://a:1",
            r#"metrics_urls = ["http://127.0.0.1:2381", "http://a:1"]"#,
        ),
    ] {
        assert_shows(&plan(&format!("{base} {flags}")).unwrap(), &[setting]);
    }
}

#[test]
fn a_file_means_what_it_means_to_etcd() {
    let text = "Data-Dir: store\nname: a\nname: b\ninitial-cluster: >-\n  a=x,\n  b=y\n\
        client-transport-security: &tls {cert-file: c}\npeer-transport-security:\n  <<: *tls\n---\nname: c\n";
    let pairs = |text: &str| -> Vec<String> {
        let entries = file::parse(text).unwrap().into_iter();
        entries
            .map(|entry| format!("{}={}", entry.name, entry.text))
            .collect()
    };
    assert_eq!(
        pairs(text),
        [
            "data-dir=store",
            "name=b",
            "initial-cluster=a=x, b=y",
            "cert-file=c",
            "peer-cert-file=c"
        ]
    );
    assert_eq!(
        pairs("{\n\t\"name\":\t\"a\",\n\t\"cors\":null\n}"),
        ["name=a", "cors="]
    );
    assert_eq!(pairs("cors: [\na,\nb\n]\n"), ["cors=a,b"]);
    assert_eq!(pairs("a:\n  b: [\n  'c',\nd]\n"), ["a.b=c,d"]);
    assert!(file::parse("a:\n    b: c\n  d\n").is_err() && file::parse("a:\nb\n").is_err());
    let doubled: Vec<_> = (0..40)
        .map(|n| format!("k{n}: &a{} [*a{n}, *a{n}]", n + 1))
        .collect();
    for text in [format!("k: &a0 x\n{}", doubled.join("\n")), "- ".repeat(40)] {
        assert!(file::parse(&text).unwrap_err().1.contains("too deeply"));
    }
}

#[test]
fn all_obstacles_are_listed_at_once() {
    let [pki, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let base = with_certificates(KUBEADM, pki.path());
    assert_eq!(obstacles::all(&flags_of(&base)), [""; 0]);
    let wrong = "--proxy=on --cors=a --log-level=x --client-crl-file=PKI/cert.pem --peer-trusted-ca-file=PKI/cert.pem \
                 --initial-cluster=cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380";
    let found = obstacles::all(&flags_of(&format!(
        "{base} {}",
        with_certificates(wrong, other.path())
    )));
    let expected = [
        "--proxy",
        "--cors",
        "--log-level",
        "no valid revocation list",
        "peers cannot connect",
    ];
    assert_eq!(found.len(), expected.len(), "{found:?}");
    assert!(
        found
            .iter()
            .zip(expected)
            .all(|(text, words)| text.contains(words)),
        "{found:?}"
    );
}

#[tokio::test]
async fn a_member_keeps_its_peer_url_and_its_self_signed_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let line = "--auto-tls --peer-auto-tls --listen-client-urls=https://127.0.0.1:0 --listen-peer-urls=https://127.0.0.1:0";
    let db = start(
        &format!("{line} --initial-advertise-peer-urls=https://127.0.0.1:1"),
        directory.path(),
    )
    .await;
    let data = directory.path().join("data");
    let certificate = || std::fs::read(data.join("fixtures/client/cert.pem")).unwrap();
    let (first, cache) = (certificate(), data.join("etcd-peer-urls"));
    write_until(&db, |_| cache.exists()).await;
    db.shutdown().await.unwrap();
    // The second start has no cache, as after an adoption.
    for _ in 0..2 {
        let db = start(line, directory.path()).await;
        assert_eq!(db.peer_address().as_deref(), Some("127.0.0.1:1"));
        db.shutdown().await.unwrap();
        std::fs::remove_file(&cache).unwrap();
    }
    assert_eq!(certificate(), first);
}

#[test]
fn a_member_that_its_peers_would_reject_does_not_start() {
    let pki = tempfile::tempdir().unwrap();
    let base = with_certificates(KUBEADM, pki.path());
    let two = "--initial-cluster=cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380";
    for (line, starts) in [
        (base.clone(), true),
        (format!("{base} {two}"), false),
        (format!("{base} {two} CONCORD_PEERS_TLS_CHECK_HOST=false"), true),
        (
            format!("{base} {two} --initial-advertise-peer-urls=https://localhost:2380"),
            true,
        ),
    ] {
        let checked = obstacles::check_own_host(&flags_of(&line), &plan(&line).unwrap().loaded.values.node);
        assert_eq!(checked.is_ok(), starts, "{line}");
    }
}

#[test]
fn an_unspecified_host_stands_for_both_families() {
    let config = plan("--listen-client-urls=http://0.0.0.0:1 --listen-peer-urls=http://:1")
        .unwrap()
        .loaded
        .values;
    let (etcd, peers) = (config.etcd.unwrap(), config.node.peers.unwrap());
    for host in concord_net::wildcard_hosts() {
        assert!(etcd.listen_urls.contains(&format!("http://{host}:1")));
        assert!(
            peers
                .listen_also
                .iter()
                .chain([&peers.listen])
                .any(|own| *own == format!("{host}:1"))
        );
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_unix_socket_replaces_a_stale_one_and_the_gateway_can_be_off() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("s");
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let line =
        "--listen-client-urls=unix://PKI/s --listen-peer-urls=unix://PKI/p --enable-grpc-gateway=false";
    let db = start(line, directory.path()).await;
    assert_eq!((db.etcd_address(), db.peer_address()), (None, None));
    for (request, status) in [("GET /health", "200"), ("POST /v3/kv/range", "404")] {
        let (mut stream, mut answer) = (
            tokio::net::UnixStream::connect(&path).await.unwrap(),
            String::new(),
        );
        stream
            .write_all(format!("{request} HTTP/1.0\r\n\r\n").as_bytes())
            .await
            .unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer.split(' ').nth(1), Some(status));
    }
    db.shutdown().await.unwrap();
    assert!(!path.exists());
}

/// Writes until the state has a property.
async fn write_until(db: &Concord, holds: impl Fn(&concord_core::ReadView) -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    let writes = async {
        while !holds(&db.service().node().published().view) {
            db.put("k", "v").await.unwrap();
            ticks.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), writes)
        .await
        .unwrap();
}

const FREE_PORTS: &str = "--listen-client-urls=http://127.0.0.1:0 --listen-peer-urls=http://127.0.0.1:0";

#[cfg(target_os = "linux")]
#[tokio::test]
async fn no_quota_exceeds_the_memory_also_after_its_flag_is_gone() {
    let directory = tempfile::tempdir().unwrap();
    let db = start(
        &format!("{FREE_PORTS} --quota-backend-bytes=1000000"),
        directory.path(),
    )
    .await;
    write_until(&db, |view| view.size().limit_bytes == Some(2_000_000)).await;
    db.shutdown().await.unwrap();
    for flag in ["--quota-backend-bytes=1000000000000000", ""] {
        let db = start(&format!("{FREE_PORTS} {flag}"), directory.path()).await;
        write_until(&db, |view| view.size().limited_by.is_some()).await;
        // As release 0.3.0 has left it.
        db.set_store_limit(Some(1 << 50)).await.unwrap();
        db.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn compaction_by_revision_waits_for_its_interval() {
    let directory = tempfile::tempdir().unwrap();
    let line = format!("{FREE_PORTS} --auto-compaction-mode=revision --auto-compaction-retention=3");
    let db = start(&line, directory.path()).await;
    write_until(&db, |view| {
        view.settings().compaction.keep_ms.is_none() && view.revision().get() > 10
    })
    .await;
    assert_eq!(db.service().node().published().view.compact_revision().get(), 0);
    db.shutdown().await.unwrap();
    let db = start(
        &format!("{line} CONCORD_CLUSTER_COMPACTION_INTERVAL=1ms"),
        directory.path(),
    )
    .await;
    write_until(&db, |view| view.compact_revision().get() > 7).await;
    db.shutdown().await.unwrap();
}
