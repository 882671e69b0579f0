//! Reads with a filter: it is asked only about the keys of ranges that it partly hides.

use std::sync::atomic::{AtomicUsize, Ordering};

use concord_core::view::KeyFilter;
use concord_core::*;

use crate::store::support::{Log, put_command};

/// Shows all keys below `a:` and `c:`, and those below `e:` that end with `0`. Counts the keys that it is asked about.
#[derive(Debug)]
struct Counting {
    ranges: [KeyRange; 3],
    asked: AtomicUsize,
}

impl KeyFilter for Counting {
    fn shows(&self, key: &[u8]) -> bool {
        self.asked.fetch_add(1, Ordering::Relaxed);
        key.starts_with(b"a:") || key.starts_with(b"c:") || key.starts_with(b"e:") && key.ends_with(b"0")
    }

    fn shows_all(&self, range: &KeyRange) -> bool {
        let mut whole = self.ranges.iter().take(2);
        whole.any(|shown| shown.intersection(range) == *range)
    }

    fn ranges(&self) -> &[KeyRange] {
        &self.ranges
    }
}

#[test]
fn a_part_that_is_shown_completely_needs_no_filter() {
    let mut log = Log::new();
    for prefix in ["a", "b", "c", "d", "e"] {
        let put = |number| put_command(&format!("{prefix}:{number:03}"), "v");
        log.batch(&Vec::from_iter((0..100).map(put)));
    }
    let view = log.view();
    let filter = Counting {
        ranges: ["a:", "c:", "e:"].map(KeyRange::prefix),
        asked: AtomicUsize::new(0),
    };
    let take_asked = || filter.asked.swap(0, Ordering::Relaxed);
    for (range, shown, asked) in [
        (KeyRange::between("a", "e"), 200_u64, 0),
        (KeyRange::between("a:050", "c:010"), 60, 0),
        (KeyRange::prefix("b:"), 0, 0),
        (KeyRange::all(), 210, 100),
    ] {
        for output in [ScanOutput::Count, ScanOutput::Keys, ScanOutput::Records] {
            for direction in [Direction::Ascending, Direction::Descending] {
                let mut request = ScanRequest::new(range.clone());
                request.output = output;
                request.direction = direction;
                let page = view.scan_shown(&request, Some(&filter)).unwrap();
                assert_eq!((page.count, take_asked()), (shown, asked), "{request:?}");
            }
        }
        let count = view.records_shown(&range, Some(&filter)).count() as u64;
        assert_eq!((count, take_asked()), (shown, asked), "{range:?}");
    }
}
