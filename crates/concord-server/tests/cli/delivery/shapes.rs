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
async fn prefixes_with_contradicting_structures_are_refused() {
    let setup = Setup::new().await;
    import(&setup, SPLIT, "split/");
    import(&setup, UNSPLIT, "whole/");
    import(&setup, "db: {host: last, port: 1, k.io/x: 2}\n", "more/");
    for prefixes in [
        "--prefix split/ --prefix whole/",
        "--prefix whole/ --prefix split/",
        "--prefix more/ --prefix whole/",
    ] {
        assert_refused_everywhere(&setup, prefixes, "`whole/db`");
    }
    assert_eq!(
        setup.ok("run --prefix whole/ --prefix more/ -- echo $DB_HOST $DB_PORT"),
        "last 1\n"
    );
}
