//! Tests of the rule that compares two listings.

use serde_json::json;

use crate::crates::is_hidden;
use crate::listing::Listing;

const RELEASED: &str =
    "a::Role\n  at b::Role | c::Role\n  is Copy | Send\n  open {Voter}\n  pub fn get(u8)\n";

fn breaks_after(old: &str, new: &str) -> String {
    let current = Listing::parse(&RELEASED.replace(old, new));
    current.breaks(&Listing::parse(RELEASED)).join("\n")
}

#[test]
fn additions_break_nothing() {
    for (old, new) in [
        ("Copy", "Copy | Hash"),
        ("pub fn", "pub const fn"),
        ("(u8)", "(u8)\n  pub fn new()"),
    ] {
        assert_eq!(breaks_after(old, new), "");
    }
}

#[test]
fn each_break_is_named() {
    for (old, new, message) in [
        ("a::Role", "a::Part", "a::Role was removed"),
        (" | c::Role", "", "- at c::Role"),
        (" | Send", "", "- is Send"),
        ("Voter", "Standby, Voter", "+ open {Standby, Voter}"),
        ("u8", "u16", "- pub fn get(u8)"),
        (
            "(u8)",
            "(u8)\na::Zone\n  open {name}",
            "a::Zone is a new open type",
        ),
    ] {
        assert!(breaks_after(old, new).contains(message), "{message}");
    }
}

#[test]
fn a_new_item_or_method_is_unlisted() {
    let released = Listing::parse(RELEASED);
    assert!(released.unlisted(&released).is_empty());
    for (added, item) in [
        ("  pub fn new()\n", "a::Role"),
        ("a::Zone\n  is Copy\n", "a::Zone"),
    ] {
        assert_eq!(
            Listing::parse(&format!("{RELEASED}{added}")).unlisted(&released),
            [item]
        );
    }
}

#[test]
fn a_listing_is_written_as_it_was_read() {
    assert!(Listing::parse(RELEASED).to_string().ends_with(RELEASED));
}

#[test]
fn a_release_keeps_the_hidden_items_of_earlier_ones() {
    let mut promised = Listing::parse("a::Role\n  pub fn new()\n");
    promised.keep(Listing::parse(RELEASED));
    assert_eq!(promised, Listing::parse(&format!("{RELEASED}  pub fn new()\n")));
}

#[test]
fn the_attribute_and_the_name_of_a_module_hide_an_item() {
    assert!(is_hidden(&json!({ "attrs": [{ "other": "#[doc(hidden)]" }] })));
    assert!(is_hidden(
        &json!({ "name": "interface", "inner": { "module": {} } })
    ));
    assert!(!is_hidden(
        &json!({ "name": "interface", "inner": { "function": {} } })
    ));
    assert!(!is_hidden(&json!({ "attrs": ["non_exhaustive"] })));
}
