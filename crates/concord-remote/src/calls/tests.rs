//! Tests the retries of calls against a scripted link, with a paused clock.

use futures::stream;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use self::Step::{Answer, Down, Fail, Hang, Lose};
use super::*;

/// What a server does with an attempt.
#[derive(Clone, Copy, Debug)]
enum Step {
    Answer,
    Fail(ErrorKind),
    /// Fails as for a write whose id the cluster has forgotten.
    Forget,
    /// Refuses the connection.
    Down,
    /// Closes the connection after the call has arrived.
    Lose,
    Hang,
}

/// Each server performs its steps in order, and then repeats the last one.
#[derive(Debug)]
struct Script {
    servers: &'static [&'static [Step]],
    attempts: Mutex<Vec<Attempt>>,
}

impl Link for Script {
    fn send(&self, attempt: Attempt) -> Deliveries {
        let at = attempt.endpoint;
        let earlier = self.asked().iter().filter(|asked| **asked == at).count();
        self.attempts.lock().push(attempt);
        let steps = self.servers[at];
        let answer = match steps[earlier.min(steps.len() - 1)] {
            Answer => Ok(Bytes::new()),
            Fail(kind) => Err(Error::new(kind, "planned").with("fact", 1_u64)),
            Step::Forget => {
                Err(Error::new(ErrorKind::OutcomeUnknown, "").with("reason", "forgotten".to_owned()))
            }
            Down => return stream::iter([Err(ClientError::lost("", "refused".to_owned(), false))]).boxed(),
            Lose => return stream::empty().boxed(),
            Hang => return stream::pending().boxed(),
        };
        let revision = Revision::new(7);
        stream::iter([Ok(Delivery { revision, answer })])
            .chain(stream::pending())
            .boxed()
    }
}

impl Script {
    fn asked(&self) -> Vec<usize> {
        self.attempts
            .lock()
            .iter()
            .map(|attempt| attempt.endpoint)
            .collect()
    }
}

const TIMEOUT: Duration = Duration::from_secs(20);
const CALL: Bytes = Bytes::from_static(b"call");

fn scripted(servers: &'static [&'static [Step]]) -> (Calls, Arc<Script>) {
    let script = Arc::new(Script {
        servers,
        attempts: Mutex::default(),
    });
    let names = (0..servers.len()).map(|at| at.to_string()).collect();
    (Calls::over(script.clone(), names, TIMEOUT), script)
}

async fn code(calls: &Calls, effect: Effect) -> &'static str {
    calls
        .call(CALL, effect, TIMEOUT)
        .await
        .map_or_else(|error| error.code(), |_| "ok")
}

#[tokio::test(start_paused = true)]
async fn the_outcome_is_unknown_exactly_if_a_write_may_have_been_applied() {
    use ErrorKind::{ConditionFailed, Forbidden, NoQuorum, NotReady, Overloaded, Unsupported};
    const UNKNOWN: &str = "outcome_unknown";
    // The codes for a read, a write that is applied once, and another write.
    let cases: [(&[&[Step]], _); 11] = [
        (
            &[&[Lose, Down, Down, Fail(NoQuorum), Answer]],
            ["ok", "ok", UNKNOWN],
        ),
        (&[&[Fail(NotReady), Down, Answer]], ["ok"; 3]),
        (&[&[Down]], ["no_quorum"; 3]),
        (&[&[Fail(NoQuorum)]], ["no_quorum"; 3]),
        (&[&[Fail(Overloaded), Answer]], ["overloaded"; 3]),
        (&[&[Hang, Answer]], ["no_quorum", "ok", UNKNOWN]),
        (&[&[Lose, Down]], ["no_quorum", UNKNOWN, UNKNOWN]),
        (&[&[Lose, Fail(Forbidden)]], ["forbidden", UNKNOWN, UNKNOWN]),
        (&[&[Lose, Fail(Unsupported)]], ["unsupported", UNKNOWN, UNKNOWN]),
        (
            &[&[Lose, Fail(ConditionFailed)]],
            ["condition_failed", "condition_failed", UNKNOWN],
        ),
        (&[&[Step::Forget, Answer]], [UNKNOWN; 3]),
    ];
    for (servers, expected) in cases {
        for (effect, expected) in [Effect::Reads, Effect::WritesOnce, Effect::Writes]
            .into_iter()
            .zip(expected)
        {
            let (calls, began) = (scripted(servers).0, Instant::now());
            // A read is tried again only if the cluster has answered before.
            if matches!(servers, [[Lose, ..]]) {
                calls.shared.order.answered(0);
            }
            assert_eq!(code(&calls, effect).await, expected, "{effect:?} {servers:?}");
            assert!(began.elapsed() <= TIMEOUT);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn endpoints_that_have_never_answered_fail_at_once_and_others_are_waited_for() {
    let (calls, began) = (
        scripted(&[&[Down, Answer, Down, Down, Answer], &[Down]]).0,
        Instant::now(),
    );
    assert_eq!(code(&calls, Effect::Reads).await, "no_quorum");
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert_eq!(code(&calls, Effect::Reads).await, "ok");
    assert_eq!(code(&calls, Effect::Reads).await, "ok");
    assert_eq!(calls.revision().get(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_is_passed_within_a_short_timeout_and_then_avoided() {
    for effect in [Effect::Reads, Effect::WritesOnce, Effect::Writes] {
        let (calls, script) = scripted(&[&[Hang], &[Answer]]);
        let timeout = Duration::from_millis(100);
        for _ in 0..2 {
            calls.call(CALL, effect, timeout).await.unwrap();
        }
        assert_eq!(
            script.asked().iter().filter(|at| **at == 0).count(),
            1,
            "{effect:?}"
        );
        let attempts = script.attempts.lock();
        assert!(attempts.iter().all(|attempt| attempt.timeout < timeout));
        assert_eq!(attempts[0].call.is_empty(), effect == Effect::Writes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_does_not_keep_a_call_from_one_that_returns() {
    let (calls, _) = scripted(&[&[Hang], &[Down, Down, Answer]]);
    assert_eq!(code(&calls, Effect::Reads).await, "ok");
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_node_keeps_its_facts_and_gets_no_other() {
    let (calls, _) = scripted(&[&[Fail(ErrorKind::NotReady)], &[Down]]);
    let error = calls.call(CALL, Effect::Reads, TIMEOUT).await.unwrap_err();
    let names: Vec<_> = error.details().map(|(name, _)| name).collect();
    assert_eq!((error.message(), names), ("planned", vec!["fact"]));
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_fell_silent_is_opened_on_another_server() {
    let (calls, script) = scripted(&[&[Answer], &[Answer]]);
    let (_, mut answers) = calls.open(CALL, TIMEOUT).await.unwrap();
    assert_eq!(answers.next(TIMEOUT).await.unwrap_err().code(), "not_ready");
    calls.open(CALL, TIMEOUT).await.unwrap();
    assert_eq!(script.asked(), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn closing_ends_calls_and_watches_and_is_honest_about_a_write_that_was_sent() {
    let (calls, script) = scripted(&[&[Answer, Hang]]);
    let other = calls.with_token("hunter2");
    let (_, mut answers) = other.open(CALL, TIMEOUT).await.unwrap();
    let (read, write, watch, ()) = tokio::join!(
        biased;
        code(&other, Effect::Reads),
        code(&calls, Effect::WritesOnce),
        answers.next(TIMEOUT),
        async { calls.close() }
    );
    assert_eq!(
        [read, write, watch.unwrap_err().code()],
        ["shutting_down", "outcome_unknown", "shutting_down"]
    );
    assert_eq!(code(&calls, Effect::WritesOnce).await, "shutting_down");
    assert_eq!(script.asked().len(), 3);
    assert!(!format!("{other:?} {answers:?} {script:?}").contains("hunter2"));
}

/// Reads until this call has arrived.
async fn receive(stream: &mut TcpStream, call: &[u8]) {
    let mut request = Vec::new();
    while !request.ends_with(call) {
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
    }
}

/// Answers the only call of a request, and closes the connection.
async fn respond(mut stream: TcpStream) {
    let mut frame = Vec::new();
    let head = crate::api::calls::FrameHead {
        id: 0,
        is_error: false,
        revision: Revision::new(7),
        length: 0,
    };
    head.write(&mut frame);
    let (name, length) = (crate::api::header::REVISION, frame.len());
    let head =
        format!("HTTP/1.1 200 OK\r\n{name}: 7\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    stream
        .write_all(&[head.as_bytes(), &frame].concat())
        .await
        .unwrap();
}

/// A call to a server that has answered before begins without a timer.
#[tokio::test]
async fn a_call_without_a_timer_still_ends_by_its_answer_its_timeout_or_a_close() {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let calls = Calls::connect(RemoteConfig::new([socket.local_addr().unwrap().to_string()])).unwrap();
    let write = |timeout| calls.call(Bytes::from_static(b"the call"), Effect::Writes, timeout);
    let arrived = async || {
        let (mut stream, _) = socket.accept().await.unwrap();
        receive(&mut stream, b"the call").await;
        stream
    };
    let long = Duration::from_secs(600);
    for delay in [0, 0, 100] {
        let server = async {
            let stream = arrived().await;
            // tidy-allow(sleep): the server is slow.
            tokio::time::sleep(Duration::from_millis(delay)).await;
            respond(stream).await;
        };
        assert!(tokio::join!(write(long), server).0.unwrap().is_empty());
    }
    assert_eq!(calls.revision(), Revision::new(7));
    assert_eq!(calls.shared.order.first(), Some(0));

    let (late, _silent) = tokio::join!(write(2 * PROMPT_TIMEOUT_MIN), arrived());
    assert_eq!(late.unwrap_err().kind(), ErrorKind::OutcomeUnknown);

    calls.shared.order.answered(0);
    let close = async {
        let silent = arrived().await;
        calls.close();
        silent
    };
    let (closed, _silent) = tokio::join!(write(long), close);
    assert_eq!(closed.unwrap_err().kind(), ErrorKind::OutcomeUnknown);
}
