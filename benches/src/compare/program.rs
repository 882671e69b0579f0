//! The installed stores: where their programs are, and which version.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::options::StoreKind;

/// An installed store.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) kind: StoreKind,
    pub(crate) path: PathBuf,
    pub(crate) version: String,
}

impl Program {
    /// Finds the program of a store. `None` if it is not installed.
    ///
    /// # Errors
    ///
    /// When the user named a file that does not exist, or the program does not run.
    pub(crate) fn find(kind: StoreKind, named: Option<&PathBuf>) -> Result<Option<Self>, String> {
        let path = match named {
            Some(path) if path.is_file() => Some(std::path::absolute(path).map_err(|e| e.to_string())?),
            Some(path) => return Err(format!("{}: no such file: {}", kind.flag(), path.display())),
            None => installed(kind),
        };
        path.map(|path| {
            let version = version(&path)?;
            Ok(Self { kind, path, version })
        })
        .transpose()
    }

    /// Returns the name with the version.
    pub(crate) fn title(&self) -> String {
        format!("{} {}", self.kind.name(), self.version)
    }
}

fn installed(kind: StoreKind) -> Option<PathBuf> {
    let own = env::current_exe().ok();
    let beside = own.as_deref().and_then(Path::parent).map(Path::to_owned);
    let on_path = env::var_os("PATH").map(|path| env::split_paths(&path).collect::<Vec<_>>());
    // A build of Concord puts both programs into the same directory.
    beside
        .into_iter()
        .filter(|_| kind == StoreKind::Concord)
        .chain(on_path.into_iter().flatten())
        .map(|directory| directory.join(kind.program()))
        .find(|path| path.is_file())
}

fn version(path: &Path) -> Result<String, String> {
    let output = Command::new(path)
        .arg("--version")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot run {}: {error}", path.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    number(&text)
        .map(str::to_owned)
        .ok_or_else(|| format!("{} --version names no version: {}", path.display(), text.trim()))
}

/// Returns the first version number in a text.
fn number(text: &str) -> Option<&str> {
    text.split([' ', '=', '\n'])
        .find(|word| word.starts_with(|first: char| first.is_ascii_digit()) && word.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_found_in_what_each_store_prints() {
        assert_eq!(number("concord 0.2.0\n"), Some("0.2.0"));
        assert_eq!(number("etcd Version: 3.5.1\nGit SHA: e8732fb5f\n"), Some("3.5.1"));
        assert_eq!(
            number("Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0 bits=64\n"),
            Some("7.0.15")
        );
        assert_eq!(number("no number"), None);
    }

    #[test]
    fn named_program_must_exist() {
        let found = Program::find(StoreKind::Etcd, Some(&"no/such/etcd".into()));
        assert!(found.is_err_and(|error| error.contains("--etcd") && error.contains("no/such/etcd")));
    }
}
