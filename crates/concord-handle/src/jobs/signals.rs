//! The errors with which the closure of a job ends its attempt, and how a worker finds them within another error.
//!
//! `anyhow` and `#[error(transparent)]` hide the type of an error, but forward its `source()`. So each of these errors has
//! a [`Signal`] as its source.
//!
//! Of a context, `anyhow` forwards only `Display`. So these errors also note their signal when they are displayed. Their text
//! is never searched, because it can come from the input of a job.

use std::cell::Cell;
use std::error::Error;
use std::fmt::{self, Display};
use std::time::Duration;

use super::end::End;

/// How many causes of an error are searched.
const CAUSES_MAX: usize = 64;
/// How many of them become the text of a failure.
const QUOTED_CAUSES_MAX: usize = 8;

/// The error of an attempt. `?` converts any error to it. A dead job keeps its text.
pub type JobError = Box<dyn Error + Send + Sync>;

thread_local! {
    /// The signal of the error that this thread has displayed last.
    static DISPLAYED: Cell<Option<Signal>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Signal {
    #[error("the job is snoozed")]
    Snooze(Duration),
    #[error("the job is given up")]
    GiveUp,
}

/// The error with which a job waits, without using an attempt: `Err(Snooze::new(pause).into())`. It also works as the
/// cause or the context of another error.
#[derive(Clone, Debug, thiserror::Error)]
pub struct Snooze {
    pause: Duration,
    source: Signal,
}

impl Snooze {
    /// Makes the job due again after this pause.
    pub const fn new(pause: Duration) -> Self {
        let source = Signal::Snooze(pause);
        Self { pause, source }
    }
}

impl Display for Snooze {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        DISPLAYED.set(Some(self.source));
        write!(f, "the job waits for {:?}", self.pause)
    }
}

/// The error with which a job is dead at once, whatever attempts it has left: `Err(GiveUp::new(reason).into())`. It also
/// works as the cause or the context of another error.
#[derive(Clone, Debug, thiserror::Error)]
pub struct GiveUp {
    reason: String,
    source: Signal,
}

impl GiveUp {
    /// Sets the reason, which becomes the error of the dead job.
    pub fn new(reason: impl Display) -> Self {
        let (reason, source) = (reason.to_string(), Signal::GiveUp);
        Self { reason, source }
    }
}

impl Display for GiveUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        DISPLAYED.set(Some(self.source));
        f.write_str(&self.reason)
    }
}

pub(super) fn end_of(error: &JobError) -> End {
    let reason = || {
        let quoted = causes(error).filter(|cause| !cause.is::<Signal>());
        Vec::from_iter(quoted.take(QUOTED_CAUSES_MAX).map(ToString::to_string)).join(": ")
    };
    match causes(error).find_map(signal_of) {
        Some(Signal::Snooze(pause)) => End::Snoozed(pause),
        Some(Signal::GiveUp) => End::GivenUp(reason()),
        None => End::Failed(reason()),
    }
}

fn signal_of(cause: &(dyn Error + 'static)) -> Option<Signal> {
    if let Some(signal) = cause.downcast_ref() {
        return Some(*signal);
    }
    DISPLAYED.set(None);
    drop(cause.to_string());
    DISPLAYED.take()
}

fn causes(error: &JobError) -> impl Iterator<Item = &(dyn Error + 'static)> {
    let first: &(dyn Error + 'static) = &**error;
    std::iter::successors(Some(first), |error| (*error).source()).take(CAUSES_MAX)
}

pub(super) fn cause_of<E: Error + 'static>(error: &JobError) -> Option<&E> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    enum Wrapped {
        #[error(transparent)]
        Snooze(#[from] Snooze),
        #[error(transparent)]
        GiveUp(#[from] GiveUp),
        #[error(transparent)]
        Other(#[from] anyhow::Error),
    }

    fn forms<E: Error + Clone + Send + Sync + Into<Wrapped> + 'static>(error: E) -> [JobError; 5] {
        let any = || anyhow::Error::new(error.clone());
        [
            Box::new(error.clone()),
            Box::<Wrapped>::new(error.clone().into()),
            any().into(),
            Wrapped::Other(any()).into(),
            any().context("sending").into(),
        ]
    }

    #[test]
    fn snooze_and_give_up_work_as_a_context_but_their_text_does_not() {
        use anyhow::{Context as _, anyhow};

        let given_up = anyhow!("refused")
            .context(GiveUp::new("no address"))
            .context("sending");
        let end = end_of(&given_up.into());
        assert!(matches!(end, End::GivenUp(reason) if reason == "sending: no address: refused"));
        let snoozed = None::<()>.context(Snooze::new(Duration::ZERO)).unwrap_err();
        assert!(matches!(end_of(&snoozed.into()), End::Snoozed(Duration::ZERO)));
        let text = Snooze::new(Duration::ZERO).to_string();
        assert!(matches!(end_of(&text.into()), End::Failed(_)));
    }

    #[test]
    fn snooze_and_give_up_work_through_anyhow_and_thiserror() {
        let pause = Duration::from_secs(7);
        for error in forms(Snooze::new(pause)) {
            assert!(
                matches!(end_of(&error), End::Snoozed(found) if found == pause),
                "{error:?}"
            );
        }
        for error in forms(GiveUp::new("no address")) {
            let is_reason = |reason: &str| ["no address", "sending: no address"].contains(&reason);
            assert!(
                matches!(end_of(&error), End::GivenUp(reason) if is_reason(&reason)),
                "{error:?}"
            );
        }
        assert!(matches!(end_of(&anyhow::anyhow!("no").into()), End::Failed(_)));
    }
}
