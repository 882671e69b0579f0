//! `concord mirror --service`: the instances of a service as a file.

use serde_json::{Value, json};

use super::Setup;

const EMPTY: &str = "{\"instances\":[]}\n";

#[tokio::test]
async fn the_file_of_a_service_follows_its_instances_and_may_be_empty() {
    let setup = Setup::new().await;
    let _other = setup.start("registry register website other b:2");
    let mirror = setup.start("mirror web.json --service web -- cp web.json seen");
    setup.wait_for("seen", EMPTY).await;

    let instance = setup.start("registry register web one a:1");
    setup.wait_for("seen", "a:1").await;
    let file: Value = setup.read("web.json").parse().unwrap();
    assert_eq!(file["instances"].as_array().unwrap().len(), 1);
    let one = &file["instances"][0];
    assert_eq!([&one["instance"], &one["value"]], [&json!("one"), &json!("a:1")]);

    setup.write("once.json", "old");
    let once = "mirror once.json --service web --once";
    setup.fails(&format!("{once} --validate=false\t{{}}"), 4, "for 1 instance");
    assert_eq!(setup.read("once.json"), "old");
    setup.ok(once);
    assert_eq!(setup.read("once.json"), setup.read("web.json"));

    assert_eq!(instance.terminate().await, Some(0));
    setup.wait_for("seen", EMPTY).await;
    assert_eq!(mirror.terminate().await, Some(0));
}

#[tokio::test]
async fn a_service_that_cannot_be_read_gives_no_empty_file() {
    let setup = Setup::with_tokens().await;
    setup.ok("role create other read --at app/*");
    setup.write("token", &setup.ok("token create --role other"));
    setup.fails(
        "mirror web.json --service web --once --token-file token",
        6,
        "forbidden",
    );
    setup.fails("mirror web.json --service a#b#c", 4, "invalid_request");
    setup.fails("mirror web.yaml --service web", 2, ".json");
    assert!(!setup.path("web.json").exists() && !setup.path("web.yaml").exists());
}
