//! Reads the keys of backups from a file or a setting: one key of 32 bytes in Base64 on each line.
//!
//! No error contains text of the file. Not here: the encryption itself (`concord_raft::backup`).

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use concord_input::text::TextFile;
use concord_input::value::{Origin, clean};
use concord_raft::backup::EncryptionKeys;
use zeroize::Zeroizing;

use crate::configuration::settings::{BackupConfig, ConfigError};

pub(crate) const SETTING: &str = "backup.encryption_key_file";
const TEXT_SETTING: &str = "backup.encryption_key";
const ADVICE: &str = "`concord backup new-key FILE` makes a key";

type Key = [u8; EncryptionKeys::KEY_BYTES];

impl BackupConfig {
    /// Reads the keys in [`BackupConfig::encryption_key_file`] or [`BackupConfig::encryption_key`], for programs that read
    /// backups without a node. Without these settings, there are none. Blocks.
    ///
    /// # Errors
    ///
    /// If both are set, or the file cannot be read, has no key, or has a line that is no key.
    pub fn encryption_keys(&self) -> Result<EncryptionKeys, ConfigError> {
        match (&self.encryption_key_file, &self.encryption_key) {
            (None, None) => Ok(EncryptionKeys::none()),
            (Some(path), None) => read(path),
            (None, Some(keys)) => parse(&Zeroizing::new(keys.expose().replace(',', "\n")))
                .map_err(|reason| ConfigError::invalid(TEXT_SETTING, format!("{reason}. {ADVICE}"))),
            (Some(_), Some(_)) => Err(ConfigError::invalid(
                TEXT_SETTING,
                format!("cannot be combined with `{SETTING}`"),
            )),
        }
    }
}

/// Reads a key file. Blocks.
pub(crate) fn read(path: &Path) -> Result<EncryptionKeys, ConfigError> {
    let invalid = |reason: String| ConfigError::invalid(SETTING, format!("cannot be used: {reason}"));
    if path
        .to_str()
        .is_some_and(|name| name.ends_with('=') && decode(name).is_ok())
        && !path.exists()
    {
        return Err(invalid(format!(
            "it is a key: name a file with the key, or set {TEXT_SETTING}"
        )));
    }
    let file =
        TextFile::read(path).map_err(|error| invalid(format!("cannot read {}: {error}", path.display())))?;
    parse(&file.text).map_err(|reason| invalid(format!("{} {reason}. {ADVICE}", path.display())))
}

/// Returns the keys of a text. The error continues the name of the file.
fn parse(text: &str) -> Result<EncryptionKeys, String> {
    let lines = || text.lines().flat_map(|line| line.split('\r'));
    // Large enough for all keys, so that no copy stays behind when it grows.
    let mut keys: Zeroizing<Vec<Key>> = Zeroizing::new(Vec::with_capacity(lines().count()));
    for (number, line) in (1_usize..).zip(lines()) {
        // The same rule as for a variable, so a comment may follow a key.
        let line = clean(line, Origin::Variable);
        if !line.is_empty() && !line.starts_with('#') {
            keys.push(*decode(line).map_err(|reason| format!("has no key in line {number}: {reason}"))?);
        }
    }
    match keys.is_empty() {
        true => Err("has no key".to_owned()),
        false => Ok(EncryptionKeys::new(&keys)),
    }
}

fn decode(line: &str) -> Result<Zeroizing<Key>, String> {
    // The error of the library names a character of the key.
    let bytes = STANDARD_NO_PAD.decode(line.trim_end_matches('='));
    let bytes = Zeroizing::new(bytes.map_err(|_| "it is not Base64, or is incomplete")?);
    let key = Key::try_from(bytes.as_slice()).map(Zeroizing::new);
    key.map_err(|_| {
        let (found, wanted) = (bytes.len(), EncryptionKeys::KEY_BYTES);
        format!("its Base64 has {found} bytes, and a key has {wanted}")
    })
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    const KEYS: [Key; 2] = [[0xfb; 32], [7; 32]];

    fn saved(bytes: &[u8]) -> Result<EncryptionKeys, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_key_file_is_read_as_people_save_it() {
        let [one, two] = KEYS.map(|key| STANDARD.encode(key));
        for text in [
            format!("{one}\n{two}"),
            format!("{one}\r\n{two}\r\n"),
            format!("{one}\r{two}\r"),
            format!("\n  {one} \t\n\n\n{two}\u{a0}\n \n"),
            format!("# since May\n\"{one}\"\n{two} # the old one\n"),
            format!("{}\n\u{feff}{two}\n", one.trim_end_matches('=')),
        ] {
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.as_bytes().to_vec(),
                marked.as_bytes().to_vec(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ] {
                let keys = saved(&bytes).unwrap();
                assert_eq!(keys.ids(), EncryptionKeys::new(&KEYS).ids(), "{text:?}");
            }
        }
    }

    #[test]
    fn a_bad_line_is_named_without_its_text() {
        let key = STANDARD.encode(KEYS[0]);
        for (line, named) in [
            (STANDARD.encode([0xfb; 16]), "its Base64 has 16 bytes"),
            ("fb".repeat(32), "its Base64 has 48 bytes"),
            (format!("{key}{key}"), "it is not Base64"),
            (format!("key: {key}"), "it is not Base64"),
            (key[..41].to_owned(), "it is not Base64"),
        ] {
            let error = saved(format!("{key}\r\n\r\n{line}\r\n").as_bytes()).unwrap_err();
            assert!(error.contains(&format!("line 3: {named}")), "{error}");
            assert!(
                !error.contains(&key[..8]) && !error.contains(&line[..8]),
                "{error}"
            );
        }
        for empty in ["", "\n", "# none yet\n"] {
            assert!(saved(empty.as_bytes()).unwrap_err().contains("has no key."));
        }
        assert!(saved(&KEYS[0]).unwrap_err().contains("neither UTF-8 nor UTF-16"));
        let unmarked: Vec<u8> = key.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(
            saved(&unmarked)
                .unwrap_err()
                .contains("without a byte order mark")
        );
    }

    #[test]
    fn the_keys_of_a_variable_are_those_of_the_file() {
        let [one, two] = KEYS.map(|key| STANDARD.encode(key));
        let given = |text: String, file: Option<&str>| BackupConfig {
            encryption_key: Some(concord_auth::HiddenText::new(text)),
            encryption_key_file: file.map(Into::into),
            ..BackupConfig::default()
        };
        for text in [
            format!("{one},{two}"),
            format!("{one}, {two}\n"),
            format!("{one}\r\n{two}"),
        ] {
            let config = given(text, None);
            assert_eq!(
                config.encryption_keys().unwrap().ids(),
                EncryptionKeys::new(&KEYS).ids()
            );
            assert!(!format!("{config:?}").contains(&one));
        }
        for (config, named) in [
            (
                given(format!("{one},{}", &two[..30]), None),
                "has no key in line 2",
            ),
            (given(one.clone(), Some("file")), "cannot be combined"),
        ] {
            let error = config.encryption_keys().unwrap_err().to_string();
            assert!(error.contains(named) && !error.contains(&one[..8]), "{error}");
        }
    }

    #[test]
    fn a_key_in_place_of_the_path_is_not_repeated() {
        let key = STANDARD.encode(KEYS[1]);
        let error = read(Path::new(&key)).unwrap_err().to_string();
        assert!(error.contains("it is a key") && !error.contains(&key), "{error}");
    }
}
