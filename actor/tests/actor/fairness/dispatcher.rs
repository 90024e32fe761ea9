//! Actors share tokio tasks. None of them may wait for another because of that.

use std::sync::mpsc;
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
fn handler_can_block_in_place_until_the_actor_that_it_has_woken_has_run() {
    runtime(1).block_on(async {
        let [first, second, third] = workers(&System::new("test")).await;
        let (done, is_done) = mpsc::channel();
        let wait_for_third = move || {
            let (ran, has_run) = mpsc::channel();
            send(&third, move || _ = ran.send(()));
            _ = done.send(tokio::task::block_in_place(|| {
                has_run.recv_timeout(PATIENCE)
            }));
        };
        send(&first, move || send(&second, wait_for_third));
        assert_eq!(is_done.recv(), Ok(Ok(())));
    });
}

#[test]
fn blocked_handler_holds_up_neither_a_reply_nor_another_actor() {
    runtime(3).block_on(async {
        let [first, other, blocked] = workers(&System::new("test")).await;
        for replies in [false, true] {
            let (first, other, blocked) = (first.clone(), other.clone(), blocked.clone());
            let ((release, released), (done, is_done)) = (mpsc::channel(), mpsc::channel());
            let block = move || _ = done.send(released.recv_timeout(PATIENCE));
            if replies {
                // On a worker thread, which then runs the asker next.
                tokio::spawn(async move {
                    let tell_and_reply = |reply: Reply<()>| {
                        job(move || {
                            send(&blocked, block);
                            reply.send(());
                        })
                    };
                    _ = first.ask(tell_and_reply).timeout(PATIENCE * 2).await;
                    _ = release.send(());
                });
            } else {
                send(&first, move || {
                    send(&other, move || _ = release.send(()));
                    send(&blocked, block);
                });
            }
            assert_eq!(is_done.recv(), Ok(Ok(())), "replies: {replies}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
}

#[test]
fn endless_exchange_leaves_the_thread_to_other_tasks() {
    fn bounce(from: ActorRef<Job>, to: ActorRef<Job>) {
        // This fails once the runtime is dropped.
        _ = to.clone().try_tell(job(move || bounce(to, from)));
    }

    let (runtime, (ran, has_run)) = (runtime(1), mpsc::channel());
    let [ping, pong] = runtime.block_on(async { workers(&System::new("test")).await });
    bounce(ping, pong);
    runtime.spawn(async move {
        tokio::time::sleep(Duration::from_millis(10)).await;
        _ = ran.send(());
    });
    let has_run = has_run.recv_timeout(PATIENCE);
    runtime.shutdown_background();
    assert_eq!(has_run, Ok(()));
}
