//! Keeps the code for one operating system in the module `os` of its crate. Tests and tools may use any system.

use super::source::{Finding, Source, Tree, has_word};

/// Text that ties a line to some systems.
const SIGNS: [&str; 13] = [
    "std::os::",
    "::unix::",
    "::windows::",
    "rustix::",
    "libc::",
    "fs4::",
    "sysinfo::",
    "winapi_util::",
    "raw_os_error",
    "\"/proc",
    "\"/sys/",
    "\"/dev/",
    "\"HOME\"",
];
/// Words that do so.
const WORDS: [&str; 7] = [
    "UnixStream",
    "UnixListener",
    "UnixDatagram",
    "target_os",
    "target_family",
    "target_vendor",
    "target_env",
];

/// No line of the product outside of `os` names an operating system or one of its interfaces.
pub(super) fn one_module(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in tree.rust().filter(|source| must_be_portable(source)) {
        for line in source.lines() {
            if !line.in_test && names_a_system(line.code()) {
                findings.push(source.finding(
                    line.number,
                    "move code for one operating system into the crate's module `os`",
                ));
            }
        }
    }
    findings
}

fn must_be_portable(source: &Source) -> bool {
    source.path.split_once("/src/").is_some_and(|(package, file)| {
        package.starts_with("crates/") && file != "os.rs" && !file.starts_with("os/")
    })
}

fn names_a_system(code: &str) -> bool {
    let is_condition = code.contains("cfg") && (has_word(code, "unix") || has_word(code, "windows"));
    is_condition
        || SIGNS.iter().any(|sign| code.contains(sign))
        || WORDS.iter().any(|word| has_word(code, word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_for_one_system_is_found_outside_of_os_and_tests() {
        let count = |file: &str, text| one_module(&Tree::of(&[(&format!("crates/a/{file}"), text)])).len();
        for text in [
            "use std::os::fd::AsFd;",
            "#[cfg(not(unix))]",
            "cfg!(target_os = \"linux\")",
            "read(\"/proc/self/stat\")",
        ] {
            let files = [
                "src/b.rs",
                "src/b/os.rs",
                "src/os.rs",
                "src/os/b.rs",
                "src/b/tests.rs",
            ];
            assert_eq!(files.map(|file| count(file, text)), [1, 1, 0, 0, 0], "{text}");
        }
        assert_eq!(count("src/b.rs", "keys.windows(2) // not std::os::unix"), 0);
    }
}
