//! The call that reads a key and asks for its stamp. Only the socket for guests answers it.

use bytes::Bytes;
use concord_core::key::Key;
use concord_core::options::ReadPlan;
use concord_core::wire::{Input, Wire};
use concord_node::LocalNode;

use super::Found;
use super::format::Grant;
use super::issuer::Issuer;
use crate::concord::call::{Kind, STAMPED_GET, encoded};
use crate::concord::local::Local;
use crate::concord::local::serve::malformed;
use crate::concord::read::Needs;
use crate::concord::remote::Remote;
use crate::error::Error;

/// Reads a key at the owner, with a stamp if that grants one.
pub(super) async fn send(
    remote: &Remote,
    plan: ReadPlan,
    key: &Key,
    needs: Needs,
) -> Result<(Found, Option<Grant>), Error> {
    let call = remote.encode(STAMPED_GET, Kind::Reads, &|out| {
        (plan.consistency, (plan.min_revision, plan.max_staleness)).write(out);
        key.write(out);
        needs.write(out);
    });
    remote.send(call, Kind::Reads, Some(plan.timeout)).await
}

pub(in crate::concord) fn is_stamped_get(call: &Bytes) -> bool {
    u64::read(&mut Input::new(call, 0)).is_ok_and(|number| number == STAMPED_GET)
}

/// Answers the call. The read is that of every other `get`, with its authorization and its limits.
pub(in crate::concord) async fn answer(node: LocalNode, call: Bytes) -> Result<Bytes, Error> {
    let local = Local(node);
    let mut input = Input::new(&call, 0);
    u64::read(&mut input).map_err(malformed)?;
    let plan = local.read_plan_from(&mut input).map_err(malformed)?;
    let key = Key::read(&mut input).map_err(malformed)?;
    let needs = Needs::read(&mut input).map_err(malformed)?;
    input.end().map_err(malformed)?;
    local.check_can_read(&plan)?;
    let found = local.get(plan, key.as_bytes(), None).await?;
    #[cfg(test)]
    super::planted::delay_answer().await;
    let grant = Issuer::of(&local).grant(&local, &[key.as_bytes()], found.revision, needs);
    Ok(encoded(&(found, grant)))
}
