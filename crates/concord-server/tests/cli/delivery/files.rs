//! Whole files: `import --format file`, `diff --format file`, `mirror --key` and `--validate`.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::net::UnixListener;
use std::process::Command;

use serde_json::Value;

use super::{Background, Setup};
use crate::cli::{stderr, stdout};
use crate::process::eventually;

const IMPORT: &str = "import git --format file --to-prefix lb/";

fn save(setup: &Setup, name: &str, content: &[u8]) {
    let path = setup.path("git").join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn last_json(setup: &Setup, line: &str) -> Value {
    let output = setup.ok(&format!("{line} --output json"));
    serde_json::from_str(output.lines().last().unwrap()).unwrap()
}

fn validated(setup: &Setup, line: &str, validation: &str) -> Command {
    let mut command = setup.command(line);
    command.args([
        "--validate",
        validation,
        "--",
        "sh",
        "-c",
        "echo reloaded >> reloads",
    ]);
    command
}

fn hidden_files(setup: &Setup) -> usize {
    let names = fs::read_dir(setup.path(""))
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    names
        .filter(|name| name.as_encoded_bytes().starts_with(b"."))
        .count()
}

#[tokio::test]
async fn files_travel_byte_for_byte() {
    let setup = Setup::new().await;
    let files: [(&str, &[u8], &str); 6] = [
        ("a.yaml", b"\xef\xbb\xbfdebug: no\r\ntls: {}", "text"),
        ("empty", b"", "text"),
        ("export.jsonl", b"{\"key\":\"a\",\"value\":1}\n", "text"),
        ("sub/deep/nul", b"a\0b", "text"),
        ("sub/packed.gz", b"\x1f\x8b\x08\xff", "binary"),
        ("utf-16.env", b"\xff\xfeA\0=\0", "binary"),
    ];
    for (name, content, _) in files {
        save(&setup, name, content);
    }
    save(&setup, ".git/config", b"");
    save(&setup, "sub/.hidden", b"");
    let notes = stderr(&setup.output(IMPORT)).to_owned();
    assert!(
        notes.contains("left out 2 names") && notes.contains("`.git`"),
        "{notes}"
    );
    assert!(notes.contains("changed 6 keys at revision"), "{notes}");
    for (name, content, format) in files {
        assert_eq!(last_json(&setup, &format!("get lb/{name}"))["format"], format);
        setup.ok(&format!("mirror out.json --key lb/{name} --once"));
        assert_eq!(fs::read(setup.path("out.json")).unwrap(), content, "{name}");
    }
    setup.ok("import git/sub/packed.gz --format file --to-prefix one/");
    assert_eq!(setup.ok("scan one/ --keys-only"), "one/packed.gz\n");

    setup.ok(r#"put document {"b":1,"a":"x"} --json"#);
    setup.ok("mirror out --key document --once");
    assert_eq!(setup.read("out"), r#"{"a":"x","b":1}"#);
    setup.fails("mirror out --key lb/absent --once", 3, "`lb/absent`");
    setup.fails("mirror out --key lb/empty --prefix lb/ --once", 2, "--prefix");
    assert_eq!(setup.read("out"), r#"{"a":"x","b":1}"#);

    save(&setup, "new", b"1");
    symlink("../out", setup.path("git/link")).unwrap();
    setup.fails(IMPORT, 4, "git/link is a link");
    fs::remove_file(setup.path("git/link")).unwrap();
    let _socket = UnixListener::bind(setup.path("git/socket")).unwrap();
    setup.fails(IMPORT, 4, "git/socket is not a regular file");
    setup.fails("import - --format file", 2, "concord put");
    setup.fails("get lb/new", 3, "lb/new");
}

#[tokio::test]
async fn a_folder_is_reviewed_confirmed_and_reverted_as_one_revision() {
    let setup = Setup::new().await;
    save(&setup, "a.cfg", b"1\n2\n3\n4\n5\n");
    save(&setup, "gone", b"\xff");
    setup.ok(IMPORT);
    let before = setup.ok("export");
    save(&setup, "a.cfg", b"1\n2\n3\n4\n\t\x1b[2J5\r");
    save(&setup, "new", b"x\n");
    fs::remove_file(setup.path("git/gone")).unwrap();

    let shown = setup.output("diff now git --format file --prefix lb/ --to-prefix=");
    let expected = "--- a.cfg\t10 bytes, text\n+++ a.cfg\t15 bytes, text\n@@ -2,4 +2,4 @@\n 2\n 3\n 4\n-5\n\
        +\t\\u{1b}[2J5\\r\n\\ No newline at end of file\n\
        --- gone\t1 bytes, binary\n+++ (absent)\n\
        the lines are not shown, because a side is not text or has more than 500000 lines\n\
        --- (absent)\n+++ new\t2 bytes, text\n@@ -0,0 +1,1 @@\n+x\n";
    assert_eq!((stdout(&shown), shown.status.code()), (expected, Some(1)));

    let plan = last_json(&setup, &format!("{IMPORT} --prune --dry-run"))["plan"].clone();
    let done = last_json(
        &setup,
        &format!("{IMPORT} --prune --confirm {}", plan.as_str().unwrap()),
    );
    assert_eq!(done["changed_keys"], 3);
    assert_eq!(
        setup.ok("diff now git --format file --prefix lb/ --to-prefix="),
        ""
    );
    setup.ok(&format!("revert {} --yes", done["revision"]));
    assert_eq!(setup.ok("export"), before);
}

#[tokio::test]
async fn a_file_that_fails_its_validation_replaces_nothing() {
    let setup = Setup::new().await;
    setup.ok("put app/a bad");
    for (file, keys) in [("app.env", "--prefix app/"), ("app.cfg", "--key app/a")] {
        setup.write(file, "old");
        fs::set_permissions(setup.path(file), Permissions::from_mode(0o640)).unwrap();
        let line = format!("mirror {file} {keys} --once");
        let failed = validated(&setup, &line, "grep -q good {}").output().unwrap();
        assert_eq!(failed.status.code(), Some(4), "{failed:?}");
        assert!(stderr(&failed).contains("grep has failed"), "{failed:?}");
        assert_eq!([setup.read(file), setup.read("reloads")], ["old", ""]);

        let passed = validated(&setup, &line, "stat -c '%a %n' {}").output().unwrap();
        let seen = stdout(&passed);
        assert!(
            seen.starts_with("640 ") && seen.contains(&format!("/.{file}.")),
            "{passed:?}"
        );
        assert!(setup.read(file).contains("bad"));
        fs::remove_file(setup.path("reloads")).unwrap();

        let unchanged = validated(&setup, &line, "grep -q good {}").output().unwrap();
        assert_eq!(unchanged.status.code(), Some(4), "{unchanged:?}");
        assert_eq!(setup.read("reloads"), "");
        // Some programs take a relative path from a folder of their own.
        let elsewhere = validated(&setup, &line, r#"sh -c 'cd / && grep -q bad "$0"' {}"#)
            .output()
            .unwrap();
        assert!(elsewhere.status.success(), "{elsewhere:?}");
        fs::remove_file(setup.path("reloads")).unwrap();
    }

    // The output ends only when the child of the shell has been killed too.
    let line = "mirror new --key app/a --once --validate-timeout 200ms";
    let slow = validated(&setup, line, "sh -c 'sleep 600; true' {}")
        .output()
        .unwrap();
    assert!(stderr(&slow).contains("has not ended after 200ms"), "{slow:?}");
    for (validation, exit) in [("true", 2), ("./missing {}", 127)] {
        let refused = validated(&setup, line, validation).output().unwrap();
        assert_eq!(refused.status.code(), Some(exit), "{refused:?}");
    }
    assert!(!setup.path("new").exists() && hidden_files(&setup) == 0);
}

#[tokio::test]
async fn a_running_mirror_repeats_its_validation_and_outlasts_its_key() {
    let setup = Setup::new().await;
    setup.ok("put a first");
    setup.write("accepted", "first");
    let validation = "sh -c 'while test -e hold; do sleep 0.1; done; cmp -s accepted \"$0\"' {}";
    let mut command = validated(&setup, "mirror app.cfg --key a", validation);
    command.stderr(File::create(setup.path("notes")).unwrap());
    let mirror = Background(command.spawn().unwrap());
    setup.wait_for("reloads", "reloaded\n").await;

    setup.ok("put a second");
    setup
        .wait_for("notes", "sh has failed (exit status: 1); it runs again")
        .await;
    assert_eq!(
        [setup.read("app.cfg"), setup.read("reloads")],
        ["first", "reloaded\n"]
    );
    setup.write("accepted", "second");
    setup.wait_for("reloads", "reloaded\nreloaded\n").await;

    setup.ok("delete a");
    setup.wait_for("notes", "the key `a` does not exist").await;
    setup.write("hold", "");
    setup.ok("put a third");
    eventually("a validation runs", async || {
        (hidden_files(&setup) == 1).then_some(())
    })
    .await;
    assert_eq!(mirror.terminate().await, Some(0));
    assert_eq!(
        (setup.read("app.cfg").as_str(), hidden_files(&setup)),
        ("second", 0)
    );
}
