//! Compiles the Rust examples of the README and the manual: each code block is a doctest. Those of the task pages are
//! whole programs, so they also run.
//!
//! An example that takes `&Concord` holds for an embedded node and for remote servers, because both have this type.
#![doc = include_str!("../../../README.md")]
#![doc = include_str!("../../../docs/guide/access.md")]
#![doc = include_str!("../../../docs/guide/celery.md")]
#![doc = include_str!("../../../docs/guide/changing-types.md")]
#![doc = include_str!("../../../docs/guide/clients.md")]
#![doc = include_str!("../../../docs/guide/configuration.md")]
#![doc = include_str!("../../../docs/guide/deployments.md")]
#![doc = include_str!("../../../docs/guide/discovery.md")]
#![doc = include_str!("../../../docs/guide/embedding.md")]
#![doc = include_str!("../../../docs/guide/jobs.md")]
#![doc = include_str!("../../../docs/guide/keys.md")]
#![doc = include_str!("../../../docs/guide/locks.md")]
#![doc = include_str!("../../../docs/guide/operating.md")]
#![doc = include_str!("../../../docs/guide/processes.md")]
#![doc = include_str!("../../../docs/guide/queries.md")]
#![doc = include_str!("../../../docs/guide/rate-limits.md")]
#![doc = include_str!("../../../docs/guide/retries.md")]
#![doc = include_str!("../../../docs/guide/schedules.md")]
#![doc = include_str!("../../../docs/guide/start-rust.md")]
#![doc = include_str!("../../../docs/guide/tables.md")]
#![doc = include_str!("../../../docs/guide/testing.md")]
#![doc = include_str!("../../../docs/guide/transactions.md")]
#![doc = include_str!("../../../docs/guide/undo.md")]
#![doc = include_str!("../../../docs/guide/watches.md")]
#![doc = include_str!("../../../docs/operations/tracing.md")]
#![doc = include_str!("../../../docs/reference/query-language.md")]

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    /// Returns the line of this file that makes the examples of a page doctests.
    fn doc_line(path: &str) -> String {
        format!("\n#![doc = include_str!(\"../../../{path}\")]")
    }

    /// Returns the code of a page whose blocks compile only together. An integration test runs it.
    fn whole_example(path: &str) -> Option<String> {
        match path {
            "docs/guide/application.md" => {
                // The page leaves out the last tests, which run two versions of the shop.
                let last_tests = "\n#[tokio::test]\nasync fn two_versions_share_the_orders";
                let (code, _tests) = include_str!("../examples/shop.rs").split_once(last_tests)?;
                Some(code.to_owned())
            }
            "docs/guide/service.md" => {
                let (_header, code) = include_str!("../examples/settings.rs").split_once("\n\n")?;
                Some(code.replace("pub(crate) ", ""))
            }
            _ => None,
        }
    }

    /// Returns whether an entry of the README's table is a link to a section with a doctest.
    fn has_tested_example(feature: &str) -> bool {
        let Some((_, target)) = feature.strip_suffix(')').and_then(|link| link.split_once("](")) else {
            return false;
        };
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        if !include_str!("readme.rs").contains(&doc_line(path)) {
            return false;
        }
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let page = fs::read_to_string(root.join(path)).unwrap();
        let linked = page.split("\n##").find(|section| {
            let heading = section.lines().next().unwrap().trim_start_matches(['#', ' ']);
            anchor.is_empty() || heading.to_lowercase().replace(' ', "-") == anchor
        });
        linked.is_some_and(|section| section.contains("\n```rust"))
    }

    #[test]
    fn every_feature_of_the_readme_links_to_a_tested_rust_example() {
        let (_, section) = include_str!("../../../README.md")
            .split_once("\n## Features\n")
            .unwrap();
        let (_, table) = section.split_once("| --- |\n").unwrap();
        let rows = table.lines().take_while(|line| line.starts_with('|'));
        let features: Vec<_> = rows
            .flat_map(|row| row.split('|').nth(2).unwrap().trim().split(", "))
            .collect();
        assert!(features.len() >= 20, "{features:?}");
        for feature in features {
            assert!(
                has_tested_example(feature),
                "{feature} has no tested Rust example"
            );
        }
    }

    #[test]
    fn a_feature_without_a_link_a_tested_page_or_an_example_is_found() {
        for feature in [
            "TTLs",
            "[TTLs](docs/guide/concepts.md)",
            "[TTLs](docs/guide/keys.md#keys-in-python)",
        ] {
            assert!(!has_tested_example(feature), "{feature}");
        }
    }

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
            if let Some(example) = whole_example(&path) {
                let blocks = page.split("```rust\n").skip(1);
                let blocks: Vec<_> = blocks.filter_map(|rest| rest.split("```").next()).collect();
                assert_eq!(blocks.join("\n"), example);
                continue;
            }
            let line = doc_line(&path);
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
