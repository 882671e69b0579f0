//! Answers the calls of remote handles. A call is untrusted: it may contain only what a builder can produce.

use std::fmt;

use bytes::Bytes;
use concord_core::IdempotencyKey;
use concord_core::command::Command;
use concord_core::options::{CompressionMode, ReadConsistency, ReadPlan};
use concord_core::request::Request;
use concord_core::wire::{DecodeError, Input, Wire};
use concord_node::{LocalNode, room};
use concord_query::watch::{Filter, WatchBatch};
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};

use super::Local;
use crate::concord::call::{self, Kind, NAMED, ORDERED_WATCH, REPORT, WATCH, WRITE};
use crate::concord::report;
use crate::concord::watch::check_progress;
use crate::concord::watcher::{Orders, Source, WatchRequest};
use crate::error::{Error, ErrorKind};
use crate::limits::{CALL_ITEMS_MAX, REMOTE_WATCH_HEARTBEAT};

/// The answer to a call.
pub struct Answered {
    /// The encoded answer.
    pub first: Bytes,
    /// Further answers, if the call has opened a watch. The caller ends the watch at the first error.
    pub more: Option<BoxStream<'static, Result<Bytes, Error>>>,
}

/// Answers an encoded call of a remote handle, with the caller and the timeout of `node`.
///
/// # Errors
///
/// Those of the operation; `invalid_request` for a malformed call, and `unsupported` for one that this release lacks.
pub async fn answer_call(node: LocalNode, call: Bytes) -> Result<Answered, Error> {
    let mut input = Input::new(&call, CALL_ITEMS_MAX);
    let number = u64::read(&mut input).map_err(malformed)?;
    let local = match (number, call::kind_of(number)) {
        // Boxed, because their futures are large and would enlarge every read.
        (WRITE, _) => return Box::pin(Local(node).serve_write(input)).await.map(Answered::once),
        (WATCH, _) => return Box::pin(Local(node).serve_watch(input, Orders::Omitted)).await,
        (ORDERED_WATCH, _) => return Box::pin(Local(node).serve_watch(input, Orders::Sent)).await,
        (REPORT, _) => return Box::pin(report::serve_numbered(Local(node), input)).await,
        (NAMED, _) => return Box::pin(report::serve_named(Local(node), input)).await,
        (_, Some(Kind::Reads | Kind::Change)) => Local(node),
        (_, Some(Kind::Keyed)) => {
            let key = IdempotencyKey::new(Bytes::read(&mut input).map_err(malformed)?);
            Local(node.once(
                key.map_err(|invalid| Error::invalid_request(invalid.to_string()))?,
                &call,
            ))
        }
        (_, None) => {
            let message = format!(
                "this server does not know call {number}: upgrade the server or the client, whichever is older"
            );
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
    };
    let answer = call::read(&local, number, &mut input).map_err(malformed)?;
    answer.await.map(Answered::once)
}

impl Local {
    pub(in crate::concord) fn read_plan_from(&self, input: &mut Input<'_>) -> Result<ReadPlan, DecodeError> {
        let mut plan = self.read_plan();
        (plan.consistency, (plan.min_revision, plan.max_staleness)) = Wire::read(input)?;
        Ok(plan)
    }

    async fn serve_write(&self, mut input: Input<'_>) -> Result<Bytes, Error> {
        let (packing, request) = <(CompressionMode, Bytes)>::read(&mut input).map_err(malformed)?;
        input.end().map_err(malformed)?;
        // Decoding checks keys, values, expressions and counts, as apply does.
        let mut request = Request::decode_of_client(&request)?;
        check_request(&mut request)?;
        self.check_not_cut_off()?;
        request.admit_long_lists();
        let reply = self
            .service()
            .perform(self.caller(), request, packing, self.request_timeout())
            .await?;
        Ok(call::encoded(&reply))
    }

    async fn serve_watch(self, mut input: Input<'_>, orders: Orders) -> Result<Answered, Error> {
        let plan = self.read_plan_from(&mut input).map_err(malformed)?;
        let mut request = WatchRequest::read(&mut input).map_err(malformed)?;
        input.end().map_err(malformed)?;
        check_progress(request.progress)?;
        if let Source::Keys { filter, .. } = &request.source {
            check_filter(filter)?;
        }
        match request.after {
            None => self.check_can_read(&plan)?,
            Some(after) if after.revision() > self.service().revision() => self.check_not_cut_off()?,
            Some(_) => {}
        }
        let progress = request.progress.unwrap_or(REMOTE_WATCH_HEARTBEAT);
        request.progress = Some(progress.min(REMOTE_WATCH_HEARTBEAT));
        let mut watcher = self.watch(plan, request).await?;
        watcher.send_to_client();
        Ok(Answered {
            first: watcher.start().to_wire(),
            more: Some(
                watcher
                    .and_then(move |batch| self.confirm(batch, plan.consistency))
                    .map_ok(move |batch| room::counted(encoded_batch(batch, orders)))
                    .boxed(),
            ),
        })
    }

    /// A node that is cut off from its cluster must not confirm an idle watch: the handle then continues elsewhere.
    fn confirm(
        &self,
        batch: WatchBatch,
        consistency: ReadConsistency,
    ) -> impl Future<Output = Result<WatchBatch, Error>> + Send + use<> {
        let must_check = batch.events.is_empty() && consistency != ReadConsistency::Eventual;
        let checked = must_check.then(|| self.clone());
        async move {
            if let Some(node) = checked {
                Box::pin(node.check_has_cluster()).await?;
            }
            Ok(batch)
        }
    }
}

fn encoded_batch(mut batch: WatchBatch, orders: Orders) -> Bytes {
    match orders {
        Orders::Omitted => batch.to_wire(),
        Orders::Sent => {
            let orders = std::mem::take(&mut batch.orders);
            (batch, orders).to_wire()
        }
    }
}

/// Rejects what only a node may propose, and values that a node has not compressed itself.
fn check_request(request: &mut Request) -> Result<(), Error> {
    let mut is_packed = false;
    request
        .command
        .each_value(&mut |value| is_packed |= value.is_packed());
    if let Command::CreateSubscription { filter, .. } = &request.command {
        let filter = Filter::from_bytes(filter).map_err(|error| Error::invalid_request(error.to_string()))?;
        check_filter(&filter)?;
    }
    if request.command.facts().is_internal || request.guard.is_some() || request.trace.is_some() || is_packed
    {
        return Err(Error::invalid_request(
            "the call contains a command that only a node can make",
        ));
    }
    Ok(())
}

fn check_filter(filter: &Filter) -> Result<(), Error> {
    filter
        .check()
        .map_err(|error| Error::invalid_request(error.to_string()))
}

pub(in crate::concord) fn malformed(error: DecodeError) -> Error {
    Error::invalid_request(format!("{}: {error}", crate::concord::call::MALFORMED))
}

impl Answered {
    pub(in crate::concord) const fn once(first: Bytes) -> Self {
        Self { first, more: None }
    }
}

impl fmt::Debug for Answered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answered").finish_non_exhaustive()
    }
}
