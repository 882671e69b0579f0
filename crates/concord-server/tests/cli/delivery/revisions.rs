//! An import of settings is one revision, and its plan holds only once.

use serde_json::Value;

use super::Setup;

fn answer(setup: &Setup, line: &str) -> Value {
    let output = setup.ok(&format!("{line} --timeout 60s --output json"));
    serde_json::from_str(output.lines().last().unwrap()).unwrap()
}

#[tokio::test]
async fn a_change_of_a_long_file_is_one_revision_also_for_a_token_that_may_only_write() {
    let setup = Setup::with_tokens().await;
    setup.ok("role create writer --permissions write --at a/*");
    setup.write("token", &setup.ok("token create --role writer"));
    let between: String = (0..1_200).map(|number| format!("k{number}: 1\n")).collect();
    let import = |version: u32, options: &str| {
        setup.write(
            "a.yaml",
            &format!("a_host: {version}\n{between}z_port: {version}\n"),
        );
        answer(&setup, &format!("import a.yaml --to-prefix a/{options}"))
    };
    assert!(import(1, "")["revision"].is_null());
    for (version, options, changed_keys) in [(2, "", 2), (3, " --token-file token", 1_202)] {
        let done = import(version, options);
        assert_eq!(done["changed_keys"], changed_keys);
        for key in ["a/a_host", "a/z_port"] {
            assert_eq!(
                answer(&setup, &format!("get {key}"))["mod_revision"],
                done["revision"]
            );
        }
    }
    assert!(import(3, "")["revision"].is_null());

    setup.write("b.env", "a/k1=1\nb=1\n");
    setup.fails("import b.env --token-file token", 6, "line 2");
}

#[tokio::test]
async fn a_plan_is_refused_after_its_revert_but_not_for_its_age() {
    let setup = Setup::new().await;
    setup.write("a.env", "A=1\nB=1\n");
    let import = "import a.env --to-prefix app/";
    let planned = || {
        let plan = answer(&setup, &format!("{import} --dry-run"))["plan"].clone();
        format!("{import} --confirm {}", plan.as_str().unwrap())
    };
    for _ in 0..2 {
        let confirm = planned();
        let revision = answer(&setup, &confirm)["revision"].clone();
        setup.ok(&format!("revert {revision} --yes"));
        setup.fails(&confirm, 5, "as a revert of the plan does");
    }
    let confirm = planned();
    let revision = answer(&setup, "put other 1")["revision"].clone();
    setup.ok(&format!("cluster compact {revision}"));
    assert_eq!(answer(&setup, &confirm)["changed_keys"], 2);
}
