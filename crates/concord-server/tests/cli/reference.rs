//! The commands of the Elixir Concord, as its users write them.

use serde_json::Value;

use super::{fails, ok, stderr, stdout};
use crate::process::{Cluster, run};

#[tokio::test]
async fn tokens_roles_and_acls_work_under_cluster() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let under = |line: &str| ok(node, &format!("cluster {line}").split(' ').collect::<Vec<_>>());
    assert!(under("status").contains("leader"));
    assert_eq!(under("members").lines().count(), 2, "the header and one member");
    let generated: Value = under("token generate -o json").parse().unwrap();
    assert!(generated["token"].is_string());
    let secret = under("token create");
    let secret = secret.trim();
    let may = |key: &str| {
        let explained = ok(node, &["explain-access", secret, key, "-o", "json"]);
        serde_json::from_str::<Value>(&explained).unwrap()["permissions"].to_string()
    };
    under("role create developer read,write");
    assert!(under("role list").contains("read,write"));
    assert_eq!(under(&format!("role grant {secret} developer")), "granted\n");
    assert_eq!(may("k"), r#"["read","write"]"#);
    under(&format!("role revoke {secret} developer"));
    under(&format!("role grant {secret} viewer"));
    under("role delete developer");

    let created = under("acl create users:* viewer read");
    assert_eq!(created, "created: the ACL narrows 1 token with the role viewer\n");
    assert_eq!((may("users:1"), may("k")), (r#"["read"]"#.into(), "[]".into()));
    let set = run(node, &["acl", "set", "editor", "config", "--permissions", "read"]);
    assert_eq!(stdout(&set), "set\n");
    assert!(stderr(&set).contains("narrows 0 tokens"), "{}", stderr(&set));
    let listed = under("acl list");
    let words: Vec<&str> = listed.split_whitespace().skip(3).collect();
    assert_eq!(words, ["config", "editor", "read", "users:*", "viewer", "read"]);
    fails(
        node,
        &["cluster", "acl", "delete", "config", "editor"],
        6,
        "pattern `*`",
    );
    ok(node, &["acl", "set", "viewer", "*", "read"]);
    under("acl delete users:* viewer");
    assert_eq!(may("k"), r#"["read"]"#);
    fails(
        node,
        &["cluster", "acl", "create", "a:*", "admin", "read"],
        6,
        "forbidden",
    );

    assert_eq!(under(&format!("token revoke {secret}")), "revoked\n");
    for (words, exit) in [
        (&["cluster", "token", "revoke", secret][..], 3),
        (&["token", "show", &secret[..40]], 3),
        (&["role", "grant", "viewer", secret], 3),
        (&["token", "list", secret], 2),
        (&["token", secret], 2),
    ] {
        let refused = run(node, words);
        assert_eq!(refused.status.code(), Some(exit), "{words:?}");
        assert!(
            !stderr(&refused).contains(&secret[11..30]),
            "{}",
            stderr(&refused)
        );
    }
}

#[tokio::test]
async fn tenants_work_under_cluster() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let tenant = |words: &[&str]| ok(node, &[&["cluster", "tenant"], words].concat());
    let quotas = ["--max-keys=10000", "--max-storage=100000000", "--max-ops=1000"];
    let made = tenant(&[&["create", "acme", "--name=ACME Corporation"][..], &quotas].concat());
    assert!(
        made.contains("ACME Corporation") && made.contains("tenant_acme"),
        "{made}"
    );
    assert!(tenant(&["list"]).contains("ACME Corporation"));
    tenant(&["quota", "acme", "max_keys", "20000"]);
    tenant(&["quota", "acme", "max_storage_bytes", "unlimited"]);
    tenant(&["quota", "acme", "max_watches_per_node", "7"]);
    let usage = tenant(&["usage", "acme"]);
    for part in ["0 of 20000", "0 of unlimited", "0 of 7"] {
        assert!(usage.contains(part), "{usage}");
    }
    tenant(&["create", "m", "--namespace=m:*", "--name", "Müller, \"M\" & Co"]);
    tenant(&["create", "f", "--name", "=1+1; @a"]);
    let csv = tenant(&["export", "--format", "csv"]);
    assert!(csv.contains(",f,'=1+1;' @a,0,"), "{csv}");
    assert!(csv.contains(r#",m,"Müller, ""M"" & Co",0,"#), "{csv}");
    fails(
        node,
        &["cluster", "tenant", "create", "b", "--namespace=x:*"],
        2,
        "b:*",
    );
    tenant(&["delete", "acme"]);
    assert!(!tenant(&["list"]).contains("acme"));
}
