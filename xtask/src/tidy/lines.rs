//! Rules about single lines of code.

use super::source::{Finding, Line, Source, Tree, is_in_a_crate};

fn matching(tree: &Tree, message: &str, is_bad: impl Fn(&Source, Line<'_>) -> bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.rust().filter(|file| !file.is_tidy_itself()) {
        for line in file.lines() {
            if is_bad(file, line) {
                findings.push(file.finding(line.number, message));
            }
        }
    }
    findings
}

/// Rejects notes about unfinished work. Such work belongs in an issue.
pub(super) fn unfinished(tree: &Tree) -> Vec<Finding> {
    const MARKS: [&str; 6] = ["TODO", "FIXME", "XXX", "todo!(", "unimplemented!(", "dbg!("];
    matching(tree, "unfinished work or leftover debugging code", |_, line| {
        MARKS.iter().any(|mark| line.text.contains(mark))
    })
}

/// Rejects locks of the standard streams in commands, because another thread that prints would wait for ever.
pub(super) fn locked_stream(tree: &Tree) -> Vec<Finding> {
    const LOCKS: [&str; 4] = ["stdout().lock()", "stderr().lock()", "StdoutLock", "StderrLock"];
    matching(
        tree,
        "write to the stream without keeping its lock",
        |file, line| {
            file.path.starts_with("crates/concord-cli/")
                && !line.in_test
                && LOCKS.iter().any(|lock| line.code().contains(lock))
        },
    )
}

/// Rejects ignored tests, because they hide failures.
pub(super) fn ignored_test(tree: &Tree) -> Vec<Finding> {
    matching(tree, "a test that does not run proves nothing", |_, line| {
        line.code().contains("#[ignore") || line.code().contains("cfg_attr") && line.code().contains("ignore")
    })
}

/// Rejects sleeps, because they only assume that an event has happened. Code must wait for the event itself.
pub(super) fn sleep(tree: &Tree) -> Vec<Finding> {
    matching(
        tree,
        "wait for the event itself, with a deadline",
        |file, line| {
            // With paused time, or inside the simulator, a sleep is exact and costs nothing.
            let is_virtual = || file.text.contains("start_paused") || file.path.contains("/tests/sim/");
            let blocks = line.code().contains("thread::sleep(");
            let hopes = line.in_test && line.code().contains("time::sleep(") && !is_virtual();
            (blocks || hopes) && !file.is_excused(line, "sleep")
        },
    )
}

/// Rejects fixed ports in tests, because another test or a running server may use the same port.
pub(super) fn fixed_port(tree: &Tree) -> Vec<Finding> {
    matching(tree, "bind port 0 and read the assigned port", |file, line| {
        line.in_test
            && line.code().contains("bind(")
            && has_port(line.code())
            && !file.is_excused(line, "port")
    })
}

fn has_port(code: &str) -> bool {
    code.match_indices(':').any(|(at, _)| {
        let digits: String = code
            .get(at + 1..)
            .unwrap_or_default()
            .chars()
            .take_while(char::is_ascii_digit)
            .collect();
        let quoted = code
            .get(..at)
            .is_some_and(|before| before.matches('"').count() % 2 == 1);
        quoted && digits.len() >= 2
    })
}

/// Rejects `allow`, because `expect` reports when it is no longer needed.
pub(super) fn lint_exception(tree: &Tree) -> Vec<Finding> {
    matching(tree, "use #[expect(lint, reason = \"...\")]", |file, line| {
        let allows = line.code().contains("#[allow(") || line.code().contains("#![allow(");
        allows && !file.is_excused(line, "lint")
    })
}

/// Rejects the prefix `test_`: the name of a test states a fact about the product.
pub(super) fn test_name(tree: &Tree) -> Vec<Finding> {
    matching(
        tree,
        "name the test after the fact that it proves, without `test_`",
        |_, line| line.in_test && line.code().trim_start().contains("fn test_"),
    )
}

/// Requires `biased` in each `select!`, so that the chosen branch does not depend on a random number.
pub(super) fn select_order(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.rust().filter(|file| is_in_a_crate(&file.path)) {
        let lines = file.lines();
        for (at, line) in lines.iter().enumerate() {
            let opens = line.code().contains("select! {") && !line.in_test;
            let next = lines
                .iter()
                .skip(at + 1)
                .find(|next| !next.code().trim().is_empty());
            if opens && next.is_none_or(|next| next.code().trim() != "biased;") {
                findings.push(file.finding(
                    line.number,
                    "`select!` starts with `biased;` and a reasoned order",
                ));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(text: &str) -> Tree {
        Tree::of(&[("crates/a/src/a.rs", text), ("crates/a/tests/t.rs", text)])
    }

    /// D-TST-1: no test is skipped.
    #[test]
    fn planted_violations_are_found_in_code_and_tests() {
        assert_eq!(unfinished(&tree("// TODO later\n")).len(), 2);
        assert_eq!(unfinished(&tree("dbg!(x);\n")).len(), 2);
        assert_eq!(ignored_test(&tree("#[ignore = \"slow\"]\n")).len(), 2);
        assert_eq!(sleep(&tree("std::thread::sleep(d);\n")).len(), 2);
        assert_eq!(lint_exception(&tree("#[allow(dead_code)]\n")).len(), 2);
        assert_eq!(
            select_order(&tree("tokio::select! {\n    a = b => {}\n}\n")).len(),
            1
        );
    }

    #[test]
    fn some_rules_concern_tests_only() {
        assert_eq!(sleep(&tree("tokio::time::sleep(d).await;\n")).len(), 1);
        assert_eq!(
            fixed_port(&tree("TcpListener::bind(\"127.0.0.1:4000\")\n")).len(),
            1
        );
        assert_eq!(test_name(&tree("fn test_it() {}\n")).len(), 1);
    }

    #[test]
    fn what_is_right_or_excused_passes() {
        assert_eq!(fixed_port(&tree("TcpListener::bind(\"127.0.0.1:0\")\n")), []);
        assert_eq!(
            sleep(&tree("// start_paused\ntokio::time::sleep(d).await;\n")),
            []
        );
        assert_eq!(
            sleep(&tree(
                "// tidy-allow(sleep): no event tells\n// us.\nthread::sleep(d);\n"
            )),
            []
        );
        assert_eq!(
            sleep(&tree("// tidy-allow(sleep): \nthread::sleep(d);\n")).len(),
            2
        );
        assert_eq!(
            select_order(&tree(
                "tokio::select! {\n    // First things first.\n    biased;\n}\n"
            )),
            []
        );
    }
}
