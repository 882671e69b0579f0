//! `concord run`: the variables, the process and the cache.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::Stdio;

use concord_kv::{Concord, Config};

use super::Setup;
use crate::cli::{stderr, stdout};
use crate::process::{concord, free_address};

#[tokio::test]
async fn a_later_prefix_wins_and_the_store_wins_over_the_environment() {
    let setup = Setup::new().await;
    setup.ok("put shared/db/host old");
    setup.ok("put shared/db/port 5432 --json");
    setup.ok("put web/db.host new");
    setup.ok("put web/none null --json");
    setup.ok(r#"put web/pool {"max":2} --json"#);
    let mut command = setup.command(
        r#"run --prefix shared/ --optional-prefix empty/ --prefix web/ -- echo "$DB_HOST $DB_PORT [$NONE] $POOL $KEPT"; exit 42"#,
    );
    let inherited = [("DB_HOST", "mine"), ("NONE", "mine"), ("KEPT", "mine")];
    let output = command.envs(inherited).output().unwrap();
    assert_eq!(stdout(&output), "new 5432 [] {\"max\":2} mine\n", "{output:?}");
    assert_eq!(stderr(&output), "");
    assert_eq!(output.status.code(), Some(42));

    setup.write("in.env", "http_proxy=gate\nTF_VAR_region=eu\n");
    setup.ok("import in.env --to-prefix env/");
    let mut command = setup.command("run --prefix env/ -- echo $http_proxy $HTTP_PROXY $TF_VAR_region");
    let output = command.env("http_proxy", "mine").output().unwrap();
    assert_eq!(stdout(&output), "gate gate eu\n", "{output:?}");
}

#[tokio::test]
async fn the_command_takes_over_the_process_as_it_was_started() {
    let setup = Setup::new().await;
    setup.ok("put app/a 1");
    let mut command = setup.command("run --prefix app/ -- echo $$");
    let child = command.stdout(Stdio::piped()).spawn().unwrap();
    let id = child.id();
    assert_eq!(stdout(&child.wait_with_output().unwrap()), format!("{id}\n"));

    // The C library keeps the signals from 32 on for itself.
    let show = r"ls /proc/self/fd; sed -nE 's/^(SigBlk|SigIgn):.*(.{7})$/\1 \2/p' /proc/self/status";
    let both = r#"trap '' HUP; exec 7< .; sh -c "$1"; echo next; "$0" run --prefix app/ -- sh -c "$1""#;
    let mut command = setup.command(&format!("run --prefix app/ -- {both}"));
    let output = command.arg(concord().get_program()).arg(show).output().unwrap();
    let (direct, through_run) = stdout(&output).split_once("next\n").unwrap();
    assert!(direct.contains("7\n") && direct.contains("SigIgn"), "{output:?}");
    assert_eq!(through_run, direct);

    let mut missing = setup.command("run --prefix app/");
    let missing = missing.args(["--", "./missing"]).output().unwrap();
    assert_eq!(missing.status.code(), Some(127), "{missing:?}");
}

#[tokio::test]
async fn variables_beyond_the_limits_of_the_system_are_refused() {
    let setup = Setup::new().await;
    let largest = "v".repeat((128 << 10) - "A=\0".len());
    setup.write("value", &largest);
    setup.ok("put app/a --file value");
    assert_eq!(
        setup.ok("run --prefix app/ -- echo ${#A}").trim(),
        largest.len().to_string()
    );
    setup.ok("put app/ab --file value");
    setup.fails("run --prefix app/ -- echo started", 4, "`app/ab`");
}

#[tokio::test]
async fn the_cache_serves_the_same_prefixes_in_an_outage_but_not_after_a_refusal() {
    let mut setup = Setup::with_tokens().await;
    setup.ok("put app/a old");
    setup.write("token", &setup.ok("token create --name web --role viewer"));
    let options = "--prefix app/ --token-file token";
    let line = format!("run {options} --cache cache -- echo $A");
    setup.ok(&line);
    setup.ok("put app/a new");
    assert_eq!(setup.ok(&line), "new\n");
    let written = fs::metadata(setup.path("cache")).unwrap();
    assert_eq!(written.mode() & 0o777, 0o600);
    setup.ok(&line);
    assert_eq!(fs::metadata(setup.path("cache")).unwrap().ino(), written.ino());

    let unwritable = setup.output(&format!("run {options} --cache missing/cache -- echo $A"));
    assert_eq!(stdout(&unwritable), "new\n");
    assert!(
        stderr(&unwritable).contains("cannot write the cache"),
        "{unwritable:?}"
    );

    setup.ok("acl set viewer app/a* read");
    setup.fails(&line, 6, "`app/`");
    setup.ok("token revoke web");
    setup.fails(&line, 6, "unauthorized");

    setup.cluster.node(1).kill();
    let line = format!("run {options} --timeout 300ms --cache cache -- echo $A");
    let cached = setup.output(&line);
    assert_eq!(stdout(&cached), "new\n", "{cached:?}");
    assert!(stderr(&cached).contains("may be old"), "{cached:?}");
    let at = |endpoints: &str| line.replace("--cache", &format!("--endpoints {endpoints} --cache"));
    let other = free_address();
    setup.fails(&at(&other.to_string()), 7, "other endpoints");
    let both = format!("{other},http://{}/", setup.cluster.node(1).http);
    assert_eq!(setup.ok(&at(&both)), "new\n");
    setup.fails(&line.replace("app/", "other/"), 7, "other prefixes");
    setup.fails(&line.replace("--cache cache ", ""), 7, "unreachable");
    fs::set_permissions(setup.path("cache"), Permissions::from_mode(0o666)).unwrap();
    setup.fails(&line, 7, "all users may write it");
}

#[tokio::test]
async fn the_command_can_open_the_directory_that_has_its_settings() {
    let folder = tempfile::tempdir().unwrap();
    let config = Config::at(folder.path()).shared().own_thread();
    let db = Concord::open(config).await.unwrap();
    db.put("app/a", "1").await.unwrap();
    db.shutdown().await.unwrap();
    let script = r#""$0" --dir "$1" incr count --by "$A""#;
    let mut command = concord();
    command.arg("--dir").arg(folder.path());
    command.args(["run", "--prefix", "app/", "--", "sh", "-c", script]);
    command.arg(concord().get_program()).arg(folder.path());
    let output = command.output().unwrap();
    assert_eq!(stdout(&output), "1\n", "{output:?}");
}
