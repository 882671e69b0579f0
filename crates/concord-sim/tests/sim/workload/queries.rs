//! Queries by value. Like deletes by filter, they let the view choose an index or a range of keys, and test each record that
//! they find there.

use std::ops::ControlFlow;

use concord_checks::history::{Answer, Call, Query};
use concord_checks::indexes::DATA;
use concord_checks::random::Random;
use concord_core::expr::{Binary, Expr, Variable};
use concord_core::ids::Revision;
use concord_core::select::{Access, Walk};
use concord_core::{Direction, Expression, Filter, KeyRange, ReadView, Record, ViewError};
use concord_raft::node::Node;
use concord_raft::read::{ReadConsistency, ReadError};
use tokio::time::Instant;

use super::{Clients, StoreLike};

/// How far an older revision lies back at most.
const REVISIONS_BACK: u64 = 30;

impl Clients {
    /// Sends a query, at the newest revision or at an older one.
    pub(super) async fn query<M: StoreLike>(&self, node: &Node<M>, mut random: Random) -> ControlFlow<()> {
        let predicate = predicate(&node.published().view, &mut random);
        let back = if random.chance(30) {
            random.within(1..REVISIONS_BACK)
        } else {
            0
        };
        let query = Query {
            predicate: predicate.clone(),
            is_past: back > 0,
        };
        let ticket = self.history.begin_request(Call::Query(query));
        let level = *random.pick(&[ReadConsistency::Strong, ReadConsistency::Leader]);
        let published = match node.read(level, Instant::now() + self.workload.patience).await {
            Ok(published) => published,
            Err(error) => {
                self.trace.mark("read refused");
                self.history.end_request(ticket, Answer::Never);
                return if error == ReadError::ShuttingDown {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                };
            }
        };
        let newest = published.view.revision().get();
        let revision = Revision::new(newest.saturating_sub(back).max(1));
        let answer = match find(&published.view, predicate, revision) {
            Ok((mark, records)) => {
                self.trace.mark(mark);
                self.trace.event(mark, &revision.get().to_le_bytes());
                Answer::Records(revision.get(), records.into_iter().map(Some).collect())
            }
            Err(ViewError::Compacted { .. }) if back > 0 => {
                self.trace.mark("query behind compaction");
                Answer::Never
            }
            Err(error) => panic!("a valid query got the error {error}"),
        };
        self.history.end_request(ticket, answer);
        ControlFlow::Continue(())
    }
}

/// Returns a predicate that is true for some of the records, probably. The model supports only these forms.
fn predicate(view: &ReadView, random: &mut Random) -> Expression {
    let range = KeyRange::prefix(DATA);
    let texts: Vec<String> = view
        .records(&range, Direction::Ascending)
        .filter_map(|record| {
            let value = record.to_record().expect("no value is damaged here").value;
            value.as_text().map(str::to_owned)
        })
        .collect();
    let mut compare = |operations: &[Binary]| {
        let text = if texts.is_empty() {
            "5".to_owned()
        } else {
            random.pick(&texts).clone()
        };
        Expr::Variable(Variable::Value).with(*random.pick(operations), Expr::string(text))
    };
    let parts = [
        compare(&[Binary::Equal, Binary::LessOrEqual, Binary::Less]),
        compare(&[Binary::Equal, Binary::GreaterOrEqual, Binary::Greater]),
    ];
    let root = match random.within(0..4) {
        0 => Expr::All(parts.into()),
        1 => Expr::Any(parts.into()),
        2 => Expr::All(vec![
            parts[0].clone(),
            Expr::Variable(Variable::Version).with(Binary::LessOrEqual, Expr::integer(2_u64)),
        ]),
        _ => parts[0].clone(),
    };
    Expression::new(root).expect("a small expression")
}

/// Returns the matching records in order of their keys, and how they were found.
fn find(
    view: &ReadView,
    predicate: Expression,
    revision: Revision,
) -> Result<(&'static str, Vec<Record>), ViewError> {
    let filter = Filter::new(KeyRange::prefix(DATA), Vec::new(), Some(predicate)).expect("a small filter");
    let plan = view.plan(&filter);
    let walk = Walk {
        direction: Direction::Ascending,
        revision,
        after: None,
    };
    let (mut found, mut work) = (Vec::new(), 0);
    view.candidates(&plan.access, walk, |candidate| {
        if let Some(record) = candidate.record
            && filter.holds(&record, view.now(), &mut work)
        {
            found.push(record.to_record().expect("no value is damaged here"));
        }
        ControlFlow::Continue(())
    })?;
    found.sort_by(|one, other| one.key.cmp(&other.key));
    let mark = match plan.access {
        Access::Index(_) if revision < view.revision() => "query by index at an older revision",
        Access::Index(_) => "query by index",
        Access::Nothing | Access::Keys(_) => "query by key",
    };
    Ok((mark, found))
}
