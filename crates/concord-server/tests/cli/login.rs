//! A name and a password on the command line.

use std::path::Path;
use std::process::Output;

use concord_kv::config::RootToken;
use concord_kv::{Concord, Config, Secret};
use tempfile::TempDir;

use crate::process::concord;

const ROOT: &str = "sk_concord_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";
/// Quotes and spaces are part of a password.
const PASSWORD: &str = "\"two words\" ";

fn run(dir: &Path, variables: &[(&str, &str)], line: &str) -> Output {
    let mut command = concord();
    command
        .current_dir(dir)
        .env("CONCORD_CONTEXTS", dir.join("contexts.toml"));
    command.envs(variables.iter().copied()).args(line.split(' '));
    command.output().unwrap()
}

/// Starts a node with two users, and writes contexts for it with their password and the root token.
async fn start() -> (Concord, TempDir) {
    let mut config = Config::temporary().with_auth();
    config.bcrypt_cost = 4;
    let config = config.root_token(RootToken::Given(Secret::new(ROOT)));
    let db = Concord::open(concord_server::Config::from(config).http("127.0.0.1:0"))
        .await
        .unwrap();
    db.root_token().await;
    for user in ["joe", "ann"] {
        db.create_user(user, Some(Secret::new(PASSWORD))).await.unwrap();
        db.grant_role(user, "admin").await.unwrap();
    }
    let (files, address) = (tempfile::tempdir().unwrap(), db.http_address().unwrap());
    let contexts = format!(
        "current = 'plain'\n[contexts.plain]\nendpoints = ['{address}']\n\
         [contexts.ann]\nendpoints = ['{address}']\nuser = 'ann'\npassword_file = 'password'\n\
         [contexts.root]\nendpoints = ['{address}']\ntoken_file = 'token'\n"
    );
    let dir = files.path();
    for (name, text) in [
        ("contexts.toml", &*contexts),
        ("password", &format!("{PASSWORD}\n")),
        ("token", ROOT),
    ] {
        std::fs::write(dir.join(name), text).unwrap();
    }
    (db, files)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flags_then_variables_then_the_context_choose_the_user() {
    let (db, files) = start().await;
    let (dir, address) = (files.path(), db.http_address().unwrap());
    let (user, password, token) = (
        ("CONCORD_USER", "joe"),
        ("CONCORD_PASSWORD", PASSWORD),
        ("CONCORD_TOKEN", ROOT),
    );
    let (of_ann, of_root) = (("CONCORD_CONTEXT", "ann"), ("CONCORD_CONTEXT", "root"));
    for (variables, line, code, expected) in [
        (
            &[token][..],
            "--user joe whoami --password-file password",
            0,
            "token joe",
        ),
        (
            &[password],
            "--user joe whoami --token-file token",
            0,
            "token root",
        ),
        (&[user, password], "whoami", 0, "token joe"),
        (&[user, password, token], "whoami", 0, "token root"),
        (&[user, password, of_root], "whoami", 0, "token joe"),
        (&[user, of_root], "whoami", 0, "token root"),
        (&[token, of_ann], "whoami", 0, "token root"),
        (&[token], "--context ann whoami", 0, "token ann"),
        (&[], "--context ann members", 0, "leader"),
        (
            &[("CONCORD_PASSWORD", "not it")],
            "--user joe put a b",
            6,
            "the name or the password is wrong",
        ),
        (&[], "--user joe:two whoami", 2, "needs a password"),
        (&[], "--password-file password whoami", 2, "needs `--user`"),
        // The second cluster does not get the password.
        (
            &[user, password],
            &format!("diff now http://{address}"),
            6,
            "unauthorized",
        ),
    ] {
        let output = run(dir, variables, line);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(
            output.status.code(),
            Some(code),
            "{line} with {variables:?}: {text}"
        );
        assert!(
            text.contains(expected) && !text.contains("two"),
            "{line} with {variables:?}: {text}"
        );
    }
    db.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_token_and_the_password_of_a_context_go_only_to_its_endpoints() {
    let (db, files) = start().await;
    let (dir, address) = (files.path(), db.http_address().unwrap().to_string());
    let (other, secured) = (
        crate::process::free_address().to_string(),
        format!("https://{address}"),
    );
    let write = |own: &str, rest: &str| {
        let text = format!("current = 'prod'\n[contexts.prod]\nendpoints = ['{own}']\n{rest}\n");
        std::fs::write(dir.join("contexts.toml"), text).unwrap();
    };
    let there = format!(" --endpoints {address}");
    for secret in ["token_file = 'token'", "user = 'ann'\npassword_file = 'password'"] {
        for (own, flags, variables, is_sent) in [
            (&address, "", &[][..], true),
            (&address, &format!(" --endpoints http://{address}/,"), &[], true),
            (&address, &format!("{there},{other}"), &[], false),
            (&secured, &there, &[], false),
            (&other, &there, &[], false),
            (&other, "", &[("CONCORD_ENDPOINTS", address.as_str())], false),
            (&other, &there, &[("CONCORD_CONTEXT", "prod")], false),
            (&other, &format!("{there} --context prod"), &[], true),
            (&other, &there, &[("CONCORD_TOKEN", ROOT)], true),
        ] {
            write(own, secret);
            let put = run(dir, variables, &format!("put k v{flags}"));
            let case = format!("{own} {secret}{flags} {variables:?}: {put:?}");
            assert_eq!(put.status.code(), Some(if is_sent { 0 } else { 6 }), "{case}");
            assert_eq!(
                super::stderr(&put).contains("`--context prod`"),
                !is_sent,
                "{case}"
            );
        }
    }

    // The certificates still apply, so a plaintext endpoint is refused.
    write(&other, "token_file = 'token'\nca_cert = 'ca.pem'");
    let refused = run(dir, &[], &format!("get k --endpoints http://{address}"));
    assert!(
        super::stderr(&refused).contains("certificates for TLS are given"),
        "{refused:?}"
    );
    db.shutdown().await.unwrap();
}
