//! Queries by value. The node parses the filter, and chooses an index or a range of keys.

use concord_checks::history::{Answer, Call, Query};
use concord_checks::indexes::DATA;
use concord_checks::random::Random;
use concord_core::expr::{Binary, Expr, Variable};
use concord_core::ids::Revision;
use concord_core::select::Access;
use concord_core::{Direction, Expression, Filter, KeyRange, ReadView};
use concord_kv::ErrorKind;
use concord_kv::read::ReadConsistency;

use super::Client;

/// How far an older revision lies back at most.
const REVISIONS_BACK: u64 = 30;

impl Client {
    /// Sends a query, at the newest revision or at an older one.
    pub(super) async fn query(&self, mut random: Random) {
        let view = &self.published().view;
        let (predicate, is_past) = (predicate(view, &mut random), random.chance(30));
        let level = *random.pick(&[ReadConsistency::Strong, ReadConsistency::Leader]);
        let mut query = self
            .db
            .query()
            .prefix(DATA)
            .filter(&predicate.to_string())
            .consistency(level);
        if is_past {
            let back = random.within(1..REVISIONS_BACK);
            query = query.revision(Revision::new(view.revision().get().saturating_sub(back).max(1)));
        }
        let filter = Filter::new(KeyRange::prefix(DATA), Vec::new(), Some(predicate.clone()));
        let mark = match view.plan(&filter.expect("a small filter")).access {
            Access::Index(_) if is_past => "query by index at an older revision",
            Access::Index(_) => "query by index",
            Access::Nothing | Access::Keys(_) => "query by key",
        };
        let ticket = self
            .history
            .begin_request(Call::Query(Query { predicate, is_past }));
        let answer = match query.pairs().await {
            Ok(mut page) => {
                self.trace.mark(mark);
                self.trace.event(mark, &page.revision.get().to_le_bytes());
                page.records.sort_by(|one, other| one.key.cmp(&other.key));
                Answer::Records(page.revision.get(), page.records.into_iter().map(Some).collect())
            }
            Err(error) => {
                assert_ne!(error.kind(), ErrorKind::InvalidRequest, "{error}");
                Answer::Never
            }
        };
        self.history.end_request(ticket, answer);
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
