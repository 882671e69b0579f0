//! A restored backup is visible completely or not at all (I23): see `workload/restores.rs`.

use concord_checks::model::number;
use concord_core::{Direction, KeyRange, ReadView};

use crate::workload::number_in;

/// The prefix of the keys that all have the same value.
pub(crate) const WHOLE: &str = "whole:";
/// The number of these keys that writes and backups have in common.
pub(crate) const PARTS: usize = 5;
/// A further key that only writes create, and one that only backups have. Each deletes the other.
pub(crate) const LIVE: &str = "live";
pub(crate) const RESTORED: &str = "restored";

/// Returns whether a view shows a restored backup, or an error if it shows a part of one. Only for runs with restores.
pub(crate) fn look(view: &ReadView) -> Result<bool, String> {
    let register = number_in(view, 0);
    let keys = KeyRange::prefix(WHOLE);
    let (mut count, mut live, mut restored) = (0, 0, 0);
    for record in view.records(&keys, Direction::Ascending) {
        let record = record.to_record().expect("no value is damaged here");
        let name = record
            .key
            .as_bytes()
            .strip_prefix(WHOLE.as_bytes())
            .unwrap_or_default();
        if number(&record.value) != register {
            return Err(format!(
                "I23: at revision {} the store is {register:?}, but has {record:?}",
                view.revision()
            ));
        }
        count += 1;
        live += usize::from(name == LIVE.as_bytes());
        restored += usize::from(name == RESTORED.as_bytes());
    }
    let expected = if register.is_some() { PARTS + 1 } else { 0 };
    if count != expected || live + restored != usize::from(register.is_some()) {
        return Err(format!(
            "I23: at revision {} the store is {register:?} with {count} keys, {live} of a write and {restored} of a backup",
            view.revision()
        ));
    }
    Ok(restored == 1)
}

#[test]
fn a_part_of_a_backup_is_found() {
    use concord_core::{Command, Key, Machine as _};

    use crate::workload::restores::{store_after, write};

    let changes_one = Command::Increment {
        key: Key::new(format!("{WHOLE}1")).expect("a short key"),
        delta: 1,
        ttl: None,
    };
    assert_eq!(look(&store_after(&[write(1)]).view()), Ok(false));
    let violation = look(&store_after(&[write(1), changes_one]).view()).unwrap_err();
    assert!(violation.starts_with("I23"), "{violation}");
}
