//! Remote handles for a node in this process, without a server.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use concord_remote::http::ClientError;
use concord_remote::{Attempt, Calls, Delivery, Link};
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream, StreamExt as _};

use crate::interface::answer_call;
use crate::{Concord, Config};

pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

type Delay = dyn Fn(&Attempt) -> BoxFuture<'static, ()> + Send + Sync;

struct Direct {
    db: Concord,
    on_the_way: Box<Delay>,
}

impl fmt::Debug for Direct {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.db.fmt(f)
    }
}

impl Link for Direct {
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        if attempt.call.is_empty() {
            let (revision, answer) = (self.db.revision(), Ok(attempt.call));
            return stream::iter([Ok(Delivery { revision, answer })]).boxed();
        }
        let call = attempt.call.clone();
        let (db, way) = (self.db.clone(), (self.on_the_way)(&attempt));
        let answers = async move {
            way.await;
            let (first, more) = match answer_call(db.node().unwrap().clone(), call).await {
                Ok(answered) => (Ok(answered.first), answered.more),
                Err(error) => (Err(error), None),
            };
            let answers = stream::iter([first]).chain(stream::iter(more).flatten());
            answers.map(move |answer| {
                let revision = db.revision();
                Ok(Delivery { revision, answer })
            })
        };
        answers.flatten_stream().boxed()
    }
}

pub(crate) async fn open() -> Concord {
    let config = Config::temporary().request_timeout(PATIENCE);
    Concord::open(config).await.unwrap()
}

/// Returns a remote handle whose calls reach the node when `on_the_way` has completed.
pub(crate) fn remote_with<F: Future<Output = ()> + Send + 'static>(
    db: &Concord,
    on_the_way: impl Fn(&Attempt) -> F + Send + Sync + 'static,
) -> Concord {
    connect(Direct {
        db: db.clone(),
        on_the_way: Box::new(move |attempt| on_the_way(attempt).boxed()),
    })
}

fn connect(link: Direct) -> Concord {
    Calls::over(Arc::new(link), vec!["node".to_owned()], PATIENCE).into()
}

/// Returns a link whose calls reach the node at once.
pub(crate) fn direct(db: &Concord) -> Arc<dyn Link> {
    Arc::new(Direct {
        db: db.clone(),
        on_the_way: Box::new(|_| async {}.boxed()),
    })
}

/// Returns a remote handle for a server that does not know the call with this number.
pub(crate) fn remote_without(db: &Concord, number: u8) -> Concord {
    Calls::over(
        Arc::new(Older(direct(db), number)),
        vec!["node".to_owned()],
        PATIENCE,
    )
    .into()
}

#[derive(Debug)]
struct Older(Arc<dyn Link>, u8);

impl Link for Older {
    fn send(&self, mut attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        if attempt.call.first() == Some(&self.1) {
            // No call has the number 127.
            attempt.call = vec![127_u8].into();
        }
        self.0.send(attempt)
    }
}

/// Returns a remote handle, and the number of bytes in its answers.
pub(crate) fn remote_metered(db: &Concord) -> (Concord, Arc<AtomicUsize>) {
    let bytes = Arc::new(AtomicUsize::new(0));
    let link = Arc::new(Metered(direct(db), Arc::clone(&bytes)));
    (Calls::over(link, vec!["node".to_owned()], PATIENCE).into(), bytes)
}

#[derive(Debug)]
struct Metered(Arc<dyn Link>, Arc<AtomicUsize>);

impl Link for Metered {
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        let bytes = Arc::clone(&self.1);
        let count = move |delivery: &Result<Delivery, ClientError>| {
            if let Ok(Delivery {
                answer: Ok(answer), ..
            }) = delivery
            {
                bytes.fetch_add(answer.len(), Ordering::Relaxed);
            }
        };
        self.0.send(attempt).inspect(count).boxed()
    }
}

pub(crate) fn remote(db: &Concord) -> Concord {
    remote_with(db, |_| async {})
}
