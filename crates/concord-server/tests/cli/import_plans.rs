//! `concord import` with `--prune` or `--confirm`: one revision, and exactly what a dry run has shown.

use std::net::SocketAddr;
use std::process::Output;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::tenants::Site;
use super::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, concord, run_with_input, succeeded};

const ENV: &str = "--format env --to-prefix app/";
/// A value that only the transaction of an import contains.
const MARK: &str = "the-new-value";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs commands that are separated by `;`.
#[track_caller]
fn all(node: &Node, lines: &str) {
    for line in lines.split(';') {
        ok(node, &words(line));
    }
}

fn import(node: &Node, options: &str, input: &str) -> Output {
    run_with_input(node, &words(&format!("import - {options}")), input.as_bytes())
}

/// Returns the last object that a successful import prints.
#[track_caller]
fn summary(node: &Node, options: &str, input: &str) -> Value {
    let printed = succeeded(import(node, &format!("{options} -o json"), input)).unwrap();
    printed.lines().last().unwrap().parse().unwrap()
}

/// Returns the options that confirm a dry run with these options.
#[track_caller]
fn reviewed(node: &Node, options: &str, input: &str) -> String {
    let summary = summary(node, &format!("{options} --dry-run"), input);
    format!(
        "{options} --confirm {}",
        summary.get("plan").and_then(Value::as_str).unwrap()
    )
}

fn revision(node: &Node) -> u64 {
    let page: Value = ok(node, &words("scan --limit 1 -o json")).parse().unwrap();
    page.get("revision").and_then(Value::as_u64).unwrap()
}

#[track_caller]
fn assert_fails(output: &Output, exit: i32, part: &str) {
    assert_eq!(output.status.code(), Some(exit), "{output:?}");
    assert!(stderr(output).contains(part), "{output:?}");
}

/// Returns an option for an endpoint that runs the next of these commands before it forwards a request with [`MARK`].
async fn interfering(node: &Node, commands: Vec<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let option = format!("--endpoints {}", listener.local_addr().unwrap());
    let commands = Arc::new(Mutex::new(commands.into_iter()));
    let target = node.http;
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, target, Arc::clone(&commands)));
        }
    });
    option
}

async fn forward(client: TcpStream, target: SocketAddr, commands: Arc<Mutex<std::vec::IntoIter<String>>>) {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_node, mut to_node) = TcpStream::connect(target).await.unwrap().into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_node, &mut to_client).await });
    let mut buffer = vec![0; 64 << 10];
    let mut seen = Vec::new();
    while let Ok(count @ 1..) = from_client.read(&mut buffer).await {
        let bytes = buffer.get(..count).unwrap();
        seen.extend_from_slice(bytes);
        if seen.windows(MARK.len()).any(|part| part == MARK.as_bytes()) {
            seen.clear();
            let lines = commands.lock().unwrap().next();
            for line in lines.iter().flat_map(|lines| lines.split(';')) {
                let mut command = concord();
                command
                    .env("CONCORD_ENDPOINTS", target.to_string())
                    .args(words(line));
                succeeded(command.output().unwrap()).unwrap();
            }
        }
        to_node.write_all(bytes).await.unwrap();
    }
}

#[tokio::test]
async fn a_confirmed_plan_is_one_revision_that_one_revert_undoes() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    all(node, "put app/HOST a; put app/OLD 1; put app/SAME 1");
    let before = ok(node, &words("export app/"));
    let input = "HOST=secret\nNEW=1\nSAME=1\n";
    let options = format!("{ENV} --prune");
    let confirm = reviewed(node, &options, input);
    let plan = words(&confirm).pop().unwrap();
    assert_eq!(
        stdout(&import(node, &format!("{options} --dry-run"), input)),
        format!(
            "change app/HOST\ncreate app/NEW\ndelete app/OLD\nwould create 1, change 1 and delete 1 key; 1 stays as it is\n\
             to do exactly this, replace --dry-run by --confirm {plan}\n"
        )
    );

    // Neither a key outside the prefix nor one with a lease is part of the plan.
    all(
        node,
        "put other 1; lease grant 1h --id 7; put app/held 1 --lease 7",
    );
    let next = revision(node) + 1;
    let done = import(node, &confirm, input);
    assert_eq!(stdout(&done), "wrote 3 records, deleted 1 key\n", "{done:?}");
    let changed = format!("changed 3 keys at revision {next}; the store had 1 record already\n");
    assert!(stderr(&done).ends_with(&changed), "{done:?}");
    assert_fails(&import(node, &confirm, input), 5, "may have been applied");
    assert_eq!(
        summary(node, &reviewed(node, &options, input), input)["changed_keys"],
        0
    );
    let again = import(node, ENV, input);
    assert_eq!(
        stderr(&again),
        "changed 0 keys; the store had 3 records already\n"
    );
    assert_eq!(revision(node), next);

    all(node, &format!("revert {next} --yes"));
    assert_eq!(ok(node, &words("export app/")), before);
    fails(
        node,
        &words("import - --confirm 0123456789abcdef"),
        2,
        "32 hexadecimal",
    );
}

#[tokio::test]
async fn a_plan_holds_only_for_its_input_keys_and_cluster() {
    let (first, second) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let node = &first.nodes[0];
    let other = &second.nodes[0];
    all(node, "put app/B 1; put app/C 1");
    all(other, "put app/B 1; put app/C 1");
    let input = "A=1\nB=1\n";
    let options = format!("{ENV} --prune");
    let confirm = reviewed(node, &options, input);
    let refused = |output: Output| assert_fails(&output, 5, "changed since the dry run");
    refused(import(other, &confirm, input));
    refused(import(node, &confirm, "A=2\nB=1\n"));
    refused(import(node, &format!("{confirm} --dry-run"), "A=2\nB=1\n"));
    refused(import(node, &confirm.replace("--prune", ""), input));
    for change in ["put app/D 1", "put app/C 2", "delete app/D", "put app/B 1"] {
        let confirm = reviewed(node, &options, input);
        all(node, change);
        refused(import(node, &confirm, input));
    }
    fails(node, &words("get app/A"), 3, "not_found");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_between_the_read_and_the_transaction_stops_a_confirmation() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let input = format!("A={MARK}\nB=1\n");
    all(node, "lease grant 1h --id 7");
    for change in [
        "put app/D 1",
        "put app/B 2",
        "delete app/B",
        "put app/C 2",
        "delete app/held; put app/E 1",
    ] {
        all(node, "put app/B 1; put app/C 1; put app/held 1 --lease 7");
        let confirm = reviewed(node, &format!("{ENV} --prune"), &input);
        let endpoint = interfering(node, vec![change.to_owned()]).await;
        let output = import(node, &format!("{confirm} {endpoint}"), &input);
        assert_fails(&output, 5, "changed since the dry run");
        fails(node, &words("get app/A"), 3, "not_found");
    }

    // Keys with a lease only cause another attempt, and the attempts have an end.
    let confirm = reviewed(node, &format!("{ENV} --prune"), &input);
    let endpoint = interfering(node, vec!["put app/held 1 --lease 7".to_owned(); 20]).await;
    assert_fails(
        &import(node, &format!("{confirm} {endpoint}"), &input),
        5,
        "20 attempts",
    );
    let changes = ["put app/more 1 --lease 7", "delete app/held", "put other 1"];
    let endpoint = interfering(node, changes.map(str::to_owned).to_vec()).await;
    succeeded(import(node, &format!("{confirm} {endpoint}"), &input)).unwrap();
    assert_eq!(
        ok(node, &words("scan --keys-only")),
        "app/A\napp/B\napp/more\nother\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_plans_again_and_keeps_what_others_have_written() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    all(node, "put app/B 1; put app/C 1; put app/D 1");
    let endpoint = interfering(node, vec!["put app/B 2; put app/C 2; put app/E 1".to_owned()]).await;
    let done = summary(
        node,
        &format!("{ENV} --prune {endpoint}"),
        &format!("A={MARK}\nB=1\n"),
    );
    let expected = json!({"written": 2, "skipped": 0, "deleted": 1, "changed_keys": 3, "revision": 8});
    assert_eq!(done, expected);
    assert_eq!(ok(node, &words("get app/B")), "1\n");
    assert_eq!(
        ok(node, &words("scan --keys-only")),
        "app/A\napp/B\napp/C\napp/E\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_is_one_revision_while_surplus_keys_go_and_equal_keys_are_rewritten() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let long = "x".repeat(1_000);
    let surplus: Vec<String> = (0..22).map(|number| format!("OLD{number}=1\n")).collect();
    let equal = format!("SHORT=1\nLONG={long}\nOTHER=1\n");
    succeeded(import(node, ENV, &(surplus.concat() + &equal))).unwrap();
    let change =
        |number| format!("delete app/OLD{number}; put app/SHORT 1; put app/LONG {long} --compress=true");
    let mut changes: Vec<String> = (0..20).map(change).collect();
    // A different value is still a conflict, and a surplus key that is written stays.
    changes[1] += "; put app/OTHER 2";
    changes[2] += "; put app/OLD21 2";
    let endpoint = interfering(node, changes).await;
    let options = format!("{ENV} --prune {endpoint} -o json");
    let output = import(node, &options, &format!("A={MARK}\n{equal}"));
    let expected =
        json!({"written": 4, "skipped": 0, "deleted": 18, "changed_keys": 20, "revision": revision(node)});
    assert_eq!(
        stdout(&output).parse::<Value>().ok(),
        Some(expected),
        "{output:?}"
    );
    assert!(stderr(&output).contains("kept 1 key:"), "{output:?}");
    assert_eq!(ok(node, &words("get app/OTHER")), "1\n");
    assert_eq!(ok(node, &words("get app/OLD21")), "2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_changes_of_a_long_file_count_against_the_limit() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let file = |changed: usize| -> String {
        let line = |number: usize| format!("K{number:05}={}\n", if number < changed { MARK } else { "old" });
        (0..10_100).map(line).collect()
    };
    let options = format!("{ENV} --prune --timeout 60s");
    all(node, "put app/surplus 1");
    let large = import(node, &options, &file(0));
    assert_eq!(
        stdout(&large),
        "wrote 10100 records, deleted 1 key\n",
        "{large:?}"
    );
    assert!(stderr(&large).contains("takes several revisions"), "{large:?}");

    // These keys are beyond those that the transaction compares one by one.
    for change in ["put app/K10099 other", "delete app/K10098"] {
        let confirm = reviewed(node, &options, &file(1));
        let endpoint = interfering(node, vec![change.to_owned()]).await;
        assert_fails(
            &import(node, &format!("{confirm} {endpoint}"), &file(1)),
            5,
            "changed since",
        );
    }

    let confirm = reviewed(node, &options, &file(998));
    assert_fails(&import(node, &confirm, &file(999)), 5, "several revisions");
    let next = revision(node) + 1;
    let done = summary(node, &confirm, &file(998));
    assert_eq!(done["changed_keys"], 1_000);
    assert_eq!(done["revision"], next);

    let value = format!("A={}\n", "x".repeat(4 << 20));
    assert_eq!(
        summary(node, &format!("{ENV} --dry-run"), &value)["plan"],
        Value::Null
    );
}

#[tokio::test]
async fn a_plan_without_a_prefix_covers_only_its_keys_and_keeps_their_deadlines() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    all(node, "put z kept");
    let input = r#"{"key":"a","value":"first","expires_at":"2060-01-01T00:00:00Z"}
        {"key":"a","value":"second"}
        {"key":"b","value":"v","ttl":"1h"}
        {"key":"z","value":"new"}"#;
    let confirm = reviewed(node, "--if-absent", input);
    all(node, "put m between");
    assert_eq!(
        stdout(&import(node, &confirm, input)),
        "wrote 2 records, skipped 1 that exists\n"
    );
    assert_eq!(ok(node, &words("get a")), "first\n");
    assert_eq!(ok(node, &words("get z")), "kept\n");
    let ttl: Value = ok(node, &words("ttl a -o json")).parse().unwrap();
    assert!(
        ttl["expires_at"].as_u64().unwrap().abs_diff(2_840_140_800_000) < 60_000,
        "{ttl}"
    );
    // The write of an equal record with a TTL renews it, so the dry run lists it.
    let listed = import(node, "--prefix b --dry-run", input);
    assert!(stdout(&listed).starts_with("change b\n"), "{listed:?}");
}

#[tokio::test]
async fn a_missing_right_writes_nothing_and_a_limited_token_confirms() {
    let site = Site::start().await;
    let node = site.node();
    site.as_root(&words("role create r read,write --at app/pub/*"));
    std::fs::write(&site.member, site.as_root(&words("token create --role r"))).unwrap();
    site.as_root(&words("put app/pub/OLD 1"));
    site.as_root(&words("put app/hidden 1"));
    let token = format!("--token-file {}", site.member);
    let input = r#"{"key":"app/pub/NEW","value":"1"}"#;
    let refused = import(node, &format!("{token} --prefix app/pub/ --prune"), input);
    assert_fails(&refused, 6, "nothing was written");
    assert_eq!(
        site.as_root(&words("scan --keys-only")),
        "app/hidden\napp/pub/OLD\n"
    );

    // The token may read only a part of this prefix.
    let confirm = reviewed(node, &format!("{token} --prefix app/"), input);
    assert_eq!(summary(node, &confirm, input)["changed_keys"], 1);

    // A tenant confirms within its namespace.
    site.as_root(&words("tenant create acme"));
    std::fs::write(
        &site.member,
        site.as_root(&words("token create --role tenant_acme")),
    )
    .unwrap();
    site.as_root(&words("put acme:old 1"));
    let input = r#"{"key":"acme:new","value":"1"}"#;
    let confirm = reviewed(node, &format!("{token} --prune --all"), input);
    site.as_root(&words("put other 1"));
    assert_eq!(summary(node, &confirm, input)["changed_keys"], 2);
}
