//! One observer for all requests. It reports each request to metrics, the log of slow requests, traces, events and the
//! audit log.
//!
//! ```text
//!   observe ──> the request is performed ──> finish ──> report: metrics, slow requests, trace, events
//!                                              └──────> audit log
//! ```
//!
//! [`Kind`] says what a request is. Each listener has one function, which matches every kind. A new kind therefore
//! compiles only when each listener has decided what to report about it.

use std::time::Duration;

use concord_audit::{Audited, Line};
use concord_auth::{AdminAction, Read, Request as _};
use concord_core::command::Command;
use concord_core::facts::Shape;
use concord_core::ids::Revision;
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_raft::ReadConsistency;
use tokio::time::Instant;

use super::{AuthorizedView, Service};
use crate::error::{Error, ErrorKind};
use crate::observability::metrics::Operation;
use crate::observability::telemetry::Event;
use crate::observability::trace::Active;
use crate::requests::authorizer::Caller;

/// The name of the spans of reads.
pub(super) const READ_SPAN: &str = "concord.read";

/// What a request is, as far as its reports need it.
#[derive(Clone, Copy)]
pub(super) enum Kind<'a> {
    /// A write of a caller. The shape is for events, if the program receives events.
    Write(Operation, Option<Shape>),
    /// One step of a restore. A whole restore has one line in the audit log, as an administration.
    RestoreStep(Operation),
    /// A read with a consistency level. It reports how long it waited for its view, if it did.
    Read(&'a Read<'a>, ReadConsistency, Option<Wait>),
    /// A read of the latest view of this node, such as its status.
    LocalRead,
    /// A change of the cluster, or a request for backups.
    Administration(AdminAction),
    /// A change of tokens, roles, ACLs or tenants.
    PolicyChange,
}

/// The wait of a read for its view.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) took: Duration,
    /// Why there is no view.
    pub(super) error: Option<ErrorKind>,
}

/// A request in progress, with the data that its reports need.
pub(super) struct Observed<'a> {
    service: &'a Service,
    caller: &'a Caller,
    kind: Kind<'a>,
    pub(super) began: Instant,
    line: Line<'a>,
    pub(super) span: Option<Active>,
}

impl Service {
    /// Starts to observe a write.
    ///
    /// # Errors
    ///
    /// Those of [`Service::observe`].
    pub(super) fn observe_write<'a>(
        &'a self,
        caller: &'a Caller,
        request: &Request,
    ) -> Result<Observed<'a>, Error> {
        let facts = request.command.facts();
        let shape = self.telemetry.is_on().then_some(facts.shape);
        let kind = Kind::Write(Operation(facts.kind), shape);
        if let Command::LeaseKeepAlive { .. } = request.command {
            // The renewals of idle clients would displace all other lines.
            let line = self.audit.begin_routine(|| self.identified(caller), request)?;
            return Ok(self.observed(caller, kind, Instant::now(), line));
        }
        self.observe(caller, kind, request)
    }

    /// Starts to observe a request that changes something. `request` is its description for the audit log.
    ///
    /// # Errors
    ///
    /// `overloaded` if the audit line could not be written and the settings reject requests in this case.
    pub(super) fn observe<'a>(
        &'a self,
        caller: &'a Caller,
        kind: Kind<'a>,
        request: &impl Audited,
    ) -> Result<Observed<'a>, Error> {
        let began = Instant::now();
        let line = self
            .audit
            .begin_at(began.into_std(), || self.identified(caller), request)?;
        Ok(self.observed(caller, kind, began, line))
    }

    #[inline]
    fn observed<'a>(
        &'a self,
        caller: &'a Caller,
        kind: Kind<'a>,
        began: Instant,
        line: Line<'a>,
    ) -> Observed<'a> {
        Observed {
            service: self,
            caller,
            kind,
            began,
            line,
            span: match kind {
                Kind::Write(..) => self.traces.begin("concord.write"),
                Kind::Read(..)
                | Kind::RestoreStep(_)
                | Kind::LocalRead
                | Kind::Administration(_)
                | Kind::PolicyChange => None,
            },
        }
    }
}

impl Observed<'_> {
    /// Passes the reply to a write to the audit log.
    pub(super) fn note(&mut self, outcome: &Result<Reply, Error>) {
        if let Ok(reply) = outcome {
            self.line.note(reply);
        }
    }

    /// Reports the outcome. `revision` returns the revision of an answer, for the audit log.
    ///
    /// # Errors
    ///
    /// Those of `outcome`, and `outcome_unknown` if the audit line could not be written and the settings require it.
    pub(super) async fn finish<T>(
        self,
        mut outcome: Result<T, Error>,
        revision: impl FnOnce(&T) -> Option<Revision>,
    ) -> Result<T, Error> {
        if let Err(error) = &mut outcome {
            self.service.hide_paths(self.caller, error);
        }
        let took = self.began.elapsed();
        self.service
            .report(self.caller, self.kind, took, self.span, &outcome);
        self.line.took(took).finish(outcome, revision).await
    }

    /// Reports nothing, because the request had no effect and starts again.
    pub(super) fn withdraw(self) {
        self.line.withdraw();
    }
}

/// A read in progress that may wait for its view.
///
/// Its line in the audit log begins when it ends, because most reads are not recorded.
pub(super) struct ObservedRead<'a> {
    service: &'a Service,
    pub(super) caller: &'a Caller,
    pub(super) read: &'a Read<'a>,
    consistency: ReadConsistency,
    pub(super) began: Instant,
    wait: Option<Wait>,
    span: Option<Active>,
}

impl Service {
    /// Starts to observe a read that may wait for its view.
    pub(super) fn observe_read<'a>(
        &'a self,
        caller: &'a Caller,
        read: &'a Read<'a>,
        consistency: ReadConsistency,
    ) -> ObservedRead<'a> {
        ObservedRead {
            service: self,
            caller,
            read,
            consistency,
            began: Instant::now(),
            wait: None,
            span: self.traces.begin(READ_SPAN),
        }
    }

    /// Writes the audit line of a read that was admitted, if it has failed for lack of rights after all.
    #[doc(hidden)]
    pub fn record_refusal(&self, caller: &Caller, read: &Read<'_>, error: &Error) {
        self.audit
            .refusals()
            .record(self.identified(caller).as_deref(), read, error.kind());
    }

    /// Writes the audit line of a read that was admitted as another one, such as the watch of a subscription.
    ///
    /// # Errors
    ///
    /// `overloaded` if the audit line could not be written and the settings require it.
    #[doc(hidden)]
    pub fn record_read(&self, caller: &Caller, read: &Read<'_>, revision: Revision) -> Result<(), Error> {
        let outcome = Ok::<_, Error>(revision);
        let line = self.audit.read(|| self.identified(caller), read, &outcome)?;
        line.finish_now(&outcome, |revision| *revision);
        Ok(())
    }

    /// Reports a read of the latest view of this node.
    ///
    /// # Errors
    ///
    /// Those of `outcome`, and `overloaded` if the audit line could not be written and the settings require it.
    pub(super) fn finish_local_read(
        &self,
        caller: &Caller,
        read: &Read<'_>,
        outcome: Result<AuthorizedView, Error>,
    ) -> Result<AuthorizedView, Error> {
        let line = self.audit.read(|| self.identified(caller), read, &outcome)?;
        line.finish_now(&outcome, AuthorizedView::revision);
        self.report(caller, Kind::LocalRead, Duration::ZERO, None, &outcome);
        outcome
    }
}

impl ObservedRead<'_> {
    /// Notes the end of the wait for the view.
    pub(super) fn waited<T>(&mut self, outcome: &Result<T, Error>) {
        self.wait = Some(Wait {
            took: self.began.elapsed(),
            error: outcome.as_ref().err().map(Error::kind),
        });
    }

    /// Reports the outcome. A line in the audit log delays the view, so the reports include its time.
    ///
    /// # Errors
    ///
    /// Those of `outcome`, and those of an audit line that could not be written.
    pub(super) async fn finish(
        self,
        mut outcome: Result<AuthorizedView, Error>,
    ) -> Result<AuthorizedView, Error> {
        let (service, caller) = (self.service, self.caller);
        if let Err(error) = &mut outcome {
            service.hide_paths(caller, error);
        }
        let line = service
            .audit
            .read(|| service.identified(caller), self.read, &outcome);
        let outcome = match line {
            Ok(line) => line.finish(outcome, |seen| Some(seen.revision())).await,
            Err(unwritten) => Err(unwritten.into()),
        };
        let kind = Kind::Read(self.read, self.consistency, self.wait);
        service.report(caller, kind, self.began.elapsed(), self.span, &outcome);
        outcome
    }
}

/// The listeners.
impl Service {
    /// Reports a request to all listeners except the audit log, which also decides whether the request may proceed.
    #[inline]
    pub(super) fn report<T>(
        &self,
        caller: &Caller,
        kind: Kind<'_>,
        took: Duration,
        span: Option<Active>,
        outcome: &Result<T, Error>,
    ) {
        let error = outcome.as_ref().err().map(Error::kind);
        self.count(kind, took, error);
        self.log_if_slow(caller, kind, took, error);
        end_span(kind, span, error);
        self.emit(kind, took, error);
    }

    #[inline]
    fn count(&self, kind: Kind<'_>, took: Duration, error: Option<ErrorKind>) {
        match kind {
            Kind::Write(operation, _) | Kind::RestoreStep(operation) => {
                self.requests.wrote(operation, took, error);
            }
            Kind::Read(_, consistency, Some(wait)) => {
                self.requests.waited(consistency, wait.took, wait.error);
            }
            Kind::Read(_, consistency, None) => self.requests.read(consistency),
            Kind::LocalRead | Kind::Administration(_) | Kind::PolicyChange => {}
        }
    }

    #[inline]
    fn log_if_slow(&self, caller: &Caller, kind: Kind<'_>, took: Duration, error: Option<ErrorKind>) {
        let who = || self.who(caller);
        match kind {
            Kind::Write(operation, _) => self.slow.look(operation.name(), took, error, who),
            Kind::Read(_, _, Some(wait)) => self.slow.look("read", wait.took, wait.error, who),
            Kind::Read(_, _, None)
            | Kind::RestoreStep(_)
            | Kind::LocalRead
            | Kind::Administration(_)
            | Kind::PolicyChange => {}
        }
    }

    #[inline]
    fn emit(&self, kind: Kind<'_>, duration: Duration, error: Option<ErrorKind>) {
        let result = error.map_or("ok", ErrorKind::code);
        match kind {
            Kind::Write(operation, Some(shape)) => {
                let operation = operation.name();
                if error == Some(ErrorKind::Unsupported) {
                    self.telemetry.emit(|| Event::UnknownCommand { operation });
                }
                self.telemetry.emit(|| Event::Write {
                    operation,
                    result,
                    items: shape.items,
                    has_ttl: shape.has_ttl,
                    has_condition: shape.has_condition,
                    duration,
                });
            }
            Kind::Read(read, consistency, _) => self.telemetry.emit(|| Event::Read {
                operation: read.action().name(),
                result,
                consistency,
                duration,
            }),
            Kind::Administration(action) => self.telemetry.emit(|| Event::Administered {
                action: action.name(),
                result,
                duration,
            }),
            Kind::Write(_, None) | Kind::RestoreStep(_) | Kind::LocalRead | Kind::PolicyChange => {}
        }
    }
}

fn end_span(kind: Kind<'_>, span: Option<Active>, error: Option<ErrorKind>) {
    let Some(mut span) = span else { return };
    match kind {
        Kind::Write(operation, _) => span.set("concord.operation", operation.name()),
        Kind::Read(read, consistency, _) => {
            span.set("concord.operation", read.action().name());
            let level = match consistency {
                ReadConsistency::Strong => "strong",
                ReadConsistency::Leader => "leader",
                ReadConsistency::Eventual => "eventual",
            };
            span.set("concord.consistency", level);
        }
        // These have no span.
        Kind::RestoreStep(_) | Kind::LocalRead | Kind::Administration(_) | Kind::PolicyChange => {}
    }
    if let Some(error) = error {
        span.fail(error.code());
    }
    span.finish();
}
