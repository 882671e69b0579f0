//! A setting that changes its structure, between two imports or between two prefixes.

use super::Setup;

const SPLIT: &str = "db: {host: old}\n";
const UNSPLIT: &str = "db: {host: new, k.io/x: 1}\n";

fn import(setup: &Setup, text: &str, options: &str) {
    setup.write("in.yaml", text);
    setup.ok(&format!("import in.yaml --to-prefix {options}"));
}

fn assert_refused_everywhere(setup: &Setup, prefixes: &str, key: &str) {
    setup.fails(&format!("run {prefixes} -- echo started"), 4, key);
    for file in ["a.env", "a.json", "a.toml", "a.yaml"] {
        setup.fails(&format!("mirror {file} {prefixes} --once"), 4, key);
    }
}

#[tokio::test]
async fn a_mapping_keeps_its_variables_when_it_becomes_one_document() {
    let setup = Setup::new().await;
    import(&setup, SPLIT, "app/");
    import(&setup, UNSPLIT, "app/ --prune");
    assert_eq!(setup.ok("run --prefix app/ -- echo $DB_HOST"), "new\n");
    setup.ok("mirror a.env --prefix app/ --once");
    assert!(setup.read("a.env").contains("\nDB_HOST=new\n"));

    setup.ok("put app/db/host hunter2");
    assert_refused_everywhere(&setup, "--prefix app/", "`app/db/host`");
}

#[tokio::test]
async fn prefixes_merge_name_by_name_whatever_the_form_of_their_mappings() {
    let setup = Setup::new().await;
    import(&setup, "db: {host: old, port: 1}\ntls: {}\n", "split/");
    import(&setup, UNSPLIT, "whole/");
    for (prefixes, host) in [
        ("--prefix split/ --prefix whole/", "new"),
        ("--prefix whole/ --prefix split/", "old"),
    ] {
        let variables = setup.ok(&format!("run {prefixes} -- echo $DB_HOST $DB_PORT ${{TLS-none}}"));
        assert_eq!(variables, format!("{host} 1 none\n"));
        setup.ok(&format!("mirror a.toml {prefixes} --once"));
        let expected = format!("[db]\nhost = \"{host}\"\n\"k.io/x\" = 1\nport = 1\n\n[tls]\n");
        assert_eq!(setup.read("a.toml"), expected);
    }
}

#[tokio::test]
async fn an_empty_mapping_contradicts_no_key_below_it() {
    let setup = Setup::new().await;
    for text in ["db: {}\n", SPLIT, "db: {}\n"] {
        import(&setup, text, "app/");
    }
    assert_eq!(setup.ok("run --prefix app/ -- echo $DB_HOST"), "old\n");

    setup.write("in.toml", "[db]\n'k.io/x' = 1\n");
    setup.fails("import in.toml --to-prefix app/", 4, "--prune");
}

#[tokio::test]
async fn an_import_needs_prune_to_change_the_structure_of_a_setting() {
    let setup = Setup::new().await;
    for other in [UNSPLIT, "db: hunter2\n", "db: [hunter2]\n"] {
        for (old, new) in [(SPLIT, other), (other, SPLIT)] {
            import(&setup, old, "app/ --prune");
            let before = setup.ok("export");
            setup.write("in.yaml", &format!("a: 1\n{new}db-pool: 1\n"));
            setup.fails("import in.yaml --to-prefix app/", 4, "--prune");
            setup.fails("import in.yaml --to-prefix app/ --dry-run", 4, "`app/db/host`");
            assert_eq!(setup.ok("export"), before);
        }
    }
    import(&setup, SPLIT, "app/ --prune");
    setup.write("in.json", r#"{"db": "hunter2"}"#);
    setup.fails(
        "import in.json --format json-nested --to-prefix app/",
        4,
        "--prune",
    );

    import(&setup, "d: 1\ndb: {port: 2}\n", "app/");
    assert_eq!(
        setup.ok("run --prefix app/ -- echo $D $DB_HOST $DB_PORT"),
        "1 old 2\n"
    );
}

#[tokio::test]
async fn properties_and_toml_can_add_keys_below_text() {
    let setup = Setup::new().await;
    setup.write("a.properties", "log=a\n");
    setup.write("b.properties", "log.db=b\n");
    setup.write("c.toml", "log.db.sql = 'c'\n");
    for file in ["a.properties", "b.properties", "c.toml"] {
        setup.ok(&format!("import {file} --to-prefix app/"));
    }
    assert_eq!(
        setup.ok("run --prefix app/ -- echo $LOG $LOG_DB $LOG_DB_SQL"),
        "a b c\n"
    );
}

#[tokio::test]
async fn a_token_that_may_only_write_can_import_yaml() {
    let setup = Setup::with_tokens().await;
    setup.ok("role create writer --permissions write --at app/*");
    setup.write("token", &setup.ok("token create --name ci --role writer"));
    import(&setup, SPLIT, "app/ --token-file token");
    assert_eq!(setup.ok("get app/db/host"), "old\n");
}
