//! Decides which backups and which audit log a directory has. It is a pure function of the file, the record and the start (I34).
//!
//! Backups are one group of settings, and the audit log is another. A group comes whole from the last start that stated it, or
//! else from `concord.toml`. No case takes a value from a second source, so no group has a combination that no user wrote.
//!
//! | the start | result |
//! | --- | --- |
//! | is complete | its group, or else that of the file |
//! | has no value of the group, or only repeats values | the present group |
//! | changes a value, and omits none | its group, or else that of the file |
//! | changes a value, and omits others | a refusal; a takeover gets the present group |
//!
//! Not here: reading the three, and finding the folders and keys of a group (`survey/settings`).

mod refusal;
#[cfg(test)]
mod tests;

use self::refusal::Omission;
pub(super) use self::refusal::{Form, Refused};
use super::recorded::{AuditSettings, BackupSettings, Group, Groups, Location, Origin, Setting, Source};

/// Stands for the value of a setting that a start names with its default.
const DEFAULT: &str = "default";

/// What `concord.toml` says.
#[derive(Clone, Debug, Default)]
pub(super) struct File {
    pub(super) groups: Groups,
    /// Whether it cannot be loaded. The groups that the record has from it then apply.
    pub(super) is_unusable: bool,
    /// Whether it has a setting for the key of the backups, also if it cannot be loaded.
    pub(super) names_key: bool,
}

/// What `program.json` says.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) groups: Groups,
    pub(super) audit: Origin,
    pub(super) backups: Origin,
    /// In a copy: the locations of its original.
    pub(super) of_original: Vec<Location>,
    /// Whether the directory is surely a copy. Otherwise it may have moved, and its groups stay recorded.
    pub(super) has_original: bool,
}

/// What a process says.
#[derive(Clone, Debug, Default)]
pub(super) struct Start {
    pub(super) groups: Groups,
    /// The settings that it names, also with their default values.
    pub(super) named: Vec<&'static str>,
    /// Whether it has a settings file, peers or `declared()`.
    pub(super) is_complete: bool,
    pub(super) is_takeover: bool,
}

/// The settings of the directory from this start on.
#[derive(Clone, Debug, Default)]
pub(super) struct Decision {
    pub(super) audit: Outcome<AuditSettings>,
    pub(super) backups: Outcome<BackupSettings>,
    /// Whether the backups have no key although a setting names one. The node then makes none.
    pub(super) would_be_plain: bool,
}

/// One group from this start on.
#[derive(Clone, Debug)]
pub(super) struct Outcome<G> {
    pub(super) group: Option<G>,
    pub(super) origin: Origin,
    /// Whether this start has stated it. Otherwise it continues it.
    pub(super) is_stated: bool,
    /// The settings of the start that the continued group has too.
    pub(super) repeated: Vec<&'static str>,
    /// The settings of the start that do not apply.
    pub(super) ignored: Vec<&'static str>,
    /// The location of the group, if that belongs to the original of this directory. The node then runs without the group.
    pub(super) of_original: Option<Location>,
}

impl<G> Default for Outcome<G> {
    fn default() -> Self {
        Self {
            group: None,
            origin: Origin::default(),
            is_stated: false,
            repeated: Vec::new(),
            ignored: Vec::new(),
            of_original: None,
        }
    }
}

/// Returns the settings of a start, or the lines that it lacks.
pub(super) fn decide(file: &File, record: &Record, start: &Start) -> Result<Decision, Refused> {
    let audit = Case::of(file, record, start, &record.audit, |groups| &groups.audit).decide();
    let backups = Case::of(file, record, start, &record.backups, |groups| &groups.backups).decide();
    let (audit, backups) = match (audit, backups) {
        (Ok(audit), Ok(backups)) => (audit, backups),
        (audit, backups) => return Err(Refused(backups.err().into_iter().chain(audit.err()).collect())),
    };
    let has_key = |backups: &Option<BackupSettings>| backups.as_ref().is_some_and(BackupSettings::has_key);
    let would_be_plain = !has_key(&backups.group) && (file.names_key || has_key(&start.groups.backups));
    Ok(Decision {
        audit,
        backups,
        would_be_plain,
    })
}

/// What the three say about one group.
struct Case<'a, G> {
    of_file: Option<&'a G>,
    /// That of the last start which stated it.
    of_record: Option<&'a G>,
    own: Option<&'a G>,
    origin: &'a Origin,
    record: &'a Record,
    start: &'a Start,
}

impl<'a, G: Group> Case<'a, G> {
    fn of(
        file: &'a File,
        record: &'a Record,
        start: &'a Start,
        origin: &'a Origin,
        group: fn(&Groups) -> &Option<G>,
    ) -> Self {
        let recorded = group(&record.groups).as_ref();
        let mut case = Self {
            of_file: group(&file.groups).as_ref(),
            of_record: None,
            own: group(&start.groups).as_ref(),
            origin,
            record,
            start,
        };
        match origin.source {
            Source::File if file.is_unusable => case.of_file = recorded,
            Source::File => {}
            // A copy begins without such a group.
            Source::Start if record.has_original && case.location_of_original(recorded).is_some() => {}
            Source::Start => case.of_record = recorded,
        }
        case
    }

    fn decide(&self) -> Result<Outcome<G>, Omission> {
        if self.start.is_complete {
            return Ok(self.replaced());
        }
        let (present, source) = match (self.of_record, self.of_file) {
            (Some(stated), _) => (stated, Source::Start),
            // Only an edit ends the group of the file, so a start that has only defaults has nothing to change.
            (None, Some(of_file)) if self.own.is_some() => (of_file, Source::File),
            (None, _) => return Ok(self.replaced()),
        };
        let settings = present.settings();
        let changed = self.changed(&settings);
        if changed.is_empty() {
            return Ok(self.continued(Some(present), source, changed));
        }
        let missing = self.omitted(settings);
        // A copy needs no setting of its original, and must not get the location as a line to add.
        if missing.is_empty() || self.location_of_original(Some(present)).is_some() {
            return Ok(self.replaced());
        }
        // No user watches a takeover, or the restart of a service after an edit of the file.
        if self.start.is_takeover || (source == Source::File && self.has_repeated_before(&changed)) {
            return Ok(self.continued(Some(present), source, changed));
        }
        Err(Omission {
            group: G::NAME,
            source,
            changed,
            missing,
        })
    }

    /// Returns the group of the start, or else that of the file.
    fn replaced(&self) -> Outcome<G> {
        let Some(own) = self.own else {
            return self.continued(self.of_file, Source::File, Vec::new());
        };
        let mut outcome = Outcome {
            group: Some(own.clone()),
            is_stated: true,
            ..Outcome::default()
        };
        outcome.origin.source = Source::Start;
        outcome
    }

    fn continued(&self, group: Option<&G>, source: Source, ignored: Vec<&'static str>) -> Outcome<G> {
        let Some(present) = group else {
            return Outcome::default();
        };
        let mut outcome = Outcome {
            of_original: self.location_of_original(group),
            ..Outcome::default()
        };
        outcome.origin.source = source;
        let mut group = present.clone();
        if source == Source::File {
            outcome.origin.repeated.clone_from(&self.origin.repeated);
        }
        if let Some(own) = self.own {
            let repeated = self
                .values()
                .into_iter()
                .filter(|(name, _)| !ignored.contains(name));
            for (name, value) in repeated {
                outcome.repeated.push(name);
                if source == Source::File {
                    outcome.origin.repeated.insert(name.to_owned(), value);
                }
            }
            group.refresh(own, &outcome.repeated);
        }
        outcome.group = Some(group);
        outcome.ignored = ignored;
        outcome
    }

    fn own_settings(&self) -> Vec<Setting> {
        self.own.map(G::settings).unwrap_or_default()
    }

    /// Returns each setting of the group that the start names, with its value.
    fn values(&self) -> Vec<(&'static str, String)> {
        let own = self.own_settings();
        let is_default = |name: &&str| name.starts_with(G::PREFIX) && own.iter().all(|it| it.name != *name);
        let defaults = self.start.named.iter().copied().filter(is_default);
        let values = own.iter().map(|setting| (setting.name, setting.value.text()));
        values
            .chain(defaults.map(|name| (name, DEFAULT.to_owned())))
            .collect()
    }

    /// Returns the settings to which the start gives another value than `present` has.
    fn changed(&self, present: &[Setting]) -> Vec<&'static str> {
        let own = self.own_settings();
        let differs = |name: &&str| match own.iter().find(|setting| setting.name == *name) {
            Some(setting) => !setting.is_among(present),
            None => present.iter().any(|setting| setting.name == *name),
        };
        self.values()
            .into_iter()
            .map(|(name, _)| name)
            .filter(differs)
            .collect()
    }

    /// Returns the settings of `present` that the start could name, and does not.
    fn omitted(&self, mut present: Vec<Setting>) -> Vec<Setting> {
        // An audit log that is off has no further settings.
        if self.own.is_none()
            && self.start.named.contains(&"audit.enabled")
            && G::PREFIX == AuditSettings::PREFIX
        {
            return Vec::new();
        }
        let named = self.values();
        present.retain(|setting| named.iter().all(|(name, _)| *name != setting.name));
        present.retain(|setting| self.own.is_none_or(|own| !own.excludes(setting.name)));
        present
    }

    fn has_repeated_before(&self, changed: &[&str]) -> bool {
        let mut values = self
            .values()
            .into_iter()
            .filter(|(name, _)| changed.contains(name));
        values.all(|(name, value)| self.origin.repeated.get(name) == Some(&value))
    }

    /// Returns the location of a group if it belongs to the original. A start that names it itself may be on a replaced disk.
    fn location_of_original(&self, group: Option<&G>) -> Option<Location> {
        let location = group?.location()?;
        let is_named = location.is_among(self.own.and_then(G::location).as_slice());
        (location.is_among(&self.record.of_original) && !is_named).then_some(location)
    }
}
