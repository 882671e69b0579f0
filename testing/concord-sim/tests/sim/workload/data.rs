//! Requests that may concern several keys: conditions, bulk, transactions, lifetimes, leases, compaction. They are recorded
//! with their answers, and compared with the change log.

use std::sync::Arc;

use concord_checks::guards::GUARDED;
use concord_checks::history::Answer;
use concord_checks::indexes::{DATA, INDEX};
use concord_checks::random::Random;
use concord_core::expr::{Binary, Expr, Variable};
use concord_core::ids::{LeaseId, Millis, Revision};
use concord_core::index::{Extractor, IndexDefinition, IndexName};
use concord_core::request::Request;
use concord_core::{
    Command, Compare, Condition, Expression, Filter, Idempotency, IdempotencyKey, Key, KeyRange, Keys,
    Lifetime, NamespaceQuota, Operation, Operator, PutItem, ReadView, Record, Reply, Test, TouchItem, Txn,
    Value,
};

use super::{Client, weighted};

/// The number of leases that clients use and renew.
const LEASES_KEPT: usize = 4;
/// The lowest lease id that clients choose. It is greater than those that the store chooses.
const CHOSEN_LEASES: u64 = 1 << 40;

/// The length of a value that becomes smaller when it is compressed.
pub(crate) const LONG: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Put,
    PutIf,
    DeleteIf,
    Touch,
    PutMany,
    DeleteMany,
    TouchMany,
    DeleteWhere,
    Index,
    Txn,
    Read,
    Grant,
    KeepAlive,
    Revoke,
    Compact,
}

const KINDS: [(Kind, u64); 15] = [
    (Kind::Put, 3),
    (Kind::PutIf, 3),
    (Kind::DeleteIf, 2),
    (Kind::Touch, 2),
    (Kind::PutMany, 2),
    (Kind::DeleteMany, 1),
    (Kind::TouchMany, 1),
    (Kind::DeleteWhere, 1),
    (Kind::Index, 1),
    (Kind::Txn, 6),
    (Kind::Read, 3),
    (Kind::Grant, 3),
    (Kind::KeepAlive, 2),
    (Kind::Revoke, 1),
    (Kind::Compact, 1),
];

/// The settings for these requests.
#[derive(Clone, Debug)]
pub(crate) struct Data {
    /// The percentage of these requests among all.
    pub(crate) percent: u64,
    pub(crate) keys: usize,
    pub(crate) kinds: Vec<(Kind, u64)>,
    pub(crate) ttl_ms_max: u64,
    /// The number of clients of each node that use locks.
    pub(crate) lockers: usize,
    /// The number of clients of each node that use tokens which are revoked.
    pub(crate) guarded: usize,
    /// The quota of the keys that these requests use.
    pub(crate) quota: NamespaceQuota,
    /// Some values are long, and the nodes compress them.
    pub(crate) has_packed_values: bool,
    /// The rate limit of the tenant to which these tokens belong.
    pub(crate) max_ops_per_sec: Option<u64>,
}

impl Data {
    /// Returns random settings.
    pub(crate) fn draw(random: &mut Random) -> Self {
        let mut kinds = KINDS.to_vec();
        kinds.retain(|(kind, _)| matches!(kind, Kind::Txn | Kind::Read) || random.chance(70));
        Self {
            percent: *random.pick(&[0, 30, 60]),
            keys: random.index(4) + 2,
            kinds,
            ttl_ms_max: *random.pick(&[300, 2_000]),
            lockers: random.index(2),
            guarded: random.index(2),
            quota: NamespaceQuota::UNLIMITED,
            has_packed_values: false,
            max_ops_per_sec: None,
        }
    }

    /// Sets random quotas.
    pub(crate) fn draw_quotas(&mut self, random: &mut Random) {
        let fewer_keys = self.keys as u64 - 1;
        self.quota = *random.pick(&[
            NamespaceQuota::UNLIMITED,
            NamespaceQuota {
                max_keys: Some(fewer_keys),
                ..NamespaceQuota::UNLIMITED
            },
            NamespaceQuota {
                max_storage_bytes: Some(fewer_keys * 14),
                ..NamespaceQuota::UNLIMITED
            },
        ]);
        self.max_ops_per_sec = *random.pick(&[None, Some(5), Some(20)]);
    }

    /// Returns the tenants, with their quotas.
    pub(crate) fn limited(&self) -> Vec<(&'static str, NamespaceQuota)> {
        let rate = NamespaceQuota {
            max_ops_per_sec: self.max_ops_per_sec,
            ..NamespaceQuota::UNLIMITED
        };
        let mut all = vec![(DATA, self.quota), (GUARDED, rate)];
        all.retain(|(prefix, quota)| {
            *quota != NamespaceQuota::UNLIMITED || (*prefix == GUARDED && self.guarded > 0)
        });
        all.into_iter()
            .map(|(prefix, quota)| (prefix.trim_end_matches(':'), quota))
            .collect()
    }

    /// Returns settings without these requests.
    pub(crate) fn none() -> Self {
        Self {
            percent: 0,
            keys: 2,
            kinds: KINDS.to_vec(),
            ttl_ms_max: 300,
            lockers: 0,
            guarded: 0,
            quota: NamespaceQuota::UNLIMITED,
            has_packed_values: false,
            max_ops_per_sec: None,
        }
    }

    fn key(&self, number: usize) -> Key {
        Key::new(format!("{DATA}{number}")).expect("a short key")
    }

    pub(crate) fn all_keys(&self) -> Vec<Key> {
        (0..self.keys).map(|number| self.key(number)).collect()
    }
}

/// Creates requests that fit the view of a node, which may be stale.
struct Maker<'a> {
    data: &'a Data,
    view: &'a ReadView,
    leases: &'a [LeaseId],
    random: &'a mut Random,
    /// The last value. The values of one request are consecutive, and those of the next request begin 1,000 higher.
    next_value: i64,
}

impl Maker<'_> {
    fn key(&mut self) -> Key {
        let number = self.random.index(self.data.keys);
        self.data.key(number)
    }

    fn value(&mut self) -> Value {
        self.next_value += 1;
        if self.data.has_packed_values && self.random.chance(70) {
            return Value::text(format!("{:0>LONG$}", self.next_value));
        }
        Value::text(self.next_value.to_string())
    }

    fn ttl(&mut self) -> Millis {
        Millis::new(self.random.within(5..self.data.ttl_ms_max))
    }

    fn lifetime(&mut self) -> Lifetime {
        match self.random.within(0..5) {
            0 | 1 => Lifetime::Forever,
            2 | 3 if !self.leases.is_empty() => Lifetime::Lease(*self.random.pick(self.leases)),
            _ => Lifetime::Ttl(self.ttl()),
        }
    }

    fn item(&mut self) -> PutItem {
        PutItem {
            key: self.key(),
            value: self.value().into(),
            lifetime: self.lifetime(),
        }
    }

    /// Returns a condition that the key probably meets.
    fn condition(&mut self, key: &Key) -> Condition {
        let Some(record) = self.view.get(key.as_bytes()) else {
            return Condition::Absent;
        };
        match self.random.within(0..6) {
            0 => Condition::Present,
            1 => Condition::ValueIs(record.to_record().expect("no value is damaged here").value),
            2 => Condition::ModRevisionIs(record.mod_revision()),
            3 => Condition::VersionIs(record.version()),
            4 => Condition::Predicate(self.predicate(&key.clone())),
            _ => Condition::Absent,
        }
    }

    /// Returns an expression that is probably true for the key. The model supports only these forms.
    fn predicate(&mut self, key: &Key) -> Expression {
        let record = self.view.get(key.as_bytes());
        let version = record.as_ref().map_or(1, |record| record.version());
        let text = record.and_then(|record| {
            let value = record.to_record().expect("no value is damaged here").value;
            value.as_text().map(str::to_owned)
        });
        let of_version =
            |operation| Expr::Variable(Variable::Version).with(operation, Expr::integer(version));
        let root = match (self.random.within(0..4), text) {
            (0, _) => of_version(Binary::LessOrEqual),
            (1, _) => of_version(Binary::Greater),
            (2, Some(text)) => Expr::Variable(Variable::Value).with(Binary::Equal, Expr::string(text)),
            (_, Some(text)) => Expr::Any(vec![
                Expr::Variable(Variable::Value).with(Binary::Equal, Expr::string(text)),
                of_version(Binary::Greater),
            ]),
            (_, None) => of_version(Binary::Equal),
        };
        Expression::new(root).expect("a small expression")
    }

    fn delete_where(&mut self) -> Command {
        let key = self.key();
        let predicate = self.predicate(&key);
        let range = KeyRange::prefix(DATA);
        Command::DeleteWhere {
            filter: Filter::new(range, Vec::new(), Some(predicate)).expect("a small filter"),
            limit: self.random.chance(50).then(|| self.random.within(1..3)),
        }
    }

    /// Creates, drops or rebuilds the index.
    fn index(&mut self) -> Command {
        let name = IndexName::new(INDEX).expect("a short name");
        if self.view.index(&name).is_none() {
            let value = Expression::new(Expr::Variable(Variable::Value)).expect("a small expression");
            let extractor = Extractor::Expression(value);
            let definition = IndexDefinition::new(name, DATA, extractor, false).expect("a plain index");
            return Command::CreateIndex {
                definition: Arc::new(definition),
                fill: self.random.chance(80),
            };
        }
        if self.random.chance(50) {
            Command::Reindex { name }
        } else {
            Command::DropIndex { name }
        }
    }

    fn compare(&mut self) -> Compare {
        let key = self.key();
        let record = self
            .view
            .get(key.as_bytes())
            .map(|record| record.to_record().expect("no value is damaged here"));
        let operator = *self.random.pick(&[
            Operator::Equal,
            Operator::Equal,
            Operator::NotEqual,
            Operator::Less,
            Operator::Greater,
        ]);
        let number = |number: fn(&Record) -> u64| record.as_ref().map_or(0, number);
        let predicate = self.predicate(&key);
        let test = match (self.random.within(0..7), &record) {
            (0, _) => Test::ModRevision(
                operator,
                Revision::new(number(|record| record.mod_revision.get())),
            ),
            (1, _) => Test::CreateRevision(
                operator,
                Revision::new(number(|record| record.create_revision.get())),
            ),
            (2, _) => Test::Version(operator, number(|record| record.version)),
            (3, Some(record)) => Test::Value(Operator::Equal, record.value.clone()),
            (6, _) => Test::Predicate(predicate),
            (4, Some(record)) => Test::Lease(Operator::Equal, record.lease.unwrap_or_default()),
            _ => Test::Exists(record.is_some()),
        };
        Compare {
            keys: Keys::One(key),
            test,
        }
    }

    fn keys(&mut self) -> Keys {
        if self.random.chance(30) {
            Keys::Range(KeyRange::prefix(DATA))
        } else {
            Keys::One(self.key())
        }
    }

    fn operation(&mut self) -> Operation {
        match self.random.within(0..8) {
            0..=3 => Operation::Put {
                item: self.item(),
                return_previous: false,
            },
            4 => Operation::Delete {
                keys: self.keys(),
                return_previous: false,
            },
            5 => Operation::Touch(TouchItem {
                key: self.key(),
                lifetime: self.lifetime(),
            }),
            6 => Operation::Get {
                keys: self.keys(),
                limit: None,
            },
            _ => self.nested(),
        }
    }

    /// Returns a transaction that reads the writes before it. It only tests whether a key exists, because the model may not
    /// know the revision after a touch.
    fn nested(&mut self) -> Operation {
        let key = self.key();
        Operation::Txn(Txn {
            compares: vec![Compare {
                keys: Keys::One(key.clone()),
                test: Test::Exists(true),
            }],
            success: vec![Operation::Get {
                keys: Keys::One(key),
                limit: None,
            }],
            failure: vec![Operation::Put {
                item: self.item(),
                return_previous: false,
            }],
            extension: None,
        })
    }

    fn txn(&mut self) -> Txn {
        let compares = self.random.within(0..3);
        let operations = self.random.within(1..5);
        let mut failure = vec![Operation::Get {
            keys: Keys::Range(KeyRange::prefix(DATA)),
            limit: None,
        }];
        if self.random.chance(30) {
            failure.push(self.operation());
        }
        Txn {
            compares: (0..compares).map(|_| self.compare()).collect(),
            success: (0..operations).map(|_| self.operation()).collect(),
            failure,
            extension: None,
        }
    }

    /// Returns a command of this kind, or `None` if the view does not allow one.
    fn command(&mut self, kind: Kind) -> Option<Command> {
        let lease = (!self.leases.is_empty()).then(|| *self.random.pick(self.leases));
        Some(match kind {
            Kind::Put | Kind::PutIf => {
                let PutItem { key, value, lifetime } = self.item();
                let condition = (kind == Kind::PutIf).then(|| self.condition(&key));
                Command::Put {
                    key,
                    value,
                    lifetime,
                    condition,
                    return_previous: false,
                }
            }
            Kind::DeleteIf => {
                let key = self.key();
                let condition = self.random.chance(60).then(|| self.condition(&key));
                Command::Delete {
                    key,
                    condition,
                    return_previous: false,
                }
            }
            Kind::Touch => Command::Touch {
                key: self.key(),
                lifetime: self.lifetime(),
            },
            Kind::PutMany => Command::PutMany {
                items: (0..self.random.within(1..5)).map(|_| self.item()).collect(),
            },
            Kind::DeleteMany => Command::DeleteMany {
                keys: (0..self.random.within(1..4)).map(|_| self.key()).collect(),
            },
            Kind::TouchMany => Command::TouchMany {
                items: (0..self.random.within(1..4))
                    .map(|_| TouchItem {
                        key: self.key(),
                        lifetime: self.lifetime(),
                    })
                    .collect(),
            },
            Kind::DeleteWhere => self.delete_where(),
            Kind::Index => self.index(),
            Kind::Txn => Command::Txn(self.txn()),
            Kind::Grant => Command::LeaseGrant {
                lease: LeaseId::new(if self.random.chance(50) {
                    0
                } else {
                    CHOSEN_LEASES + self.next_value.unsigned_abs()
                }),
                ttl: self.ttl(),
            },
            Kind::KeepAlive => Command::LeaseKeepAlive { lease: lease? },
            Kind::Revoke => Command::LeaseRevoke { lease: lease? },
            // Slightly before the newest revision, so that it overtakes some watchers.
            Kind::Compact => {
                let lag = self.random.within(0..40);
                let revision = self
                    .view
                    .revision()
                    .get()
                    .checked_sub(lag)
                    .filter(|revision| *revision > 1)?;
                Command::Compact {
                    revision: Revision::new(revision),
                }
            }
            Kind::Read => return None,
        })
    }
}

impl Client {
    /// Sends a random request of these kinds.
    pub(super) async fn request_data(&self, mut random: Random, value: i64) {
        let data = &self.workload.data;
        let kind = weighted(data.kinds.iter().copied(), &mut random);
        let command = Maker {
            data,
            view: &self.published().view,
            leases: &self.leases.lock(),
            random: &mut random,
            next_value: value,
        }
        .command(kind);
        let Some(command) = command else {
            if random.chance(50) {
                return self.query(random).await;
            }
            return self.read_all(data.all_keys()).await;
        };
        let mut request = Request::from(command);
        if let Command::Compact { revision } = &request.command {
            self.watches.compaction_requested(revision.get());
        } else if random.chance(30) && !matches!(request.command, Command::LeaseGrant { .. }) {
            // Every request has its own value, so its key is unique. Some requests use the key of an earlier one, and
            // must be rejected if that one was applied. Without a value, both could be the same request.
            let mut has_value = false;
            request.command.each_value(&mut |_| has_value = true);
            let is_reused = has_value && random.chance(10);
            let number = value - i64::from(is_reused) * 1_000;
            let key = IdempotencyKey::new(format!("request {number}")).expect("a short name");
            request.idempotency = Some(Idempotency::Key(key));
        }
        if let Answer::Reply(Reply::LeaseGranted { lease, .. }) = self.send(request).await {
            let mut leases = self.leases.lock();
            if leases.len() == LEASES_KEPT {
                leases.remove(0);
            }
            leases.push(lease);
        }
    }
}
