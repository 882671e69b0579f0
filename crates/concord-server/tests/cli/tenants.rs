//! `concord tenant`, and what a tenant's token does on the command line.

use serde_json::Value;

use super::recipes::Running;
use super::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, PATIENCE, concord, eventually, run};

/// A node with authentication, and the tokens of its administrator and of a tenant's member.
pub(super) struct Site {
    cluster: Cluster,
    root: String,
    pub(super) member: String,
    _outside: tempfile::TempDir,
}

impl Site {
    pub(super) async fn start() -> Self {
        let mut cluster = Cluster::of(1);
        let outside = tempfile::tempdir().unwrap();
        let path = |name: &str| outside.path().join(name).to_str().unwrap().to_owned();
        let (root, member) = (path("root.token"), path("acme.token"));
        cluster
            .nodes
            .first_mut()
            .unwrap()
            .settings(&format!("[auth]\nmode = \"on\"\nroot_token_file = \"{root}\"\n"));
        cluster.start_all();
        cluster.ready().await;
        let site = Self {
            cluster,
            root,
            member,
            _outside: outside,
        };
        eventually("the root token", async || {
            let words = ["whoami", "--token-file", &site.root];
            run(site.node(), &words).status.success().then_some(())
        })
        .await;
        site
    }

    pub(super) fn node(&self) -> &Node {
        self.cluster.nodes.first().unwrap()
    }

    pub(super) fn as_root(&self, words: &[&str]) -> String {
        ok(self.node(), &[&["--token-file", &self.root], words].concat())
    }

    pub(super) fn as_member(&self, words: &[&str]) -> String {
        ok(self.node(), &[&["--token-file", &self.member], words].concat())
    }

    pub(super) fn is_refused(&self, words: &[&str], exit: i32, code: &str) {
        fails(
            self.node(),
            &[&["--token-file", &self.member], words].concat(),
            exit,
            code,
        );
    }
}

#[tokio::test]
async fn a_tenant_is_made_used_and_removed_on_the_command_line() {
    let site = Site::start().await;
    let made = [
        "tenant",
        "create",
        "acme",
        "--max-keys",
        "3",
        "--max-ops-per-sec",
        "unlimited",
    ];
    let made = site.as_root(&made);
    assert!(made.contains("tenant_acme") && made.contains("acme:*"), "{made}");
    let secret = site.as_root(&["token", "create", "--role", "tenant_acme"]);
    std::fs::write(&site.member, &secret).unwrap();

    site.as_member(&["put", "acme:1", "x"]);
    site.as_member(&["put", "acme:2", "x"]);
    site.is_refused(&["put", "other:1", "x"], 6, "forbidden");
    let under = site.as_member(&["lock", "acme#deploy", "--", "sh", "-c", "echo deployed"]);
    assert_eq!(under, "deployed\n");
    site.is_refused(&["lock", "deploy", "--", "true"], 6, "forbidden");
    site.as_member(&["put", "acme:3", "x"]);
    site.is_refused(&["put", "acme:4", "x"], 9, "quota_exceeded");
    assert!(site.as_member(&["tenant", "usage", "acme"]).contains("3 of 3"));
    site.is_refused(&["tenant", "list"], 6, "forbidden");

    site.as_root(&["tenant", "update", "acme", "--max-keys", "4"]);
    site.as_member(&["put", "acme:4", "x"]);
    let shown: Value =
        serde_json::from_str(&site.as_root(&["tenant", "show", "acme", "--output", "json"])).unwrap();
    assert_eq!(
        (&shown["usage"]["keys"], &shown["quota"]["max_keys"]),
        (&Value::from(4), &Value::from(4))
    );
    assert_eq!(shown["quota"]["max_ops_per_sec"], "unlimited");
    assert!(site.as_root(&["tenant", "list"]).contains("4 of 4"));
    let csv = site.as_root(&["tenant", "export", "--format", "csv"]);
    assert!(csv.starts_with("at,revision,tenant,name,keys,"), "{csv}");
    assert!(csv.lines().nth(1).unwrap().contains(",acme,acme,4,"), "{csv}");
    let line: Value = serde_json::from_str(&site.as_root(&["tenant", "export"])).unwrap();
    assert_eq!(line["keys"], 4);
    let line = site.as_root(&["tenant", "export", "--format", "csv", "--output", "json"]);
    assert_eq!(line.parse::<Value>().unwrap()["keys"], 4);

    site.as_root(&["tenant", "delete", "acme", "--delete-keys"]);
    site.is_refused(&["get", "acme:1"], 6, "forbidden");
    assert!(!site.as_root(&["scan"]).contains("acme:"));
}

#[tokio::test]
async fn invalid_limits_are_rejected_before_a_request_is_sent() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for words in [
        &["tenant", "update", "acme", "--max-keys", "-1"][..],
        &["tenant", "update", "acme", "--max-keys", "many"],
        &[
            "tenant",
            "create",
            "b",
            "--max-storage-bytes",
            "1000000000000000000000000000000",
        ],
    ] {
        let refused = run(node, words);
        assert_eq!(refused.status.code(), Some(2), "{words:?}");
        assert_eq!(stdout(&refused), "");
    }
    let reserved = run(node, &["tenant", "create", "lock"]);
    assert!(!reserved.status.success());
    assert_eq!(ok(node, &["tenant", "export"]), "", "nothing was made");
}

#[tokio::test]
async fn missing_rights_do_not_look_like_missing_data() {
    let site = Site::start().await;
    site.as_root(&[
        "role",
        "create",
        "r",
        "--permissions",
        "read",
        "--at",
        "shop/pub/*",
    ]);
    std::fs::write(&site.member, site.as_root(&["token", "create", "--role", "r"])).unwrap();
    site.as_root(&["put", "shop/pub/a", "1"]);
    let notes = |words: &[&str]| {
        let output = run(site.node(), &[&["--token-file", &site.member], words].concat());
        assert!(output.status.success(), "{output:?}");
        stderr(&output).to_owned()
    };
    // No hidden key exists, so the refusal follows from the rights alone.
    site.is_refused(
        &["export", "shop/"],
        6,
        "may not read every key with the prefix `shop/`",
    );
    site.is_refused(&["export"], 6, "--partial");
    site.is_refused(&["diff", "now", "--prefix", "shop/"], 6, "--partial");
    assert!(
        site.as_member(&["export", "shop/", "--partial"])
            .contains("shop/pub/a")
    );
    assert_eq!(notes(&["diff", "now", "--prefix", "shop/", "--partial"]), "");
    assert_eq!(notes(&["export", "shop/pub/"]), "");
    for command in [&["export"][..], &["diff", "now"]] {
        site.is_refused(
            &[command, &["--prefix", "mail/"]].concat(),
            6,
            "may read no key with the prefix `mail/`: check the prefix, or use another token\n",
        );
    }
    site.is_refused(&["watch", "shop/secret/"], 6, "forbidden");

    site.as_root(&["acl", "set", "r", "other/*", "--permissions", "read"]);
    site.as_root(&["acl", "set", "r", "shop/*", "--permissions", "read"]);
    let words = [
        "--token-file",
        &site.member,
        "watch",
        "shop/",
        "--from-revision",
        "2",
    ];
    let mut watch = Running::start(site.node(), &words);
    assert!(watch.line().contains("shop/pub/a"));
    site.as_root(&["acl", "delete", "r", "shop/*"]);
    site.as_root(&["put", "shop/secret/k", "2"]);
    site.as_root(&["put", "shop/pub/b", "3"]);
    assert!(watch.error_line().contains("hidden keys are not shown"));
    assert!(watch.line().contains("shop/pub/b"));
    site.as_root(&["acl", "delete", "r", "shop/pub/*"]);
    assert_eq!(watch.exit_code().await, Some(6));
    assert_eq!(watch.line(), "");
}

#[tokio::test]
async fn without_a_prefix_a_tenant_exports_and_prunes_its_namespace() {
    let site = Site::start().await;
    site.as_root(&["tenant", "create", "acme"]);
    site.as_root(&["role", "create", "r", "read,delete", "--at", "shared/*"]);
    let token = site.as_root(&["token", "create", "--role", "tenant_acme", "--role", "r"]);
    std::fs::write(&site.member, token).unwrap();
    for key in ["acme:a", "shared/b", "other"] {
        site.as_root(&["put", key, "1"]);
    }
    let exported = site.as_member(&["export"]);
    assert_eq!(exported, site.as_root(&["export", "acme:"]));
    let file = format!("{}.jsonl", site.member);
    std::fs::write(&file, exported).unwrap();
    assert_eq!(site.as_member(&["diff", &file]), "");
    site.as_root(&["put", "acme:surplus", "1"]);
    site.as_member(&["import", &file, "--prune", "--all"]);
    assert_eq!(
        site.as_root(&["scan", "--keys-only"]),
        "acme:a\nother\nshared/b\n"
    );
    site.is_refused(&["export", "a"], 6, "--partial");
}

#[tokio::test]
async fn the_token_of_a_tenant_lists_its_elections() {
    let site = Site::start().await;
    site.as_root(&["tenant", "create", "acme"]);
    std::fs::write(
        &site.member,
        site.as_root(&["token", "create", "--role", "tenant_acme"]),
    )
    .unwrap();
    let program = concord().get_program().to_str().unwrap().to_owned();
    let list = [&program, "election", "list", "--token-file", &site.member];
    let listed = site.as_member(&[&["election", "campaign", "acme#head", "me", "--"], &list[..]].concat());
    assert!(listed.contains("acme#head"), "{listed}");
}

#[tokio::test]
async fn the_file_in_the_variable_is_the_last_source_of_a_token() {
    let site = Site::start().await;
    let secret = site.as_root(&["token", "create", "--name", "second", "--role", "viewer"]);
    std::fs::write(
        &site.member,
        site.as_root(&["token", "create", "--name", "last", "--role", "viewer"]),
    )
    .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let address = site.node().http.to_string();
    std::fs::write(path("token"), &secret).unwrap();
    let contexts = format!(
        "[contexts.bare]\nendpoints = ['{address}']\n[contexts.own]\nendpoints = ['{address}']\ntoken_file = 'token'\n"
    );
    std::fs::write(path("contexts.toml"), contexts).unwrap();
    let ask = |words: &[&str], variables: &[(&str, &str)]| {
        let mut command = concord();
        command
            .env("CONCORD_ENDPOINTS", &address)
            .env("CONCORD_CONTEXTS", path("contexts.toml"));
        command
            .env("CONCORD_TOKEN_FILE", &site.member)
            .envs(variables.iter().copied());
        command.args(words).output().unwrap()
    };
    for (words, variables, name) in [
        (&["whoami"][..], &[][..], "last"),
        (&["whoami"], &[("CONCORD_CONTEXT", "bare")], "last"),
        (&["whoami"], &[("CONCORD_CONTEXT", "own")], "second"),
        (&["whoami"], &[("CONCORD_TOKEN", secret.trim())], "second"),
        (&["whoami", "--token-file", &path("token")], &[], "second"),
    ] {
        let output = ask(words, variables);
        assert!(stdout(&output).contains(name), "{words:?}: {output:?}");
    }
    // The variable may belong to another cluster, and a directory has tokens of its own.
    assert_eq!(
        ask(&["get", "k", "--context", "bare"], &[]).status.code(),
        Some(6)
    );
    let directory = tempfile::tempdir().unwrap();
    let node = concord_kv::Config::at(directory.path()).request_timeout(PATIENCE);
    concord_kv::Concord::open(node)
        .await
        .unwrap()
        .shutdown()
        .await
        .unwrap();
    let written = ask(
        &["put", "k", "v", "--dir", directory.path().to_str().unwrap()],
        &[],
    );
    assert!(written.status.success(), "{written:?}");

    let ready = ask(&["ready"], &[("CONCORD_TOKEN_FILE", &path("missing"))]);
    assert!(
        ready.status.success() && stderr(&ready).contains("CONCORD_TOKEN_FILE is ignored"),
        "{ready:?}"
    );
    assert_eq!(stderr(&ask(&["ready"], &[("CONCORD_TOKEN_FILE", "")])), "");
}
