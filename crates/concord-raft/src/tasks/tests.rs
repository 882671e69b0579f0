//! Tests of groups of tasks.

use std::future::pending;
use std::thread;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio::task::id;

use super::*;

#[tokio::test]
async fn tasks_of_a_group_share_one_task_of_the_runtime() {
    let group = TaskGroup::new(1);
    let (report, reported) = oneshot::channel();
    let outer = group.spawn(async move {
        spawn(async move { report.send(id()).unwrap() });
        (id(), reported.await.unwrap())
    });
    let (outer, inner) = outer.await.unwrap();
    assert_eq!(outer, inner);
    // The group has ended with its last task, and begins again.
    assert_ne!(group.spawn(async { id() }).await.unwrap(), outer);
}

#[tokio::test]
async fn a_task_that_panics_does_not_end_the_others() {
    let group = TaskGroup::new(1);
    let (release, released) = oneshot::channel();
    let waiting = group.spawn(released);
    group.add(async { panic!("the test plans this panic") }.boxed());
    let failed = group.spawn(async { panic!("the test plans this panic") });
    assert_eq!(failed.await, Err::<(), _>(TaskError::Panicked));
    release.send(7).unwrap();
    assert_eq!(waiting.await, Ok(Ok(7)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_has_left_does_not_delay_the_group() {
    let group = TaskGroup::new(1);
    let (begin, begun) = oneshot::channel();
    let (release, released) = std::sync::mpsc::channel();
    let computing = group.spawn(async move {
        leave().await;
        leave().await;
        begin.send(()).unwrap();
        // Blocks its thread, as a long computation does.
        released.recv().unwrap();
        TaskGroup::current().is_none()
    });
    begun.await.unwrap();
    group.spawn(async move { release.send(()).unwrap() });
    assert_eq!(computing.await, Ok(true));
}

#[tokio::test]
async fn a_task_rejoins_the_group_that_it_has_left() {
    let group = TaskGroup::new(1);
    let moving = group.spawn(async {
        let mut is_inside = Vec::new();
        for _ in 0..2 {
            rejoin().await;
            is_inside.push(TaskGroup::current().is_some());
            leave().await;
            is_inside.push(TaskGroup::current().is_some());
        }
        is_inside
    });
    assert_eq!(moving.await, Ok(vec![true, false, true, false]));
}

#[tokio::test]
async fn a_busy_group_gives_other_tasks_their_turn() {
    let group = TaskGroup::new(1);
    group.spawn(poll_fn(|context| {
        context.waker().wake_by_ref();
        Poll::<()>::Pending
    }));
    assert_eq!(group.spawn(async { 1 }).await, Ok(1));
    assert_eq!(tokio::spawn(async { 2 }).await.unwrap(), 2);
}

#[tokio::test]
async fn a_future_that_runs_in_a_group_ends_with_its_caller() {
    let (alive, ended) = oneshot::channel::<()>();
    let (begin, begun) = oneshot::channel();
    let future = async move {
        let _alive = alive;
        begin.send(TaskGroup::current().is_some()).unwrap();
        pending().await
    };
    let caller = tokio::spawn(TaskGroup::new(1).run(future.boxed()));
    assert!(begun.await.unwrap());
    caller.abort();
    assert!(ended.await.is_err());
}

#[tokio::test]
async fn a_thread_that_wakes_a_waiting_group_runs_it() {
    let group = TaskGroup::new(1);
    let (release, released) = oneshot::channel();
    let woken = group.spawn(async {
        released.await.unwrap();
        let thread = thread::current().id();
        // Timers and tasks belong to the runtime of the group.
        tokio::time::timeout(Duration::from_secs(60), tokio::spawn(async {}))
            .await
            .unwrap()
            .unwrap();
        thread
    });
    group.spawn(async {}).await.unwrap();
    let waking = thread::spawn(move || group.continue_after(|| release.send(()).unwrap()));
    let expected = waking.thread().id();
    waking.join().unwrap();
    assert_eq!(woken.await, Ok(expected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_task_is_forgotten_while_two_threads_run_a_group() {
    let group = TaskGroup::new(1);
    let (requests, received) = std::sync::mpsc::channel::<oneshot::Sender<()>>();
    let own = group.clone();
    let log = thread::spawn(move || {
        for done in received {
            own.continue_after(|| done.send(()).unwrap());
        }
    });
    for _ in 0..10_000 {
        let tasks = [(); 2].map(|()| {
            let (requests, (done, synced)) = (requests.clone(), oneshot::channel());
            group.spawn(async move {
                requests.send(done).unwrap();
                synced.await.unwrap();
            })
        });
        futures::future::try_join_all(tasks).await.unwrap();
    }
    drop(requests);
    log.join().unwrap();
}

#[test]
fn tasks_are_dropped_with_the_runtime_also_if_they_have_not_started() {
    let runtime = Builder::new_current_thread().build().unwrap();
    let group = TaskGroup::new(1);
    let own = group.clone();
    let task = {
        let _entered = runtime.enter();
        group.spawn(async move { drop(own) })
    };
    drop(runtime);
    assert_eq!(task.now_or_never(), Some(Err(TaskError::Dropped)));
    assert_eq!(Arc::strong_count(&group.0), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_wake_from_another_thread_is_lost() {
    const ROUNDS: u32 = 20_000;
    let group = TaskGroup::new(1);
    let (ask, mut asked) = mpsc::channel(1);
    let (answer, mut answered) = mpsc::channel(1);
    group.spawn(async move {
        while let Some(number) = asked.recv().await {
            answer.send(number).await.unwrap();
        }
    });
    for number in 0..ROUNDS {
        ask.send(number).await.unwrap();
        assert_eq!(group.spawn(async move { number }).await, Ok(number));
        assert_eq!(answered.recv().await, Some(number));
    }
}
