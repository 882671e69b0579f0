//! Clusters by name, in a file of the user's.

use std::path::Path;
use std::process::Output;

use crate::cli::{stderr, stdout};
use crate::process::{Cluster, concord, eventually};

fn run(file: &Path, words: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = concord();
    command.env("CONCORD_CONTEXTS", file).args(words);
    command.envs(variables.iter().copied());
    command.output().unwrap()
}

#[tokio::test]
async fn a_context_has_endpoints_and_flags_and_variables_override_it() {
    let mut cluster = Cluster::of(1);
    let node = &mut cluster.nodes[0];
    node.start();
    let here = tempfile::tempdir().unwrap();
    let file = here.path().join("contexts.toml");
    let nobody = crate::process::free_address();
    let address = node.http;
    let text = format!(
        "# mine\ncurrent = \"off\" # for now\n\n[contexts.off]\nendpoints = [\"{nobody}\"]\ntimeout = \"3s\"\n\n[contexts.on]\nendpoints = [\"{address}\"]\n"
    );
    std::fs::write(&file, text).unwrap();
    eventually("the node is ready", async || {
        run(&file, &["--context", "on", "ready"], &[])
            .status
            .success()
            .then_some(())
    })
    .await;
    assert_eq!(
        run(&file, &["put", "k", "v"], &[]).status.code(),
        Some(7),
        "the current one"
    );
    assert!(
        run(&file, &["put", "k", "v", "--context", "on"], &[])
            .status
            .success()
    );
    let by_variable = run(&file, &["get", "k"], &[("CONCORD_CONTEXT", "on")]);
    assert_eq!(stdout(&by_variable), "v\n");
    let endpoints = address.to_string();
    let by_flag = run(&file, &["get", "k", "--endpoints", &endpoints], &[]);
    assert_eq!(stdout(&by_flag), "v\n", "a flag goes before the context");
    let variable = [("CONCORD_ENDPOINTS", endpoints.as_str())];
    assert_eq!(
        stdout(&run(&file, &["get", "k"], &variable)),
        "v\n",
        "a variable too"
    );
    let variable = [("CONCORD_ENDPOINTS", "127.0.0.1:1")];
    assert_eq!(
        stdout(&run(&file, &["--context", "on", "get", "k"], &variable)),
        "v\n",
        "an option that names the context goes before a variable"
    );

    let missing = here.path().join("missing.toml");
    let without = |words: &[&str]| {
        run(
            &missing,
            &[&["get", "k", "--endpoints", &endpoints][..], words].concat(),
            &[],
        )
    };
    assert_eq!(stdout(&without(&[])), "v\n");
    assert!(stderr(&without(&["--context", "on"])).contains("missing.toml"));

    let changed = run(&file, &["context", "use", "on"], &[]);
    assert!(changed.status.success(), "{}", stderr(&changed));
    assert_eq!(stdout(&run(&file, &["get", "k"], &[])), "v\n");
    let now = std::fs::read_to_string(&file).unwrap();
    assert!(
        now.starts_with("# mine\ncurrent = \"on\" # for now\n\n[contexts.off]\n"),
        "{now}"
    );
    let listed = run(&file, &["context", "list", "-o", "json"], &[]);
    let listed: serde_json::Value = serde_json::from_str(stdout(&listed)).unwrap();
    assert_eq!(
        listed[1],
        serde_json::json!({"name": "on", "current": true, "endpoints": [endpoints]})
    );
    assert_eq!(listed[0]["current"], false);
}

#[test]
fn contexts_that_cannot_be_used_are_refused_with_file_and_line() {
    let here = tempfile::tempdir().unwrap();
    let file = here.path().join("contexts.toml");
    let refused = |text: &str, words: &[&str], expected: &str| {
        std::fs::write(&file, text).unwrap();
        let output = run(&file, words, &[]);
        assert_eq!(output.status.code(), Some(2), "{text}: {}", stderr(&output));
        let said = stderr(&output);
        assert!(
            said.contains("contexts.toml") && said.contains(expected),
            "{text}: {said}"
        );
        assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
    };
    let a = "[contexts.a]\nendpoints = [\"a:1\"]\n";
    refused(
        a,
        &["get", "k", "--context", "b"],
        "there is no context `b`; known contexts: a",
    );
    refused(
        a,
        &["context", "use", "b"],
        "there is no context `b`; known contexts: a",
    );
    refused(
        &format!("current = \"b\"\n{a}"),
        &["get", "k"],
        "there is no context `b`; known contexts: a",
    );
    refused("[contexts.a]\nendpoint = [\"a:1\"]\n", &["get", "k"], "line 2");
    refused(
        "[contexts.a]\nendpoints = []\n",
        &["get", "k", "--context", "a"],
        "has no endpoints",
    );
    refused(
        &format!("{a}timeout = \"soon\"\n"),
        &["get", "k"],
        "must be a length of time",
    );
    refused(&format!("{a}token = \"sk_concord_x\"\n"), &["get", "k"], "token");
    // A file that was named has to be there; the usual one need not.
    std::fs::remove_file(&file).unwrap();
    assert_eq!(run(&file, &["context", "list"], &[]).status.code(), Some(1));
    let none = concord()
        .env("CONCORD_CONTEXTS", "")
        .args(["get", "k", "--context", "a"])
        .output()
        .unwrap();
    assert_eq!(none.status.code(), Some(2));
    assert!(
        stderr(&none).contains("there is no contexts file"),
        "{}",
        stderr(&none)
    );
}

#[tokio::test]
async fn a_command_with_endpoints_needs_no_home_directory() {
    let cluster = Cluster::start(1).await;
    let address = cluster.nodes[0].http.to_string();
    let here = tempfile::tempdir().unwrap();
    // Permissions do not stop root, but no user can enter a link to itself.
    let closed = here.path().join("closed");
    std::os::unix::fs::symlink(&closed, &closed).unwrap();
    let at_home = |home: &Path, words: &[&str]| {
        let mut command = concord();
        command
            .env_remove("CONCORD_CONTEXTS")
            .env_remove("XDG_CONFIG_HOME");
        command.env("HOME", home).args(words).output().unwrap()
    };
    let is_unreadable = |output: Output| !output.status.success() && stderr(&output).contains("cannot read");
    let put = ["put", "k", "v", "--endpoints", address.as_str()];
    for home in [closed.as_path(), Path::new("/dev/null")] {
        let output = at_home(home, &put);
        assert!(output.status.success(), "{}", stderr(&output));
        assert!(is_unreadable(at_home(home, &["context", "list"])));
        let named = [&put[..], &["--context", "prod"]].concat();
        assert!(is_unreadable(at_home(home, &named)));
    }
    assert!(is_unreadable(run(&closed.join("contexts.toml"), &put, &[])));
    std::fs::create_dir_all(here.path().join(".config/concord/contexts.toml")).unwrap();
    assert!(!at_home(here.path(), &put).status.success());
}
