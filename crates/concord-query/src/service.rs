//! The states and drain marks of a service's instances, which the handle writes, and which a node counts for its metrics.
//!
//! Not here: the rules by which an instance changes its state. `docs/reference/key-layout.md` describes the format.

use std::collections::BTreeMap;
use std::fmt;

use concord_core::document::packed::{Head, head, skip};
use concord_core::ids::{LeaseId, Revision};

/// The start of the keys of listed instances, after the namespace of a tenant if they have one.
pub const LIST_ROOT: &str = "service:";
/// The same for states and marks. No tenant's id begins with `@`.
pub const STATE_ROOT: &str = "@service:";

const STATE: &str = "state#";
const MARK: &str = "drain#";

/// Returns the start of the keys of all services of a tenant, or of those without one.
pub fn root(tenant: Option<&str>, root: &str) -> String {
    tenant.map_or_else(|| root.to_owned(), |tenant| format!("{tenant}:{root}"))
}

/// The keys of one service.
#[derive(Clone, Debug)]
pub struct ServiceKeys {
    /// The start of the keys of listed instances.
    pub listed: String,
    /// The start of the keys of states and marks.
    pub states: String,
}

/// A key below [`ServiceKeys::states`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKey<'a> {
    /// The state of one process that has this instance name.
    State(&'a str),
    /// The mark of this instance.
    Mark(&'a str),
}

impl ServiceKeys {
    /// Returns the keys of a service whose name is `NAME` or `TENANT#NAME`. Does not check the name.
    pub fn new(name: &str) -> Self {
        let (tenant, bare) = match name.split_once('#') {
            Some((tenant, bare)) => (Some(tenant), bare),
            None => (None, name),
        };
        Self {
            listed: format!("{}{bare}#", root(tenant, LIST_ROOT)),
            states: format!("{}{bare}#", root(tenant, STATE_ROOT)),
        }
    }

    /// Returns the start of the state keys of all processes with an instance name.
    pub fn states_of(&self, instance: &str) -> String {
        format!("{}{STATE}{instance}#", self.states)
    }

    /// Returns the state key of one process.
    pub fn state(&self, instance: &str, lease: LeaseId) -> String {
        format!("{}{:016x}", self.states_of(instance), lease.get())
    }

    /// Returns the key of a mark. For an empty name, returns the start of all marks.
    pub fn mark(&self, instance: &str) -> String {
        format!("{}{MARK}{instance}", self.states)
    }
}

impl<'a> StateKey<'a> {
    /// Parses what follows the service's name and its `#`. `None`: some other client has written that key.
    pub fn parse(rest: &'a str) -> Option<Self> {
        if let Some(instance) = rest.strip_prefix(MARK) {
            return Some(Self::Mark(instance));
        }
        let (instance, _) = rest.strip_prefix(STATE)?.split_once('#')?;
        Some(Self::State(instance))
    }
}

/// The state of an instance of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InstanceState {
    /// It is listed, and has no drain mark.
    Serving,
    /// It is not listed, because its check fails or has not passed yet.
    Failing,
    /// It has a drain mark, but is still listed.
    Draining,
    /// It has left the list because of a drain mark.
    Drained,
    /// It has a drain mark, but no process.
    Absent,
}

impl InstanceState {
    /// Returns the name that all interfaces use, such as `serving`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Serving => "serving",
            Self::Failing => "failing",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Absent => "absent",
        }
    }
}

impl fmt::Display for InstanceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What a process says about itself in its state key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It has listed itself, in the write that has stored this.
    Serving,
    /// It is not listed, because it fails.
    Failing,
    /// It is not listed, because it has found a mark.
    Drained,
}

impl Phase {
    /// Returns the state of an instance whose only process says this.
    pub const fn state(self) -> InstanceState {
        match self {
            Self::Serving => InstanceState::Serving,
            Self::Failing => InstanceState::Failing,
            Self::Drained => InstanceState::Drained,
        }
    }

    /// Returns the phase with this name.
    pub fn named(name: &[u8]) -> Option<Self> {
        let all = [Self::Serving, Self::Failing, Self::Drained];
        all.into_iter()
            .find(|phase| phase.state().name().as_bytes() == name)
    }

    /// Returns the field `state` of a state key's document, without decoding the others.
    pub fn of_document(document: &[u8]) -> Option<Self> {
        let (Head::Map(fields), mut rest) = head(document)? else {
            return None;
        };
        for _ in 0..fields {
            let (name, item) = head(rest)?;
            if let (Head::String(b"state"), (Head::String(state), _)) = (name, head(item)?) {
                return Self::named(state);
            }
            rest = skip(item, 1)?.0;
        }
        None
    }
}

/// What the keys of one instance name say together.
#[derive(Clone, Copy, Debug, Default)]
pub struct Signs {
    /// Whether the instance is listed.
    pub is_listed: bool,
    /// Whether it has a mark.
    pub is_marked: bool,
    /// The youngest process that is not listed, by the revision that has created its state key.
    unlisted: Option<(Revision, Phase)>,
}

impl Signs {
    /// Adds the state key of a process. Returns whether that process stands for the instance if none is listed.
    ///
    /// A process that says `serving` counts only through the list: without its key there, it was removed or replaced.
    pub fn add_process(&mut self, created: Revision, phase: Phase) -> bool {
        if phase == Phase::Serving || self.unlisted.is_some_and(|(other, _)| other > created) {
            return false;
        }
        self.unlisted = Some((created, phase));
        true
    }

    /// Returns the state of the instance, or `None` if there is neither an instance nor a mark.
    pub const fn state(self) -> Option<InstanceState> {
        if self.is_listed && self.is_marked {
            return Some(InstanceState::Draining);
        }
        if self.is_listed {
            return Some(InstanceState::Serving);
        }
        match self.unlisted {
            Some(_) if self.is_marked => Some(InstanceState::Drained),
            Some((_, phase)) => Some(phase.state()),
            None if self.is_marked => Some(InstanceState::Absent),
            None => None,
        }
    }
}

/// The instances of a service, by their states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Those that a lookup finds.
    pub listed: usize,
    /// Those that are listed, and have no mark.
    pub serving: usize,
    /// Those that fail, and have no mark.
    pub failing: usize,
    /// Those that are drained, or still draining.
    pub drained: usize,
    /// The marks without an instance.
    pub absent: usize,
}

impl Counts {
    /// Returns the number of instances in any state.
    pub const fn instances(self) -> usize {
        self.serving + self.failing + self.drained
    }
}

/// Counts the instances of one service. It keeps only the names of those that have a mark or an unlisted process.
#[derive(Debug, Default)]
pub struct Census {
    others: BTreeMap<String, Signs>,
    listed: usize,
}

impl Census {
    /// Adds a state or a mark. `phase` reads the value of a state.
    pub fn add(&mut self, key: StateKey<'_>, created: Revision, phase: impl FnOnce() -> Option<Phase>) {
        match key {
            StateKey::Mark(instance) => self.others.entry(instance.to_owned()).or_default().is_marked = true,
            StateKey::State(instance) => {
                if let Some(phase @ (Phase::Failing | Phase::Drained)) = phase() {
                    let signs = self.others.entry(instance.to_owned()).or_default();
                    signs.add_process(created, phase);
                }
            }
        }
    }

    /// Adds a listed instance, after all states and marks.
    pub fn add_listed(&mut self, instance: &str) {
        self.listed += 1;
        if let Some(signs) = self.others.get_mut(instance) {
            signs.is_listed = true;
        }
    }

    /// Returns the result.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts {
            listed: self.listed,
            serving: self.listed,
            ..Counts::default()
        };
        for state in self.others.values().filter_map(|signs| signs.state()) {
            match state {
                InstanceState::Serving => {}
                InstanceState::Failing => counts.failing += 1,
                InstanceState::Draining => {
                    counts.serving -= 1;
                    counts.drained += 1;
                }
                InstanceState::Drained => counts.drained += 1,
                InstanceState::Absent => counts.absent += 1,
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_tenant_are_in_its_namespace() {
        let keys = ServiceKeys::new("acme#web");
        assert_eq!(keys.listed, "acme:service:web#");
        assert_eq!(keys.mark("a"), "acme:@service:web#drain#a");
        let state = keys.state("a", LeaseId::new(42));
        assert_eq!(state, "acme:@service:web#state#a#000000000000002a");
        let rest = state.strip_prefix(&keys.states).unwrap();
        assert_eq!(StateKey::parse(rest), Some(StateKey::State("a")));
    }

    #[test]
    fn each_instance_name_counts_once_however_many_processes_have_it() {
        let mut census = Census::default();
        for (instance, created, phase) in [
            ("restarts", 1, Phase::Serving),
            ("restarts", 2, Phase::Failing),
            ("removed", 3, Phase::Serving),
            ("sick", 5, Phase::Failing),
            ("sick", 4, Phase::Drained),
            ("sick and marked", 6, Phase::Failing),
        ] {
            census.add(StateKey::State(instance), Revision::new(created), || Some(phase));
        }
        for instance in ["sick and marked", "leaves", "gone"] {
            census.add(StateKey::Mark(instance), Revision::new(9), || None);
        }
        for instance in ["restarts", "leaves", "without a state"] {
            census.add_listed(instance);
        }
        let expected = Counts {
            listed: 3,
            serving: 2,
            failing: 1,
            drained: 2,
            absent: 1,
        };
        assert_eq!(census.counts(), expected);
    }
}
