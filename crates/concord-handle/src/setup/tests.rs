//! Tests of the variables that choose a handle.

use super::*;
use crate::config::Start;

const SECRET: &str = "PEERS_SECRET=# sixteen bytes and more";

fn setup(variables: &[&str]) -> Result<Setup, SetupError> {
    let pairs = variables.iter().map(|line| line.split_once('=').unwrap());
    let pairs = pairs.map(|(name, value)| (format!("CONCORD_{name}"), value));
    Setup::from_variables(pairs.chain([("PATH".to_owned(), "/bin")]))
}

#[test]
fn values_are_read_as_the_program_reads_them() {
    let seeds = r#"PEERS_SEEDS=["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"]"#;
    let listen = "PEERS_LISTEN=127.0.0.1:1\r";
    let foreign = [
        "ENDPOINTS=",
        "PEERS_SERVICE_HOST=10.0.0.1",
        "LOCK_TOKEN=7",
        "OUTPUT=json",
    ];
    let own = [
        "DATA_DIR='/no/such data'",
        "NODE_ID=2 # second",
        listen,
        seeds,
        SECRET,
    ];
    let Setup::Embedded(config) = setup(&[&own[..], &foreign].concat()).unwrap() else {
        panic!("a data directory means a node");
    };
    assert_eq!(config.data_dir.to_str(), Some("/no/such data"));
    assert_eq!(config.node_id.unwrap().get(), 2);
    let peers = config.peers.unwrap();
    assert!(matches!(peers.start, Start::Seeds(seeds) if seeds[2] == "127.0.0.1:3"));
    assert_eq!(peers.secret.unwrap().expose(), "# sixteen bytes and more");

    let remote = setup(&["ENDPOINTS=\"a:1, b:2\"", "TOKEN=hidden", "TIMEOUT=3s"]).unwrap();
    let shown = format!("{remote:?}");
    assert!(
        shown.contains(r#"["a:1", "b:2"]"#) && !shown.contains("hidden"),
        "{shown}"
    );
}

#[test]
fn a_node_takes_replicas_backups_and_the_audit_log_from_its_variables() {
    let peers = [
        "PEERS_LISTEN=127.0.0.1:1",
        "PEERS_JOIN=a:1",
        "PEERS_REPLICA=true",
        SECRET,
    ];
    let others = [
        "DATA_DIR=d",
        "PROFILE=prod",
        "BACKUP_INTERVAL=1h",
        "CLUSTER_STORE_BYTES_MAX=2MiB",
    ];
    let Setup::Embedded(config) = setup(&[peers, others].concat()).unwrap() else {
        panic!("a data directory means a node");
    };
    assert!(config.peers.unwrap().replica && config.audit.is_some());
    assert_eq!(config.backup.interval.unwrap().as_secs(), 3_600);
    assert_eq!(config.store_bytes_max, Some(2 << 20));
}

#[test]
fn only_the_settings_of_the_program_are_not_read() {
    for setting in concord_node::load::all() {
        let name = concord_node::load::variable_of(setting.key);
        let error = Setup::from_variables([("CONCORD_DATA_DIR", "d"), (&name, "1")]).err();
        let is_unread = error.is_some_and(|error| error.to_string().contains("no effect on a program"));
        assert_eq!(is_unread, setting.is_of_program(), "{name}");
    }
}

#[test]
fn a_variable_without_effect_gets_only_advice_that_works() {
    for (chosen_by, name, end) in [
        (
            "DATA_DIR",
            "METRICS_LISTEN",
            "`Concord::metrics` from a route of the application",
        ),
        ("DATA_DIR", "HTTP_LISTEN", "concord-http to `Config::interface`"),
        ("DATA_DIR", "ETCD_LISTEN", "concord-etcd to `Config::interface`"),
        ("DATA_DIR", "LOGGING_FORMAT", "subscriber of the application"),
        ("DATA_DIR", "TOKEN", "`Concord::as_principal`"),
        ("DATA_DIR", "NO_SUCH_OPTION", "remove it"),
        ("ENDPOINTS", "METRICS_LISTEN", "remove it"),
    ] {
        let variables = [chosen_by, name].map(|name| (format!("CONCORD_{name}"), "a:1"));
        let error = Setup::from_variables(variables).unwrap_err().to_string();
        assert!(error.ends_with(end), "{error}");
    }
}

#[test]
fn each_mistake_names_its_variable() {
    let (dir, listen, servers) = ("DATA_DIR=d", "PEERS_LISTEN=127.0.0.1:1", "ENDPOINTS=a:1");
    for (variables, expected) in [
        (
            &[][..],
            "set CONCORD_DATA_DIR for a node in this process, or CONCORD_ENDPOINTS",
        ),
        (
            &[dir, servers],
            "CONCORD_ENDPOINTS cannot be combined with CONCORD_DATA_DIR",
        ),
        (
            &[dir, "TOKEN=hidden"],
            "CONCORD_TOKEN has no effect on a program with CONCORD_DATA_DIR",
        ),
        (&[dir, "HTTP_LISTEN=a:1"], "CONCORD_HTTP_LISTEN has no effect"),
        (
            &[dir, listen, "PEERS_SECRT=hidden"],
            "CONCORD_PEERS_SECRT is unknown; did",
        ),
        (&[servers, listen], "CONCORD_PEERS_LISTEN has no effect"),
        (
            &[servers, "TOKN=hidden"],
            "CONCORD_TOKN is unknown; did you mean CONCORD_TOKEN?",
        ),
        (
            &[servers, "TIMEOUT=0s"],
            "CONCORD_TIMEOUT must be a length of time",
        ),
        (
            &[servers, "CLIENT_KEY=k"],
            "CONCORD_CLIENT_KEY needs CONCORD_CLIENT_CERT",
        ),
        (&["ENDPOINTS=a:1,"], "CONCORD_ENDPOINTS must not have empty items"),
        (&[dir, "NODE_ID=one"], "CONCORD_NODE_ID must be a whole number"),
        (&[dir, "NODE_ID=0"], "CONCORD_NODE_ID must be 1"),
        (
            &[dir, "PEERS_JOIN=a:1"],
            "CONCORD_PEERS_JOIN has no effect without CONCORD_PEERS_LISTEN",
        ),
        (
            &[dir, listen],
            "CONCORD_PEERS_LISTEN needs CONCORD_PEERS_SECRET or",
        ),
        (&[dir, listen, "PEERS_SECRET=hidden"], "CONCORD_PEERS_SECRET must"),
        (
            &[dir, listen, "PEERS_SECRET_FILE=/no/such"],
            "CONCORD_PEERS_SECRET_FILE cannot be used: cannot read /no/such: ",
        ),
        (
            &[dir, listen, SECRET, "PEERS_SEEDS=a:1", "PEERS_JOIN=a:1"],
            "CONCORD_PEERS_JOIN cannot be combined with CONCORD_PEERS_SEEDS",
        ),
        (
            &[dir, listen, SECRET, "PEERS_TLS_CA=c"],
            "CONCORD_PEERS_TLS_CA needs",
        ),
    ] {
        let text = format!("{:?}", setup(variables).unwrap_err());
        assert!(text.starts_with(expected) && !text.contains("hidden"), "{text}");
    }
}
