//! Tests the whole check on a small release, with the real compiler.

use std::process::Command;

use super::*;
use crate::files::Staging;

const LIBRARY: &str = "\
//! ```
//! # use concord_kv::Concord;
//! Concord::open()?.in_crate_example();
//! # Ok::<(), String>(())
//! ```
//! ```text
//! no code
//! ```
mod inner {
    pub struct Guard;
    pub struct Record;
}
pub use inner::{
    Guard, Record,
};
pub enum Kind {
    Missing,
    Late { by: u8 },
}
pub struct Concord;
impl Concord {
    pub fn open() -> Result<Self, String> { Ok(Self) }
    pub fn in_block(&self, _: u8) {}
    pub fn also_in_block(&self) {}
    pub fn in_joined_blocks(&self) {}
    pub fn in_crate_example(&self) {}
    pub fn in_test_of_program(&self) {}
    pub fn in_named_program(&self) {}
    pub fn leave(&self) {}
    pub fn in_plain_word(&self) {}
    pub fn unpromised(&self) {}
}
pub struct Lock<T>(T);
impl<T: Into<u8>> Lock<T> {
    pub fn leave(self) {}
    pub fn fence(self) {}
}
";

const PAGE: &str = "\
Call `db.leave()`, `lock.fence()` or `in_plain_word` for a `Guard`, unless it is `Kind::Missing` or `Python`.
See [a program](../../crates/concord-kv/examples/linked.rs), [the crate](https://docs.rs/concord-kv) and
`cargo run --example named`.

```rust,no_run
# let db = concord_kv::Concord::open().unwrap();
db.in_block(1);
db.also_in_block();
```

```python
db.unpromised()
```
";

fn tree(library: &str) -> Tree {
    let program = |body: &str| format!("fn main() {{}}\n{body} {{ concord_kv::Concord.");
    Tree::of(&[
        ("crates/concord-kv/crates-io.md", ""),
        ("crates/concord-kv/src/lib.rs", library),
        (
            "crates/concord-kv/examples/linked.rs",
            &(program("#[test] fn works()") + "in_test_of_program() }"),
        ),
        (
            "crates/concord-kv/examples/named.rs",
            &(program("fn run()") + "in_named_program() }"),
        ),
        (
            "crates/concord-kv/examples/other.rs",
            &(program("fn run()") + "unpromised() }"),
        ),
        (
            "crates/concord-server/src/readme.rs",
            "#![doc = include_str!(\"../../../docs/guide/keys.md\")]",
        ),
        ("docs/guide/keys.md", PAGE),
        (
            "docs/guide/service.md",
            "```rust\nuse concord_kv::Concord;\n```\n```rust\nfn main() { Concord.in_joined_blocks() }\n```\n",
        ),
        ("docs/reference/config.md", "The setting `unpromised`."),
        ("docs/internals/pitfalls.md", "`db.unpromised()`"),
    ])
}

/// Returns the first line of each fault, after these replacements in the library.
fn faults(changes: &[(&str, &str)], list: &str) -> Vec<String> {
    let change = |text: String, (old, new): &(&str, &str)| {
        assert!(text.contains(old), "{old}");
        text.replace(old, new)
    };
    let library = changes.iter().fold(LIBRARY.to_owned(), change);
    let directory = Staging::inside(&std::env::temp_dir()).unwrap();
    let built = directory.path().join("libconcord_kv.rmeta");
    files::write(&directory.path().join("concord_kv.rs"), &library).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args([
        "--edition=2024",
        "--crate-type=lib",
        "--emit=metadata",
        "--out-dir",
    ]);
    shell::output(
        rustc
            .arg(directory.path())
            .arg(directory.path().join("concord_kv.rs")),
    )
    .unwrap();
    // As two runs of rustdoc get them.
    let printed = format!("--test\nlib.rs\n--extern\nconcord_kv={}\n", built.display()).repeat(2);
    let compiler = Compiler::new(compiler::libraries(&printed), directory);
    let released = tree(LIBRARY);
    let comparison = Comparison::new(&released, &tree(&library), compiler);
    let faults = comparison.faults(&breaks::parse(list).unwrap()).unwrap();
    faults
        .iter()
        .map(|fault| fault.lines().next().unwrap().to_owned())
        .collect()
}

#[test]
fn what_the_manual_does_not_show_may_change() {
    let changes = [
        ("pub fn unpromised", "fn unpromised"),
        ("Guard, Record,", "Guard,"),
        ("Late { by: u8 },", "Early,"),
        ("pub fn leave(self)", "fn leave(self)"),
    ];
    assert_eq!(faults(&changes, ""), [""; 0]);
}

#[test]
fn each_kind_of_example_must_still_compile() {
    let changes = [
        ("_: u8", "_: &str"),
        ("fn in_joined_blocks", "fn a"),
        ("fn in_crate_example", "fn b"),
        ("fn in_test_of_program", "fn c"),
        ("fn in_named_program", "fn d"),
    ];
    let broken = [
        "docs/guide/keys.md:5",
        "docs/guide/service.md:1",
        "crates/concord-kv/src/lib.rs:1",
        "crates/concord-kv/examples/linked.rs:1",
        "crates/concord-kv/examples/named.rs:1",
    ];
    let expected = broken.map(|at| format!("{at}: this example no longer compiles:"));
    assert_eq!(faults(&changes, ""), expected);
}

#[test]
fn a_name_in_the_prose_must_stay_with_its_owner() {
    let changes = [
        ("pub fn leave(&self)", "pub(crate) fn leave(&self)"),
        ("pub fn fence", "pub fn a"),
        ("pub fn in_plain_word", "pub fn fence"),
        ("Guard, Record,", "Record,"),
        ("    Missing,", "    Absent,"),
    ];
    let gone = [
        "Concord::leave",
        "Kind::Missing",
        "Lock::fence",
        "concord_kv::Guard",
        "in_plain_word",
    ];
    let expected = gone.map(|name| format!("docs/guide/keys.md:1: `{name}` no longer exists"));
    assert_eq!(faults(&changes, ""), expected);
}

const ENTRY: &str = "# A reason.\ndocs/guide/keys.md\n- in_block(1)\n+ in_block(\"1\")\n";

#[test]
fn an_entry_excuses_its_own_break_and_no_other() {
    let changes = [("_: u8", "_: &str"), ("pub fn fence", "pub fn a")];
    let list = format!("{ENTRY}\n# Another one.\ndocs/guide/keys.md\n- `lock.fence()`\n");
    assert_eq!(faults(&changes, &list), [""; 0]);
    let changes = [("_: u8", "_: &str"), ("fn also_in_block", "fn a")];
    assert_eq!(
        faults(&changes, ENTRY),
        ["docs/guide/keys.md:5: this example no longer compiles:"]
    );
}

#[test]
fn an_entry_that_excuses_nothing_fails() {
    let fault = |list: &str| faults(&[("_: u8", "_: impl Sized")], list).concat();
    assert!(fault(ENTRY).ends_with("breaks.txt:2: the old text still works: remove this entry"));
    for list in [ENTRY.replace("keys.md", "gone.md"), ENTRY.replace("(1)", "(2)")] {
        assert!(fault(&list).ends_with("does not have this text there"), "{list}");
    }
}

#[test]
fn an_entry_needs_a_reason_and_an_old_text() {
    assert!(breaks::parse(include_str!("breaks.txt")).is_ok());
    for list in [
        "# A header.\n\na.md\n- old\n",
        "# A reason.\na.md\n+ new\n",
        &format!("{ENTRY}a.md\n- old\n"),
    ] {
        assert!(
            breaks::parse(list).unwrap_err().contains("an entry needs"),
            "{list}"
        );
    }
}
