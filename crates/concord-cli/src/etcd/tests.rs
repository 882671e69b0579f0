//! Tests the way from the command line of etcd to the settings.

mod configurations;

use std::time::Duration;

use concord_kv::Concord;
use concord_kv::config::Start;

use super::flag_table::Effect;
use super::*;

/// The flags of `etcd --help` of 3.5.1, and those of later releases of 3.5 and of 3.6.
const OF_ETCD: &str = include_str!("tests/flags.txt");

/// What kubeadm 1.34 writes.
const KUBEADM: &str = "--advertise-client-urls=https://10.0.0.1:2379 --cert-file=PKI/cert.pem --client-cert-auth=true \
    --data-dir=/var/lib/etcd --feature-gates=InitialCorruptCheck=true \
    --initial-advertise-peer-urls=https://10.0.0.1:2380 --initial-cluster=cp1=https://10.0.0.1:2380 \
    --key-file=PKI/key.pem --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 \
    --listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=https://10.0.0.1:2380 --name=cp1 \
    --peer-cert-file=PKI/cert.pem --peer-client-cert-auth=true --peer-key-file=PKI/key.pem \
    --peer-trusted-ca-file=PKI/cert.pem --snapshot-count=10000 --trusted-ca-file=PKI/cert.pem \
    --watch-progress-notify-interval=5s";

/// Words with capitals at their start are variables, and the others are arguments.
fn plan(line: &str) -> Result<Plan, String> {
    let words = line.split_whitespace();
    let (variables, arguments): (Vec<_>, Vec<_>) =
        words.partition(|word| word.starts_with(char::is_uppercase));
    let pair = |word: &str| {
        word.split_once('=')
            .map(|(name, text)| (name.to_owned(), text.to_owned()))
    };
    let variables: Vec<_> = variables.into_iter().filter_map(pair).collect();
    let arguments: Vec<_> = arguments.into_iter().map(str::to_owned).collect();
    let Request::Start(flags) = flags::read(&arguments, &variables)? else {
        return Err("no start".to_owned());
    };
    Plan::new(&flags, variables).map_err(|error| error.to_string())
}

/// Writes a certificate and a key that everyone can read, and puts their directory in the place of `PKI`.
fn with_certificates(line: &str, directory: &Path) -> String {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(directory.join("cert.pem"), made.cert.pem()).unwrap();
    std::fs::write(directory.join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    line.replace("PKI", directory.to_str().unwrap())
}

fn assert_shows(plan: &Plan, lines: &[&str]) {
    let shown = plan.loaded.show();
    for line in lines {
        assert!(shown.contains(&format!("\n{line} #")), "{line}\n{shown}");
    }
}

#[test]
fn the_table_has_every_flag_of_etcd_once() {
    let names: Vec<&str> = OF_ETCD.split_whitespace().collect();
    assert!(names.len() > 130);
    for name in names {
        assert!(flag_table::find(name).is_some(), "{name}");
    }
    for flag in flag_table::all() {
        assert_eq!(
            flag_table::all().filter(|other| other.name == flag.name).count(),
            1,
            "{flag:?}"
        );
        assert!(flag_table::help().contains(flag.name));
    }
}

#[test]
fn no_flag_that_protects_a_node_is_ignored() {
    let words = [
        "crl",
        "allowed",
        "cipher",
        "tls",
        "auth",
        "cors",
        "whitelist",
        "-ca-",
        "bcrypt",
        "san-",
    ];
    for flag in flag_table::all().filter(|flag| words.iter().any(|word| flag.name.contains(word))) {
        let is_ignored = matches!(flag.effect, Effect::Ignored(_));
        assert!(!is_ignored || flag.name.starts_with("discovery-"), "{flag:?}");
    }
}

#[test]
fn without_flags_a_node_has_the_defaults_of_etcd() {
    let plan = plan("").unwrap();
    let config = &node_of(&plan.loaded.values);
    assert_eq!(config.data_dir, Path::new("default.etcd"));
    assert!(plan.loaded.values.http().is_none());
    assert_eq!(config.peers.as_ref().unwrap().start, Start::Alone);
    let id = concord_etcd::members::member_id(&["http://localhost:2380".to_owned()], "etcd-cluster");
    assert_eq!(plan.first_id, Ok(Some(id)));
    // An adopted member has the id that etcd gives its default member.
    assert_eq!(plan.founder.as_ref().unwrap().ids[1].get(), 0x8e9e_05c5_2164_694d);
    let lines = [
        r#"listen_urls = ["http://127.0.0.1:2379"]"#,
        r#"keep_history = "all""#,
        "public = true",
    ];
    assert_shows(&plan, &lines);
    assert!(config.warnings().concat().contains("neither TLS nor a secret"));
    assert!(config.shared_leases);
    let in_image = self::plan("CONCORD_DATA_DIR=/data CONCORD_HTTP_LISTEN=0.0.0.0:4000").unwrap();
    assert!(
        in_image.loaded.values.http().is_none() && in_image.loaded.values.node.data_dir == config.data_dir
    );
    let plan = self::plan("CONCORD_HTTP_ENABLED=true CONCORD_METRICS_PUBLIC=false").unwrap();
    assert!(plan.loaded.values.http().is_some() && !plan.loaded.values.metrics_public);
}

#[test]
fn the_flags_of_kubeadm_need_no_secret_and_no_certificate_of_a_node() {
    let pki = tempfile::tempdir().unwrap();
    let line = with_certificates(KUBEADM, pki.path());
    let plan = plan(&format!(
        "{line} --tls-min-version=TLS1.3 --peer-cert-allowed-cn=a,b"
    ))
    .unwrap();
    assert_shows(
        &plan,
        &[
            r#"listen_urls = ["https://127.0.0.1:2379", "https://10.0.0.1:2379"]"#,
            r#"metrics_urls = ["http://127.0.0.1:2381"]"#,
            r#"name = "cp1""#,
            r#"watch_progress = "5s""#,
            r#"tls.cipher_suites = "none""#,
            r#"tls.allowed_names = ["a", "b"]"#,
            "tls.node_ids = false",
            "certificates = true",
            "after_entries = 10000",
        ],
    );
    assert_eq!(
        plan.notes,
        ["--feature-gates is ignored: it selects internals of etcd"]
    );
    assert_eq!(node_of(&plan.loaded.values).warnings(), [""; 0]);
}

/// The variables of the unit of Debian, and those of a guide for Patroni.
#[test]
fn variables_form_or_join_a_cluster() {
    let line = "ETCD_NAME=b ETCD_DATA_DIR=/var/lib/etcd/default ETCD_ENABLE_V2=true ETCD_UNSUPPORTED_ARCH=arm \
        ETCD_LISTEN_PEER_URLS=http://127.0.0.1:7001,http://10.0.0.2:2380 ETCD_WAL_DIR= \
        ETCD_LISTEN_CLIENT_URLS=http://localhost:2379,http://10.0.0.2:2379 ETCD_INITIAL_CLUSTER_TOKEN=t \
        ETCD_INITIAL_ADVERTISE_PEER_URLS=http://10.0.0.2:2380 ETCD_ADVERTISE_CLIENT_URLS=http://10.0.0.2:2379 \
        ETCD_INITIAL_CLUSTER=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380 ETCD_HEARTBEAT_INTERVAL=1000 \
        ETCD_ELECTION_TIMEOUT=5000";
    let new = plan(&format!("{line} ETCD_INITIAL_CLUSTER_STATE=new")).unwrap();
    assert_shows(
        &new,
        &[
            r#"seeds = ["10.0.0.1:2380", "10.0.0.2:2380"]"#,
            r#"listen = "10.0.0.2:2380""#,
            r#"listen_also = ["127.0.0.1:7001"]"#,
        ],
    );
    assert_eq!(new.loaded.values.node.timing.election_max, Duration::from_secs(5));
    assert!(matches!(new.first_id, Ok(Some(_))));
    assert_eq!(new.notes.len(), 2, "{:?}", new.notes);
    let joining = plan(&format!("{line} -initial-cluster-state existing")).unwrap();
    assert_shows(&joining, &[r#"seeds = ["10.0.0.1:2380"]"#]);
    assert_eq!(joining.first_id, Ok(None));
    // Only a node without data needs a list that fits.
    let other = plan("--name c --initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380").unwrap();
    assert!(other.first_id.unwrap_err().contains("no member `c`"));
}

#[test]
fn the_limits_of_requests_are_those_of_the_flags() {
    let plan = plan("--max-request-bytes=99999999 --max-txn-ops 500").unwrap();
    assert_shows(
        &plan,
        &[
            "request_bytes_max = 33554432",
            "txn_operations_max = 500",
            "key_bytes_max = 2097152",
        ],
    );
    assert_eq!(plan.notes.len(), 1);
}

#[test]
fn retention_has_the_units_of_etcd() {
    for (flags, kept) in [
        ("=2", "2h"),
        ("=1.5m", "1m30s"),
        ("=0", "all"),
        (" 9 -auto-compaction-mode revision", "9 revisions"),
    ] {
        let plan = plan(&format!("--auto-compaction-retention{flags}")).unwrap();
        assert_shows(&plan, &[&format!("keep_history = \"{kept}\"")]);
    }
}

#[test]
fn a_wrong_flag_gets_one_line() {
    for (line, words) in [
        (
            "--data-dirr=x",
            "there is no flag --data-dirr; did you mean --data-dir?",
        ),
        ("--name", "--name needs a value"),
        ("--client-cert-auth true", "--flag=true"),
        ("--pre-vote=yes", "--pre-vote must be true or false"),
        ("--name=a ETCD_NAME=a", "--name and ETCD_NAME are both set"),
        ("ETCD_DISCOVERY=x", "ETCD_DISCOVERY is refused: "),
        (
            "--auto-tls --client-cert-auth --listen-client-urls=https://a:1",
            "remove --client-cert-auth",
        ),
        ("--auth-token=jwt,pub-key=x", "--auth-token is refused without"),
        ("--listen-client-urls=127.0.0.1:1", "must have URLs"),
        ("--listen-client-urls=https://127.0.0.1:1", "needs --cert-file"),
        (
            "--listen-peer-urls=https://127.0.0.1:1 --peer-cert-file=a --peer-key-file=b",
            "needs --peer-trusted-ca-file",
        ),
        (
            "--initial-cluster=default=unix://a:1,b=unix://b:1",
            "by Unix sockets",
        ),
        ("--election-timeout=400", "5 times"),
        (
            "--quota-backend-bytes=5GB",
            "--quota-backend-bytes must be a whole number",
        ),
        ("--config-file=/none/etcd.yml", "cannot read /none/etcd.yml"),
    ] {
        let error = plan(line).unwrap_err();
        assert!(error.contains(words) && !error.contains('\n'), "{line}: {error}");
    }
    plan("--auto-tls=false --proxy off --cors=* --discovery= --").unwrap();
}

#[test]
fn a_file_replaces_flags_and_variables() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("etcd.yml");
    let of = |text: &str| {
        std::fs::write(&path, text).unwrap();
        plan(&format!(
            "--name=flag ETCD_NAME=variable ETCD_CONFIG_FILE={}",
            path.display()
        ))
    };
    let yaml = "---\n# A member.\nname: 'it''s #1' # why\r\nwal-dir:\nproxy: 'off'\nlog-outputs: [\n  stderr,\n]\n\
        peer-transport-security:\n  cert-file:\n  auto-tls: no\n\
        listen-client-urls:\n- \"http://[::1]:1\"\n- http://a:2\n\
        watch-progress-notify-interval: 5000000000\n";
    let plan = of(yaml).unwrap();
    let lines = [
        r#"listen_urls = ["http://[::1]:1", "http://a:2"]"#,
        r#"watch_progress = "5s""#,
    ];
    assert_shows(&plan, &lines);
    assert_eq!(plan.loaded.values.node.data_dir, Path::new("it's #1.etcd"));
    assert_eq!(plan.notes.len(), 3, "{:?}", plan.notes);
    for (text, words) in [
        ("name: a\nProxy: on", "etcd.yml:2: proxy is refused"),
        (
            r#"{"PeerTLSInfo": {"AllowedCN": "a"}}"#,
            "peertlsinfo.allowedcn is refused",
        ),
        ("data-dir: {a: b}", "data-dir.a is refused"),
        ("name: a\n  data-dir: b", "etcd.yml:2: this is not YAML"),
        ("name: *other", "etcd.yml:1: this is not YAML"),
        ("name: &a [*a]", "contains itself"),
        ("name=a", "etcd.yml:1: a line must"),
        ("cipher-suites: [a,", "this is not YAML"),
    ] {
        let error = of(text).unwrap_err();
        assert!(error.contains(words), "{text}: {error}");
    }
}

async fn status_of(address: std::net::SocketAddr, path: &str) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer.split(' ').nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn probes_need_neither_a_certificate_nor_a_token() {
    let directory = tempfile::tempdir().unwrap();
    let line = format!(
        "--data-dir=PKI/data --listen-client-urls=https://127.0.0.1:0 --listen-metrics-urls=http://127.0.0.1:0 \
         --listen-peer-urls=http://127.0.0.1:0 --initial-advertise-peer-urls=http://127.0.0.1:1 \
         --cert-file=PKI/cert.pem --key-file=PKI/key.pem --trusted-ca-file=PKI/cert.pem CONCORD_AUTH_MODE=on \
         CONCORD_HTTP_ENABLED=true CONCORD_HTTP_LISTEN={ANY} CONCORD_METRICS_LISTEN={ANY} CONCORD_METRICS_PLAINTEXT=true",
        ANY = "127.0.0.1:0"
    );
    let plan = plan(&with_certificates(&line, directory.path())).unwrap();
    let db = Concord::open(node_of(&plan.loaded.values)).await.unwrap();
    db.wait_until_ready(Duration::from_secs(60)).await.unwrap();
    let of_etcd = db.running().interface_address("etcd metrics").unwrap();
    for address in [of_etcd, db.metrics_address().unwrap()] {
        for path in ["/health", "/livez", "/readyz", "/metrics"] {
            assert_eq!(status_of(address, path).await, "200", "{path}");
        }
        assert_eq!(status_of(address, "/v3/kv/range").await, "404");
    }
    for address in [db.etcd_address(), db.http_address()] {
        assert_eq!(status_of(address.unwrap(), "/health").await, "400");
    }
    db.shutdown().await.unwrap();
}
