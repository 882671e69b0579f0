//! From where the recorded groups and the recorded memory have come.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Folder, Group, ProgramSettings, Role};

/// Who has stated a part of the settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::lifecycle::directory) enum Source {
    /// A start, with its own settings.
    Start,
    /// `concord.toml`, or no user at all. Each edit of that file applies.
    #[default]
    File,
}

/// What the record says about a group, besides its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(in crate::lifecycle::directory) struct Origin {
    pub(in crate::lifecycle::directory) source: Source,
    /// The values that starts have repeated of the file. An edit of the file does not make these starts fail.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::lifecycle::directory) repeated: BTreeMap<String, String>,
    /// The copy that has been given this location, while the rest of the record is that of its original.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::lifecycle::directory) data_dir: Option<Folder>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(in crate::lifecycle::directory) struct Sources {
    pub(in crate::lifecycle::directory) audit: Origin,
    pub(in crate::lifecycle::directory) backup: Origin,
    pub(in crate::lifecycle::directory) memory: Source,
}

/// The parts that a program of release 0.12 has taken from `concord.toml`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct EarlierSources {
    audit: bool,
    schedule: bool,
    archive: bool,
    /// The location or the key of the backups.
    location: bool,
    memory: bool,
}

impl ProgramSettings {
    /// Returns the sources of these settings. `file` has those of the present `concord.toml`.
    ///
    /// In the record of an earlier release, a group is that of the file only if all of it has come from there.
    pub(in crate::lifecycle::directory) fn sources(&self, file: Option<&Self>) -> Sources {
        if let Some(sources) = &self.sources {
            return sources.clone();
        }
        if self.role() == Role::Server {
            return Sources::default();
        }
        let earlier = self.from_file.unwrap_or_default();
        let audit = self.audit.as_ref();
        let has_audit_of_file =
            earlier.audit || is_none_or_same(audit, file.and_then(|it| it.audit.as_ref()));
        let has_backups_of_file = self.has_only_backups_of(earlier, file)
            || is_none_or_same(self.backups(), file.and_then(Self::backups));
        let source = |is_of_file| if is_of_file { Source::File } else { Source::Start };
        let origin = |is_of_file| Origin {
            source: source(is_of_file),
            ..Origin::default()
        };
        Sources {
            audit: origin(has_audit_of_file),
            backup: origin(has_backups_of_file),
            memory: source(earlier.memory || !self.declares()),
        }
    }

    fn has_only_backups_of(&self, earlier: EarlierSources, file: Option<&Self>) -> bool {
        let backup = &self.backup;
        // One flag stands for the location and the key, so a key that the file lacks may be that of a start.
        if backup.has_key() && file.is_some_and(|file| !file.backup.has_key()) {
            return false;
        }
        (earlier.schedule || earlier.archive || earlier.location)
            && earlier.schedule == backup.interval_ms.is_some()
            && earlier.archive == backup.continuous
            && earlier.location == (backup.has_location() || backup.has_key())
    }

    /// Records the sources.
    pub(in crate::lifecycle::directory) fn set_sources(&mut self, sources: Sources) {
        self.sources = Some(sources);
        self.from_file = None;
    }
}

fn is_none_or_same<G: Group>(recorded: Option<&G>, of_file: Option<&G>) -> bool {
    recorded.is_none_or(|recorded| of_file.is_some_and(|of_file| recorded.is_same(of_file)))
}
