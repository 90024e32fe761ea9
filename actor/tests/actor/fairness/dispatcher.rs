//! Actors share tokio tasks, and in a long exchange of messages, one task polls several of them.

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
        // The pool keeps a task for each of the actors that were runnable at once.
        tokio::task::yield_now().await;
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
async fn idle_actors_hold_no_task_and_a_shutdown_leaves_none() {
    let metrics = tokio::runtime::Handle::current().metrics();
    let system = System::new("test");
    let workers = workers::<100>(&system).await;
    assert!(metrics.num_alive_tasks() < 10);
    workers.iter().for_each(|worker| send(worker, || ()));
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

    let ((alive, dropped), system) = (mpsc::channel::<()>(), System::new("test"));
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
        let (runtime, system) = (runtime(2), System::new("test"));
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

#[test]
fn blocked_handler_holds_up_nothing_else_that_its_sender_has_woken() {
    #[derive(Debug, Clone, Copy)]
    enum Woken {
        Actor,
        Caller,
        TaskOfShortExchange,
    }

    let wake_and_block = async |woken, hops, actors: [ActorRef<Job>; 6]| {
        let [relays @ .., other, blocked, keeper] = actors;
        let ((release, released), (done, is_done)) = (mpsc::channel(), mpsc::channel());
        let block = move || {
            send(&blocked, move || {
                _ = done.send(released.recv_timeout(PATIENCE))
            })
        };
        let wakeup = match woken {
            Woken::Actor => {
                relay(
                    &relays,
                    hops,
                    job(move || {
                        send(&other, move || _ = release.send(()));
                        block();
                    }),
                );
                return is_done;
            }
            Woken::Caller => {
                let reply = |reply: Reply<()>| {
                    job(move || {
                        block();
                        reply.send(());
                    })
                };
                let ask = keeper.ask(|it| job(move || relay(&relays, hops, reply(it))));
                ask.timeout(PATIENCE * 2).await.is_ok()
            }
            Woken::TaskOfShortExchange => {
                let (wake, is_woken) = tokio::sync::oneshot::channel();
                relay(
                    &relays,
                    1,
                    job(move || {
                        block();
                        _ = wake.send(());
                    }),
                );
                is_woken.await.is_ok()
            }
        };
        assert!(wakeup && release.send(()).is_ok());
        is_done
    };
    // A runner yields after some of these lengths.
    let cases = [Woken::Actor, Woken::Caller, Woken::TaskOfShortExchange];
    for (woken, hops) in cases.into_iter().cycle().zip(20..32) {
        let runtime = runtime(3);
        let actors = runtime.block_on(async { workers(&System::new("test")).await });
        let is_done = runtime.block_on(runtime.spawn(wake_and_block(woken, hops, actors)));
        assert_eq!(is_done.unwrap().recv(), Ok(Ok(())), "{woken:?} {hops}");
    }
}

#[test]
fn endless_exchange_lets_its_thread_poll_sockets_and_timers() {
    fn bounce(from: ActorRef<Job>, to: ActorRef<Job>, count: Arc<AtomicU64>) {
        count.fetch_add(1, Ordering::Relaxed);
        // This fails once the runtime is dropped.
        _ = to.clone().try_tell(job(move || bounce(to, from, count)));
    }

    let (runtime, (sender, gaps), count) = (runtime(1), mpsc::channel(), Arc::default());
    let [ping, pong] = runtime.block_on(async { workers(&System::new("test")).await });
    bounce(ping, pong, Arc::clone(&count));
    runtime.spawn(async move {
        // Tokio resumes a task that yields after it has polled them.
        while sender.send(count.swap(0, Ordering::Relaxed)).is_ok() {
            tokio::task::yield_now().await;
        }
    });
    let gaps = Vec::from_iter((0..20).map_while(|_| gaps.recv_timeout(PATIENCE).ok()));
    runtime.shutdown_background();
    // Less than 4 messages for each of the 61 tasks after which tokio polls them anyway.
    assert!(
        gaps.len() == 20 && gaps[1..].iter().all(|gap| *gap < 240),
        "{gaps:?}"
    );
}
