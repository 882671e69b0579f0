//! Compiles the Rust examples of the README and the manual: each code block is a doctest. Those of the task pages are
//! whole programs, so they also run.
//!
//! An example that takes `&Concord` holds for an embedded node and for remote servers, because both have this type.
#![doc = include_str!("../../../README.md")]
#![doc = include_str!("../../../docs/guide/background.md")]
#![doc = include_str!("../../../docs/guide/celery.md")]
#![doc = include_str!("../../../docs/guide/changing-types.md")]
#![doc = include_str!("../../../docs/guide/clients.md")]
#![doc = include_str!("../../../docs/guide/embedding.md")]
#![doc = include_str!("../../../docs/guide/jobs.md")]
#![doc = include_str!("../../../docs/guide/keys.md")]
#![doc = include_str!("../../../docs/guide/processes.md")]
#![doc = include_str!("../../../docs/guide/rate-limits.md")]
#![doc = include_str!("../../../docs/guide/recipes.md")]
#![doc = include_str!("../../../docs/guide/retries.md")]
#![doc = include_str!("../../../docs/guide/schedules.md")]
#![doc = include_str!("../../../docs/guide/start-rust.md")]
#![doc = include_str!("../../../docs/guide/tables.md")]
#![doc = include_str!("../../../docs/guide/testing.md")]
#![doc = include_str!("../../../docs/operations/voters.md")]

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    #[test]
    fn every_rust_example_of_the_manual_is_a_doctest() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut paths = vec!["README.md".to_owned(), "docs".to_owned()];
        let mut examples = 0;
        while let Some(path) = paths.pop() {
            if let Ok(entries) = fs::read_dir(root.join(&path)) {
                let names = entries.map(|entry| entry.unwrap().file_name());
                paths.extend(names.map(|name| format!("{path}/{}", name.display())));
                continue;
            }
            let page = fs::read(root.join(&path)).unwrap();
            let page = String::from_utf8_lossy(&page);
            // The blocks of this page compile only together.
            if path == "docs/guide/application.md" {
                let blocks = page.split("```rust\n").skip(1);
                let blocks: Vec<_> = blocks.filter_map(|rest| rest.split("```").next()).collect();
                assert_eq!(blocks.join("\n"), include_str!("../examples/shop.rs"));
                continue;
            }
            let line = format!("\n#![doc = include_str!(\"../../../{path}\")]");
            for fence in page
                .lines()
                .filter_map(|line| line.trim().strip_prefix("```rust"))
            {
                assert!(
                    include_str!("readme.rs").contains(&line),
                    "readme.rs needs:{line}"
                );
                assert!(
                    ["", ",no_run"].contains(&fence),
                    "{path} has an example with `{fence}`"
                );
                examples += 1;
            }
        }
        assert!(examples >= 5, "only {examples} examples were found");
    }
}
