//! Names of backups: generated, or parsed and checked.

use std::fmt;

use concord_core::calendar;
use concord_core::ids::Timestamp;

use super::BackupHeader;

/// The extension of backup names.
const EXTENSION: &str = ".backup";
const NAME_BYTES_MAX: usize = 128;

/// The name of a backup: a plain file name, never a path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupName(String);

/// The error for a text that is not a valid backup name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a backup's name ends with {EXTENSION}, begins with a letter or digit, and has letters, digits, '-', '_' \
     and '.' only, at most {NAME_BYTES_MAX}"
)]
pub struct InvalidBackupName;

impl BackupName {
    /// Parses an untrusted text. A valid name can never refer to a file outside the directory.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidBackupName`].
    pub fn parse(text: &str) -> Result<Self, InvalidBackupName> {
        let stem = text.strip_suffix(EXTENSION).ok_or(InvalidBackupName)?;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let begins_well = stem.starts_with(|c: char| c.is_ascii_alphanumeric());
        if begins_well && text.len() <= NAME_BYTES_MAX && stem.chars().all(is_plain) {
            Ok(Self(text.to_owned()))
        } else {
            Err(InvalidBackupName)
        }
    }

    /// Returns the name for a backup: its time, revision and node. Names sort by time.
    pub fn of(header: &BackupHeader) -> Self {
        let (time, revision, node) = (Self::time(header.created_at), header.revision, header.node_id);
        Self(format!("{time}-r{revision}-n{node}{EXTENSION}"))
    }

    /// Returns the name of a file of an archive. Only this name has a `/`, after the folder.
    pub(crate) fn in_folder(folder: &str, name: &impl fmt::Display) -> Self {
        Self(format!("{folder}/{name}"))
    }

    /// Returns the name of a file that lies beside the backups, and is none itself.
    pub(super) fn unchecked(name: &'static str) -> Self {
        Self(name.to_owned())
    }

    /// Returns how the names of backups from this time begin.
    pub fn time(created_at: Timestamp) -> String {
        let created = created_at.get();
        let (days, milliseconds) = (created / 86_400_000, created % 86_400_000);
        let (year, month, day) = calendar::date(days);
        let (hour, minute) = (milliseconds / 3_600_000, milliseconds / 60_000 % 60);
        let (second, milli) = (milliseconds / 1_000 % 60, milliseconds % 1_000);
        format!("{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}.{milli:03}Z")
    }

    /// Returns whether the name contains the time of the backup, as all generated names do.
    pub(super) fn is_dated(&self) -> bool {
        const DATED: &str = "00000000T000000.000Z-r";
        let begins = self.0.get(..DATED.len());
        begins.is_some_and(|begins| {
            let pairs = begins.chars().zip(DATED.chars());
            pairs.into_iter().all(|(found, wanted)| match wanted {
                '0' => found.is_ascii_digit(),
                _ => found == wanted,
            })
        })
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_begins_with_its_time() {
        for (millis, time) in [
            (0, "19700101T000000.000Z"),
            (59 * 86_400_000 - 1, "19700228T235959.999Z"),
            (59 * 86_400_000, "19700301T000000.000Z"),
            (11_016 * 86_400_000, "20000229T000000.000Z"),
            (1_795_326_549_123, "20261122T054909.123Z"),
        ] {
            assert_eq!(BackupName::time(Timestamp::new(millis)), time);
        }
    }

    /// A valid name never refers to a path outside the directory.
    #[test]
    fn a_name_is_never_a_path() {
        for (name, is_dated) in [
            ("20261122T061007.123Z-r7-n1.backup", true),
            ("20261122T061007.123Z-copy.backup", false),
            ("2026.backup", false),
        ] {
            assert_eq!(BackupName::parse(name).unwrap().is_dated(), is_dated, "{name}");
        }
        for good in ["a.backup", "20261122T061007.123Z-r7-n1.backup", "A-b_c.d.backup"] {
            assert_eq!(BackupName::parse(good).unwrap().as_str(), good);
        }
        let long = format!("{}.backup", "a".repeat(200));
        for bad in [
            "",
            ".backup",
            "a",
            "a.snap",
            "../a.backup",
            "/a.backup",
            "a/b.backup",
            "..backup",
            ".a.backup",
            "a\\b.backup",
            "a\0.backup",
            "a b.backup",
            "ä.backup",
            "a.backup.tmp",
            "-a.backup",
            &long,
        ] {
            assert_eq!(BackupName::parse(bad), Err(InvalidBackupName), "{bad:?}");
        }
    }
}
