//! Tests values and files as people write them.

use super::*;

fn with(variables: &[(&str, &str)]) -> Result<Loaded, String> {
    load_with("", variables, Overrides::new()).map_err(|error| error.to_string())
}

/// A new setting cannot forget the rule, because this test takes all from the table.
#[test]
fn every_variable_may_have_quotes_a_comment_and_a_line_end() {
    let shown = |name: &str, value: &str| with(&[(name, value)]).map(|loaded| loaded.show());
    let unset = with(&[]).unwrap().show();
    for key in setting_names().filter(|key| *key != "peers.secret") {
        let name = variable_of(key);
        for value in ["true", "7", "/none/x", "127.0.0.1:1"] {
            let expected = shown(&name, value);
            for written in [format!("\"{value}\"\r"), format!("{value}  # why")] {
                assert_eq!(shown(&name, &written), expected, "{name}={written}");
            }
        }
        assert_eq!(shown(&name, "''").unwrap(), unset, "{name}");
    }
}

#[test]
fn an_unclear_path_is_refused_with_its_source() {
    for name in [
        "DATA_DIR",
        "BACKUP_DIR",
        "AUDIT_SECRET_FILE",
        "HTTP_TLS_KEY",
        "HTTP_TLS_CLIENT_CA",
        "PEERS_TLS_CA",
    ] {
        let name = format!("CONCORD_{name}");
        let error = with(&[(&name, "\"/srv/store")]).unwrap_err();
        assert!(error.starts_with(&name) && error.contains("a quote"), "{error}");
    }
    assert!(refusal("\ndata_dir = '$STATE/a'").contains(":2: `data_dir` has a `$`"));
}

#[test]
fn an_allowed_host_that_cannot_match_gets_a_warning() {
    let loaded = with(&[("CONCORD_HTTP_ALLOWED_HOSTS", "\"a.example\", '*.example'")]).unwrap();
    assert_eq!(
        loaded.values.http().cloned().unwrap().allowed_hosts.unwrap(),
        ["a.example", "*.example"]
    );
    for host in ["*", "db-*.example", ".example", "\"a.example"] {
        let loaded = with(&[("CONCORD_HTTP_ALLOWED_HOSTS", host)]).unwrap();
        let warnings = node_of(&loaded.values).warnings().join("\n");
        assert!(warnings.contains("matches no host"), "{warnings}");
    }
}

#[test]
fn a_log_filter_is_understood_or_refused() {
    let filter = |text| with(&[("CONCORD_LOGGING_FILTER", text)]);
    for (written, meant, warnings) in [
        ("WARNING", "warn", 0),
        ("info\r", "info", 0),
        ("fatal", "error", 0),
        ("concord-raft=verbose, err", "concord_raft=debug,error", 0),
        ("concord", "concord", 0),
        ("openraft::core=4", "openraft::core=debug", 0),
        ("[write{a=1,b=2}]=debug", "[write{a=1,b=2}]=debug", 0),
        ("raft=debug,info", "raft=debug,info", 1),
    ] {
        let loaded = filter(written).unwrap();
        assert_eq!(
            (loaded.values.logging.filter.as_str(), loaded.warnings().len()),
            (meant, warnings)
        );
    }
    for written in ["loud", "raft=debug", "concord_raft=loud,info", ","] {
        let error = filter(written).unwrap_err();
        assert!(
            error.starts_with("CONCORD_LOGGING_FILTER") && error.contains("warn, info"),
            "{error}"
        );
    }
}

/// The other nodes of a running cluster count the character too.
#[test]
fn a_cluster_secret_keeps_an_odd_character_and_a_warning_names_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "\u{feff}0123456789abcdef\r\n").unwrap();
    for (name, value, secret, named) in [
        (
            "CONCORD_PEERS_SECRET",
            "0123456789abcdef\n",
            "0123456789abcdef\n",
            "a line feed",
        ),
        (
            "CONCORD_PEERS_SECRET_FILE",
            file.path().to_str().unwrap(),
            "\u{feff}0123456789abcdef",
            "a byte order mark",
        ),
    ] {
        let loaded = with(&[("CONCORD_PEERS_LISTEN", "127.0.0.1:1"), (name, value)]).unwrap();
        let [warning] = loaded.warnings() else {
            panic!("{:?}", loaded.warnings())
        };
        assert!(
            warning.starts_with(&format!("{name}: ")) && warning.contains(named),
            "{warning}"
        );
        assert!(!warning.contains("0123"), "{warning}");
        assert_eq!(
            loaded.values.node.peers.unwrap().secret,
            Some(Secret::new(secret))
        );
    }
}

#[test]
fn the_root_token_may_have_a_line_feed_and_an_error_names_its_variable() {
    let token = |text: &str| with(&[("CONCORD_AUTH_MODE", "on"), ("CONCORD_ROOT_TOKEN", text)]);
    assert!(token(&format!("sk_concord_{}\n", "A".repeat(43))).is_ok());
    let error = token("nonsense").unwrap_err();
    assert!(
        error.starts_with("CONCORD_ROOT_TOKEN: ") && !error.contains("file"),
        "{error}"
    );
}

#[test]
fn a_file_may_be_utf_16_and_another_encoding_is_named_with_its_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let units = "\u{feff}node_id = 7\r\n".encode_utf16();
    std::fs::write(file.path(), units.flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    assert_eq!(
        Loader::new()
            .file(file.path())
            .load()
            .unwrap()
            .values
            .node
            .node_id,
        Some(NodeId::new(7))
    );
    std::fs::write(file.path(), b"node_id = 7\n# Gr\xfcn\n").unwrap();
    let error = Loader::new().file(file.path()).load().unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(cause.starts_with("line 2: column 5"), "{cause}");
}

#[test]
fn a_syntax_error_names_a_character_that_nobody_sees() {
    assert!(refusal("node_id =\u{a0}7\r\n").contains("a special space (U+00A0)"));
    assert!(!refusal("node_id = x\r\n").contains("the line has"));
}
