//! Values move to new memory when most others of their size were freed.

use concord_core::view::OldViewCounter;
use concord_core::*;

use crate::store::support::{Log, restored, snapshot};

fn address(view: &ReadView, key: &str) -> usize {
    view.get(key.as_bytes()).unwrap().stored().bytes().as_ptr().addr()
}

/// I4: a replica that has just loaded a snapshot copies nothing, and still has the same state.
#[test]
fn only_values_of_a_freed_size_are_copied_and_no_content_changes() {
    let mut log = Log::new();
    log.put("other", &"o".repeat(30_000));
    for number in 0..1_000 {
        log.put(&format!("k{number}"), &format!("{number:10000}"));
    }
    let before = log.view();
    for number in (0..1_000).filter(|number| number % 10 > 0) {
        log.delete(&format!("k{number}"));
    }
    assert_eq!(
        address(&log.view(), "k0"),
        address(&before, "k0"),
        "the history has the others"
    );
    let (mut old_view, history_bytes) = (OldViewCounter::of(&log.view()), log.view().size().history_bytes);
    let revision = log.view().revision();
    log.run(Command::Compact { revision });
    let copy = restored(&log.view());
    for _ in 0..20 {
        log.tick(log.clock);
    }
    let after = log.view();
    for key in (0..100).map(|number| format!("k{}", number * 10)) {
        assert_ne!(address(&after, &key), address(&before, &key), "{key}");
    }
    assert_eq!(address(&after, "other"), address(&before, "other"));
    assert!(old_view.count(&after, 0) > history_bytes + 1_000_000);
    invariants::check(&log.store).unwrap();

    log.store = copy;
    log.index -= 20;
    for _ in 0..20 {
        log.tick(log.clock);
    }
    assert_eq!(snapshot(&log.view()), snapshot(&after));
}
