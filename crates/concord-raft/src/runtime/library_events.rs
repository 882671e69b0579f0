//! Hides the log events of openraft.
//!
//! openraft logs its own shutdown as an error, and a warning for each message to a member that has stopped. Both are
//! normal. `node/transition_log.rs` and the parts of this crate report the same facts to operators, once and in their own words.
//!
//! ```text
//!   a task of openraft ── event ──> OtherEvents ── not from openraft, or asked for ──> the program's subscriber
//! ```
//!
//! Code of this crate runs in openraft's tasks too. Its events, and those of all other libraries, pass unchanged. If
//! the program's subscriber treats openraft differently from other libraries, for example because its filter contains
//! `openraft=debug`, the program wants to decide by itself, and openraft's events pass too.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::LazyLock;

use tracing::callsite::{Callsite, Identifier};
use tracing::dispatcher::{self, Dispatch};
use tracing::field::FieldSet;
use tracing::metadata::{Kind, LevelFilter};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};

const OPENRAFT: &str = "openraft";

/// One dispatcher for the process, because each new one makes `tracing` ask all subscribers about all events again.
static OTHER_EVENTS: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(OtherEvents));

thread_local! {
    /// The subscriber that [`OtherEvents`] passes events to, while it is the default of this thread.
    static PROGRAM: RefCell<Dispatch> = RefCell::new(Dispatch::none());
}

/// Runs a future of openraft, or one that calls openraft, without openraft's events.
pub(crate) fn hide<F: Future>(future: F) -> impl Future<Output = F::Output> + use<F> {
    let mut future = Box::pin(future);
    poll_fn(move |context| without_events(|| future.as_mut().poll(context)))
}

/// Calls openraft without its events, on any thread.
pub(crate) fn without_events<T>(run: impl FnOnce() -> T) -> T {
    // A program without a subscriber may receive events through the `log` crate, which ends with the first dispatcher.
    if !dispatcher::has_been_set() {
        return run();
    }
    let program = dispatcher::get_default(Dispatch::clone);
    if program.is::<OtherEvents>() {
        return run();
    }
    let outer = PROGRAM.replace(program);
    let done = dispatcher::with_default(&OTHER_EVENTS, run);
    PROGRAM.set(outer);
    done
}

/// Passes the events of all libraries except openraft to the program's subscriber.
struct OtherEvents;

impl OtherEvents {
    fn program() -> Dispatch {
        PROGRAM.with_borrow(Dispatch::clone)
    }
}

impl Subscriber for OtherEvents {
    /// `tracing` combines the answers of all subscribers. If another one wants these events, `tracing` therefore calls
    /// `enabled` for each. If no other one does, they continue to cost nothing.
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::never()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // A span belongs to one subscriber for its whole life, also outside of openraft's tasks.
        if metadata.is_span() {
            return false;
        }
        let program = Self::program();
        (!metadata.target().starts_with(OPENRAFT) || names_openraft(&program)) && program.enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        Self::program().event(event);
    }

    // There are no spans.
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Whether a subscriber treats openraft differently from a library that no filter names.
fn names_openraft(program: &Dispatch) -> bool {
    // This asks for the interest, because `enabled` without an event afterwards would confuse filters of single layers.
    let is_wanted = |event: &'static Example| !program.register_callsite(&event.0).is_never();
    let mut levels = FROM_OPENRAFT.iter().zip(&FROM_ANOTHER);
    levels.any(|(openraft, another)| is_wanted(openraft) != is_wanted(another))
}

/// An event that never occurs.
struct Example(Metadata<'static>);

static FROM_OPENRAFT: [Example; 5] = examples(OPENRAFT);
static FROM_ANOTHER: [Example; 5] = examples("a library that no filter names");

const fn examples(target: &'static str) -> [Example; 5] {
    [
        Example::new(target, Level::ERROR),
        Example::new(target, Level::WARN),
        Example::new(target, Level::INFO),
        Example::new(target, Level::DEBUG),
        Example::new(target, Level::TRACE),
    ]
}

impl Example {
    const fn new(target: &'static str, level: Level) -> Self {
        let fields = FieldSet::new(&[], Identifier(&Nowhere));
        Self(Metadata::new(
            "example",
            target,
            level,
            None,
            None,
            None,
            fields,
            Kind::EVENT,
        ))
    }
}

/// The place of the examples in the code.
struct Nowhere;

impl Callsite for Nowhere {
    fn set_interest(&self, _: Interest) {}

    fn metadata(&self) -> &Metadata<'_> {
        &FROM_ANOTHER[0].0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;
    use parking_lot::Mutex;
    use tracing::subscriber::with_default;
    use tracing_subscriber::layer::{Context, SubscriberExt as _};
    use tracing_subscriber::{EnvFilter, Layer, Registry};

    use super::*;

    /// Collects the target and the level of each event.
    #[derive(Clone, Debug, Default)]
    struct Seen(Arc<Mutex<Vec<String>>>);

    impl<S: Subscriber> Layer<S> for Seen {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            let metadata = event.metadata();
            let line = format!("{} {}", metadata.target(), metadata.level());
            self.0.lock().push(line);
        }
    }

    /// Returns the events of a task of openraft that a subscriber receives.
    fn received(subscriber: impl Subscriber + Send + Sync, seen: &Seen) -> Vec<String> {
        with_default(subscriber, || {
            let task = hide(async {
                tracing::error!(target: "openraft::core", "the core has stopped");
                tracing::debug!(target: "openraft::core", "a step");
                // A task can call code that hides the events again.
                hide(async { tracing::warn!(target: "openraft::raft", "the core has stopped") }).await;
                tracing::warn!(target: "concord_raft", "the disk is full");
            });
            assert_eq!(task.now_or_never(), Some(()));
            tracing::info!(target: "program", "outside of the task");
        });
        std::mem::take(&mut *seen.0.lock())
    }

    const OTHERS: [&str; 2] = ["concord_raft WARN", "program INFO"];

    #[test]
    fn events_of_openraft_are_hidden_and_all_others_pass() {
        let seen = Seen::default();
        assert_eq!(received(Registry::default().with(seen.clone()), &seen), OTHERS);
        for filter in ["info", "trace", "debug,tokio=off"] {
            let subscriber = Registry::default()
                .with(EnvFilter::new(filter))
                .with(seen.clone());
            assert_eq!(received(subscriber, &seen), OTHERS, "{filter}");
            let layer = seen.clone().with_filter(EnvFilter::new(filter));
            assert_eq!(
                received(Registry::default().with(layer), &seen),
                OTHERS,
                "{filter}"
            );
        }
    }

    #[test]
    fn a_filter_that_names_openraft_decides_by_itself() {
        let (core, raft) = (
            ["openraft::core ERROR", "openraft::core DEBUG"],
            "openraft::raft WARN",
        );
        let all = [core.as_slice(), &[raft], &OTHERS].concat();
        let warnings = [&core[..1], &[raft], &OTHERS].concat();
        for (filter, expected) in [("info,openraft=debug", all), ("info,openraft=warn", warnings)] {
            let seen = Seen::default();
            let subscriber = Registry::default()
                .with(EnvFilter::new(filter))
                .with(seen.clone());
            assert_eq!(received(subscriber, &seen), expected, "{filter}");
            let layer = seen.clone().with_filter(EnvFilter::new(filter));
            assert_eq!(
                received(Registry::default().with(layer), &seen),
                expected,
                "{filter}"
            );
        }
    }
}
