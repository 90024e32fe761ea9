//! Each actor is an ordinary tokio task.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures::FutureExt;
use greenroom::StopReason;
use greenroom::prelude::*;
use tokio::runtime::{Builder, Runtime};

const PATIENCE: Duration = Duration::from_secs(20);

/// Runs each message, and holds a value until it is dropped.
struct Worker<T>(T);

struct Job(Box<dyn FnOnce() + Send>);

fn job(run: impl FnOnce() + Send + 'static) -> Job {
    Job(Box::new(run))
}

impl<T: Send + 'static> Actor for Worker<T> {
    type Msg = Job;

    async fn handle(&mut self, Job(run): Job, _: &mut Context<Self>) -> ActorResult {
        run();
        Ok(())
    }
}

fn runtime(workers: usize) -> Runtime {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(workers).enable_time().build();
    runtime.expect("create a runtime")
}

/// Returns actors that have become idle.
async fn workers<const N: usize>(system: &System) -> [ActorRef<Job>; N] {
    let mut workers = Vec::new();
    for _ in 0..N {
        workers.push(system.spawn_value(Worker(())).await.expect("spawn"));
    }

    tokio::time::sleep(Duration::from_millis(5)).await;
    workers.try_into().expect("there are N")
}

fn send(worker: &ActorRef<Job>, run: impl FnOnce() + Send + 'static) {
    worker.try_tell(job(run)).expect("the mailbox has room");
}

/// Runs `last` after a message has made `hops` hops among `actors`.
fn relay(actors: &[ActorRef<Job>], hops: usize, last: Job) {
    let forward = |next, actor: &ActorRef<Job>| {
        let actor = actor.clone();
        job(move || actor.try_tell(next).expect("the mailbox has room"))
    };
    actors.iter().cycle().take(hops).fold(last, forward).0();
}

#[tokio::test(start_paused = true)]
async fn each_actor_keeps_one_task_and_a_shutdown_leaves_none() {
    let metrics = tokio::runtime::Handle::current().metrics();
    let system = System::new("test");
    let workers = workers::<100>(&system).await;
    let id_of = async |worker: &ActorRef<Job>| {
        let id = worker.ask(|reply| job(move || reply.send(tokio::task::id())));
        id.await.unwrap()
    };

    let mut ids = HashSet::new();
    for worker in &workers {
        assert!(ids.insert(id_of(worker).await));
        assert!(!ids.insert(id_of(worker).await));
    }

    system.shutdown().await.unwrap();
    drop((system, workers));
    tokio::time::sleep(PATIENCE).await;
    assert_eq!(metrics.num_alive_tasks(), 0);
}

#[test]
fn dropped_runtime_kills_its_idle_actors() {
    struct PanicOnDrop;

    impl Drop for PanicOnDrop {
        fn drop(&mut self) {
            panic!("the factory's destructor");
        }
    }

    let (alive, dropped) = mpsc::channel::<()>();
    let system = System::new("test");
    let captured = PanicOnDrop;
    let factory = move || Worker((alive.clone(), size_of_val(&captured)));
    let worker = runtime(2).block_on(async {
        let worker = system.spawn("worker", factory).await.unwrap();
        workers::<1>(&system).await;
        worker
    });
    assert_eq!(dropped.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    assert!(matches!(
        worker.terminated().now_or_never(),
        Some(StopReason::Killed)
    ));
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the handlers must occupy their workers"
)]
fn dropped_runtime_kills_its_busy_actors() {
    for round in 0..40 {
        let runtime = runtime(2);
        let system = System::new("test");
        let workers = runtime.block_on(workers::<200>(&system));
        for worker in &workers {
            send(worker, || std::thread::sleep(Duration::from_micros(100)));
        }

        drop(runtime);
        assert!(workers.iter().all(ActorRef::is_stopped), "round {round}");
    }
}

#[test]
fn handler_can_block_in_place_until_the_actor_that_it_has_woken_has_run() {
    runtime(1).block_on(async {
        let [relays @ .., third] = workers::<5>(&System::new("test")).await;
        let (done, is_done) = mpsc::channel();
        let wait_for_third = move || {
            let (ran, has_run) = mpsc::channel();
            send(&third, move || _ = ran.send(()));
            _ = done.send(tokio::task::block_in_place(|| {
                has_run.recv_timeout(PATIENCE)
            }));
        };

        relay(&relays, 4, job(wait_for_third));
        assert_eq!(is_done.recv(), Ok(Ok(())));
    });
}

/// Blocks the thread for longer than a time slice.
fn work() {
    let started = tokio::time::Instant::now();
    while started.elapsed() < Duration::from_micros(150) {}
}

#[test]
fn blocked_handler_does_not_hold_up_the_backlog_of_its_sender() {
    // The time slice ends by its length in time, or by its number of messages.
    for (backlog, run) in [(40, work as fn()), (1_000, || ())] {
        for is_other_worker_busy in [false, true] {
            let runtime = runtime(2);
            let [sender, blocker, other] = runtime.block_on(workers(&System::new("test")));
            let [blocks, queued, done] = [(); 3].map(|()| mpsc::channel::<()>());
            if is_other_worker_busy {
                let (runs, is_running) = mpsc::channel();
                send(&other, move || _ = (runs.send(()), blocks.1.recv()));
                is_running.recv().unwrap();
            }

            let (result, is_done) = mpsc::channel();
            let block = move || {
                drop(blocks.0);
                _ = result.send(done.1.recv_timeout(PATIENCE));
            };
            send(&sender, move || {
                _ = queued.1.recv();
                send(&blocker, block);
            });

            (0..backlog).for_each(|_| send(&sender, run));
            send(&sender, move || _ = done.0.send(()));
            drop(queued.0);
            assert_eq!(
                is_done.recv(),
                Ok(Ok(())),
                "{backlog} {is_other_worker_busy}"
            );
        }
    }
}

#[test]
fn tell_times_out_while_the_actor_blocks_the_senders_worker() {
    let runtime = runtime(2);
    let system = System::new("test");
    let (_release, released) = mpsc::channel::<()>();
    let (result, timed_out) = mpsc::channel();
    runtime.spawn(async move {
        let blocker = system
            .spawn_value(Worker(()))
            .mailbox(|mailbox| mailbox.capacity(1));
        let blocker = blocker.start().unwrap();
        send(&blocker, move || _ = released.recv());

        let tell = || blocker.tell(job(|| ())).timeout(Duration::from_millis(30));
        while tell().await.is_ok() {}
        _ = result.send(());
    });
    assert_eq!(timed_out.recv_timeout(PATIENCE), Ok(()));
}

#[test]
fn saturated_actor_lets_its_worker_poll_sockets_and_timers() {
    fn repeat(actor: &ActorRef<Job>, count: Arc<AtomicU64>) {
        work();
        count.fetch_add(1, Ordering::Relaxed);
        let myself = actor.clone();
        // This fails once the runtime is dropped.
        _ = actor.try_tell(job(move || repeat(&myself, count)));
    }

    let runtime = runtime(1);
    let (sender, gaps) = mpsc::channel();
    let count = Arc::default();
    let [actor] = runtime.block_on(workers(&System::new("test")));
    (0..100).for_each(|_| repeat(&actor, Arc::clone(&count)));

    runtime.spawn(async move {
        // Tokio resumes a task that yields after it has polled them.
        while sender.send(count.swap(0, Ordering::Relaxed)).is_ok() {
            tokio::task::yield_now().await;
        }
    });

    let mut gaps = Vec::from_iter((0..21).map(|_| gaps.recv_timeout(PATIENCE).unwrap()));
    gaps.sort_unstable();

    // A time slice has 4 of these messages. Tokio alone would wait for 61 time slices.
    assert!(gaps[10] <= 16, "{gaps:?}");
}
