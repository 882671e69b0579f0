//! Tells the user of a long-running command about a lasting outage. The handle itself waits through one without a word.

use std::convert::Infallible;
use std::time::Duration;

use concord_kv::{Concord, ErrorKind};
use tokio::time::{Instant, sleep};

use crate::args::{Command, RegistryCommand};
use crate::output::note;

/// An outage that is shorter than this gets no note. An election takes less.
const NOTE_AFTER: Duration = Duration::from_secs(5);
/// The time between two notes about one outage.
const NOTE_INTERVAL: Duration = Duration::from_secs(60);
/// The time between two attempts to reach the cluster.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Runs beside a command. After each failure of its background work, it finds out whether the cluster answers.
pub(crate) fn report(db: Concord, command: &Command) -> impl Future<Output = Infallible> + use<> {
    let notes_refusals = matches!(
        command,
        Command::Registry(RegistryCommand::Register(_)) | Command::Mirror(_)
    );
    follow(db, notes_refusals)
}

/// `notes_refusals`: the command itself says that its token is refused.
async fn follow(db: Concord, notes_refusals: bool) -> Infallible {
    loop {
        db.next_retry().await;
        let began = Instant::now();
        let mut next_note = began + NOTE_AFTER;
        let mut is_noted = false;
        while let Err(cause) = db.check_answers(NOTE_AFTER).await {
            if notes_refusals && cause.kind() == ErrorKind::Unauthorized {
                break;
            }
            if Instant::now() >= next_note {
                let seconds = began.elapsed().as_secs();
                note(&format!(
                    "the cluster has not answered for {seconds} s, and this command keeps trying: {cause}"
                ));
                next_note = Instant::now() + NOTE_INTERVAL;
                is_noted = true;
            }
            sleep(PROBE_PAUSE).await;
        }
        if is_noted {
            note("the cluster answers again");
        }
        sleep(PROBE_PAUSE).await;
    }
}
