//! Reads the table of cases.

use std::collections::BTreeSet;
use std::fmt;

/// The first column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    Read,
    FirstAnswer,
    RunsAgain,
    OutcomeUnknown,
    MayFail,
}

pub(crate) struct Case {
    pub(crate) mark: Mark,
    /// The memory that another part of the plan has for this operation.
    pub(crate) planned_bytes: usize,
    /// A method of HTTP, `call`, or the name of a method of etcd.
    pub(crate) method: String,
    pub(crate) target: String,
    pub(crate) body: String,
}

impl Case {
    pub(crate) fn all() -> Vec<Self> {
        let lines = include_str!("../testdata/every_operation.txt").lines();
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines.map(Self::parse).collect()
    }

    pub(crate) fn parse(line: &str) -> Self {
        let mut words = line.splitn(4, ' ').map(str::to_owned);
        let [mark, method, target, body] = [(); 4].map(|()| words.next().unwrap_or_default());
        let (mark, planned) = mark.split_once('+').unwrap_or((&mark, "0"));
        let planned_bytes = planned.parse::<usize>().unwrap() << 20;
        let mark = match mark {
            "r" => Mark::Read,
            "=" => Mark::FirstAnswer,
            "~" => Mark::RunsAgain,
            "?" => Mark::OutcomeUnknown,
            "x" => Mark::MayFail,
            _ => panic!("unknown mark: {line}"),
        };
        Self {
            mark,
            planned_bytes,
            method,
            target,
            body,
        }
    }

    pub(crate) fn is_etcd(&self) -> bool {
        self.method.starts_with(char::is_uppercase)
    }

    pub(crate) fn takes_write_id(&self) -> bool {
        !matches!(self.mark, Mark::Read | Mark::MayFail)
    }

    /// Returns the one of all operations that the case sends. A fixed part of a path comes before a parameter.
    pub(crate) fn operation(&self, all: &BTreeSet<String>) -> String {
        if self.is_etcd() {
            return self.method.clone();
        }
        let own = format!("{} {}", self.method, self.target.split('?').next().unwrap());
        let fits = |known: &&String| {
            let mut pairs = known.split('/').zip(own.split('/'));
            known.split('/').count() == own.split('/').count()
                && pairs.all(|(known, own)| known == own || known.starts_with('{'))
        };
        let found = all
            .iter()
            .filter(fits)
            .min_by_key(|known| known.matches('{').count());
        found.cloned().unwrap_or(own)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {:.70}", self.method, self.target, self.body)
    }
}

/// Replaces each `<N*TEXT>` by the text, N times but at most `times_max`.
pub(crate) fn repeated(text: &str, times_max: usize) -> String {
    let Some((before, rest)) = text.split_once('<') else {
        return text.to_owned();
    };
    let (times, rest) = rest.split_once('*').unwrap();
    let (item, after) = rest.split_once('>').unwrap();
    let items =
        (0..times.parse::<usize>().unwrap().min(times_max)).map(|n| item.replace('#', &n.to_string()));
    [before, &String::from_iter(items), &repeated(after, times_max)].concat()
}
