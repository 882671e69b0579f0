//! Makes a record of one file, or of each file in a folder. The content is neither converted nor interpreted.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use concord_core::plural::counted;

use super::limits::check_files;
use super::settings::{Parsed, SEPARATOR};
use super::split::Found;
use super::{Place, cost, invalid, record_of};
use crate::error::CliError;
use crate::input::is_standard;

/// What a record takes in memory besides its text.
const RECORD_BYTES: usize = 500;

/// Returns the records in the order of their keys. A key is the path within the folder, or the name of a single file.
pub(super) fn records(path: &Path) -> Result<Parsed, CliError> {
    if is_standard(path) {
        let message = "standard input has no name for its key: use `concord put KEY --file -`";
        return Err(CliError::Usage(message.to_owned()));
    }
    let mut files = Files::default();
    // The user has named this path, so it may be a link.
    let kind = fs::metadata(path).map_err(|error| unreadable(path, error))?;
    if kind.is_dir() {
        files.add_folder(path, "")?;
    } else {
        files.add(path, kind.file_type(), name_of(path)?.to_owned())?;
    }
    files.records.sort();
    let found = |(number, (_, text))| Found {
        place: Place::file(number),
        ..Found::converted(number, text)
    };
    let records: Vec<Found> = (1..).zip(files.records).map(found).collect();
    let mut parsed = Parsed::from(records);
    if let Some(first) = files.first_hidden {
        parsed.notes.push(format!(
            "left out {} with a dot at the start, such as `{first}`",
            counted(files.hidden, "name")
        ));
    }
    Ok(parsed)
}

/// The files so far.
#[derive(Default)]
struct Files {
    /// Each key with its record.
    records: Vec<(String, String)>,
    size_bytes: usize,
    /// The number of names that begin with a dot, and the lowest of their paths.
    hidden: usize,
    first_hidden: Option<String>,
}

impl Files {
    /// The system limits the length of a path, and with it the depth.
    fn add_folder(&mut self, folder: &Path, prefix: &str) -> Result<(), CliError> {
        for entry in fs::read_dir(folder).map_err(|error| unreadable(folder, error))? {
            let entry = entry.map_err(|error| unreadable(folder, error))?;
            let path = entry.path();
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                self.leave_out(format!("{prefix}{}", entry.file_name().display()));
                continue;
            }
            let key = format!("{prefix}{}", name_of(&path)?);
            let kind = entry.file_type().map_err(|error| unreadable(&path, error))?;
            if kind.is_dir() {
                self.add_folder(&path, &format!("{key}{SEPARATOR}"))?;
            } else {
                self.add(&path, kind, key)?;
            }
        }
        Ok(())
    }

    fn leave_out(&mut self, key: String) {
        self.hidden += 1;
        if self.first_hidden.as_ref().is_none_or(|first| key < *first) {
            self.first_hidden = Some(key);
        }
    }

    fn add(&mut self, path: &Path, kind: fs::FileType, key: String) -> Result<(), CliError> {
        let name = path.display();
        // A link in a repository could make CI store any file of its machine.
        if kind.is_symlink() {
            return Err(invalid(format!(
                "{name} is a link: replace it by a copy of its file"
            )));
        }
        if !kind.is_file() {
            return Err(invalid(format!(
                "{name} is not a regular file: save its content in one"
            )));
        }
        let file = File::open(path).map_err(|error| unreadable(path, error))?;
        let size = file.metadata().map_err(|error| unreadable(path, error))?.len();
        let size_bytes = usize::try_from(size).unwrap_or(usize::MAX);
        check_files(path, self.size_bytes.saturating_add(size_bytes))?;
        let mut content = Vec::with_capacity(size_bytes);
        let read = file.take(size + 1).read_to_end(&mut content);
        if read.map_err(|error| unreadable(path, error))? != size_bytes {
            return Err(invalid(format!(
                "{name} has changed while it was read: try again"
            )));
        }
        self.size_bytes += RECORD_BYTES + 2 * key.len() + cost::bytes_as_json(&content);
        check_files(path, self.size_bytes)?;
        let mut record = record_of(key.as_bytes(), &content, None);
        record.shrink_to_fit();
        self.records.push((key, record));
        Ok(())
    }
}

fn name_of(path: &Path) -> Result<&str, CliError> {
    let name = path.file_name().and_then(|name| name.to_str());
    name.ok_or_else(|| invalid(format!("the name of {} is not UTF-8: rename it", path.display())))
}

fn unreadable(path: &Path, error: std::io::Error) -> CliError {
    CliError::io(path.display().to_string(), error)
}
