//! Reads the table of cases, and lists the operations that need one.

use std::fs;

/// The first column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Refused,
    Answered,
    Revealing,
    Any,
}

#[derive(Debug)]
pub(super) struct Case {
    pub(super) expected: Expected,
    /// A method of HTTP, `call`, or the name of a method of etcd.
    pub(super) method: String,
    pub(super) target: String,
    pub(super) body: String,
}

impl Case {
    pub(super) fn is_etcd(&self) -> bool {
        self.method.starts_with(char::is_uppercase)
    }

    pub(super) fn operation(&self) -> String {
        if self.is_etcd() {
            return self.method.clone();
        }
        format!("{} {}", self.method, self.target.split('?').next().unwrap())
    }

    /// Returns whether the request depends on its probe.
    pub(super) fn varies(&self) -> bool {
        let names = ["{key", "{prefix", "{revision", "{name", "{service", "{n}"];
        self.expected != Expected::Refused
            && (self.method == "call" && self.body.is_empty()
                || names
                    .iter()
                    .any(|name| self.target.contains(name) || self.body.contains(name)))
    }
}

pub(super) struct Cases {
    pub(super) all: Vec<Case>,
    /// The fields whose values are not compared.
    ignored: Vec<String>,
}

impl Cases {
    pub(super) fn read() -> Self {
        let table = fs::read_to_string("tests/testdata/hidden.txt").unwrap();
        let (mut all, mut ignored) = (Vec::new(), Vec::new());
        for line in table
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let (mark, rest) = line.split_once(' ').unwrap();
            let expected = match mark {
                "-" => Expected::Refused,
                "+" => Expected::Answered,
                "!" => Expected::Revealing,
                "?" => Expected::Any,
                _ => {
                    assert_eq!(mark, "ignore");
                    ignored.extend(rest.split(' ').map(str::to_owned));
                    continue;
                }
            };
            let mut words = rest.splitn(3, ' ').map(str::to_owned);
            let [method, target, body] = [(); 3].map(|()| words.next().unwrap_or_default());
            all.push(Case {
                expected,
                method,
                target,
                body,
            });
        }
        Self { all, ignored }
    }

    /// Removes times, and the values of the ignored fields.
    pub(super) fn masked(&self, text: &str) -> String {
        // The position for write ids also counts the entries that only advance the clock. That of a watch is compared.
        if let Some((head, rest)) = text.split_once(r#""data":{"position":"#)
            && rest.trim_start_matches(|char: char| char.is_ascii_digit()) == "}}"
        {
            return head.to_owned();
        }
        let is_sign = |char: char| !char.is_ascii_alphanumeric() && !"_-".contains(char);
        let (mut masked, mut previous, mut in_time) = (String::new(), "", false);
        for piece in text.split_inclusive(is_sign) {
            let word = piece.trim_end_matches(is_sign);
            let is_millis = word.len() == 13 && word.parse::<u64>().is_ok();
            in_time |= word.len() == 13 && word.starts_with("20") && word.get(10..11) == Some("T");
            let is_masked = in_time || is_millis || self.ignored.iter().any(|name| name == previous);
            masked.push_str(if is_masked {
                piece.strip_prefix(word).unwrap()
            } else {
                piece
            });
            in_time &= !word.ends_with('Z') && piece.ends_with([':', '.']);
            if !word.is_empty() && word != "Some" {
                previous = word;
            }
        }
        masked
    }
}
