//! The default routing, in which the workers take their jobs from one queue.

use std::sync::{Arc, Barrier};

use futures::future::{join_all, try_join_all};
use greenroom::prelude::*;
use greenroom::{Autoscale, DeadLetterReason};
use tokio::time::Instant;

use super::{Job, JobLog};
use crate::support::{ms, secs, sleep};

#[tokio::test(start_paused = true)]
async fn queue_has_the_limits_of_all_mailboxes_and_grows_with_the_pool() {
    type Configure = fn(greenroom::MailboxConfig<Job>) -> greenroom::MailboxConfig<Job>;
    let limits: [Configure; 2] = [|m| m.capacity(3), |m| m.max_bytes(30, |_| 10)];

    for limit in limits {
        let system = System::new("pools");
        let pool = system.pool("pool", 2, JobLog::default().factory());
        let pool = pool.mailbox(limit).await.unwrap();
        let fill = || {
            (0..100)
                .take_while(|_| pool.try_tell(Job::Work(0)).is_ok())
                .count()
        };

        assert_eq!(fill(), 6);
        assert_eq!(pool.mailbox_utilization(), 1.0);
        assert_eq!(system.inspect().find("/user/pool").unwrap().mailbox_len, 6);

        // Each of the three workers then has a job.
        pool.resize(3).await.unwrap();
        sleep(ms(1)).await;
        assert_eq!(fill(), 9 - 3);
    }
}

#[tokio::test(start_paused = true)]
async fn priorities_and_evictions_apply_to_the_whole_queue() {
    let system = System::new("pools");
    let job_log = JobLog::default();
    let mut dead_letters = greenroom::testkit::DeadLetterProbe::new(&system);
    let pool = system
        .pool("pool", 1, job_log.factory())
        .mailbox(|mailbox| {
            let lane = |job: &Job| usize::from(matches!(job, Job::Record(_, 0..10)));
            mailbox
                .capacity(3)
                .priority(2, lane)
                .overflow(Overflow::DropOldest)
        });
    let pool = pool.await.unwrap();

    for number in [1, 2, 3, 10] {
        pool.try_tell(Job::Record(0, number)).unwrap();
    }

    let evicted = dead_letters.expect().await;
    assert!(matches!(evicted.reason, DeadLetterReason::Displaced));
    assert!(matches!(evicted.take_message(), Some(Job::Record(0, 1))));

    system.shutdown().await.unwrap();
    assert_eq!(job_log.by_key()[&0], [10, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn pool_scales_with_its_queue() {
    let system = System::new("pools");
    let pool = system.pool("pool", 1, JobLog::default().factory());
    let pool = pool.mailbox(|mailbox| mailbox.capacity(10));
    let pool = pool.autoscale(Autoscale::new(1, 4)).await.unwrap();

    for _ in 0..30 {
        pool.tell(Job::Work(0)).await.unwrap();
    }
    assert!(pool.size() > 1);

    sleep(secs(100)).await;
    assert_eq!(pool.size(), 1);
}

#[tokio::test(start_paused = true)]
async fn jobs_outlive_any_worker_but_the_last() {
    for (killed, handled) in [(2, 20), (3, 0)] {
        let system = System::new("pools");
        let job_log = JobLog::default();
        let pool = system.pool("pool", 3, job_log.factory()).await.unwrap();
        for number in 0..20 {
            pool.try_tell(Job::Record(0, number)).unwrap();
        }

        pool.workers()[..killed].iter().for_each(ActorRef::kill);
        sleep(secs(1)).await;
        assert_eq!(job_log.count(), handled);
        assert_eq!(system.dead_letter_counts().stopped, 20 - handled as u64);
    }
}

/// Serves each request in a task, and stashes those that arrive meanwhile.
#[derive(Default)]
struct Fetcher {
    current: Option<Reply<()>>,
}

enum FetcherMsg {
    Fetch(u64, Reply<()>),
    /// Like `Fetch`, with a timer.
    Wait(u64, Reply<()>),
    /// Like `Fetch`, with a message from a task that the worker does not know of.
    Delegate(u64, Reply<()>),
    Fetched,
    /// Stashed until `Fetched` arrives as a job.
    Park(Reply<()>),
}

impl Actor for Fetcher {
    type Msg = FetcherMsg;

    async fn handle(&mut self, message: FetcherMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            FetcherMsg::Fetched => {
                self.current.take().expect("a request is open").send(());
                ctx.unstash_all();
            }
            message if self.current.is_some() => ctx.stash(message)?,
            FetcherMsg::Fetch(millis, reply) => {
                self.current = Some(reply);
                ctx.pipe_to_self(sleep(ms(millis)), |_| FetcherMsg::Fetched)?;
            }
            FetcherMsg::Wait(millis, reply) => {
                self.current = Some(reply);
                ctx.send_after(ms(millis), FetcherMsg::Fetched);
            }
            FetcherMsg::Delegate(millis, reply) => {
                self.current = Some(reply);
                let myself = ctx.myself();
                tokio::spawn(async move {
                    sleep(ms(millis)).await;
                    _ = myself.tell(FetcherMsg::Fetched).await;
                });
            }
            FetcherMsg::Park(reply) => self.current = Some(reply),
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn worker_that_stashes_does_not_take_the_whole_queue() {
    // The slow worker learns that it is busy only from the job that it stashes. If it may be
    // waiting for a job, it gets its share of them.
    type Job = fn(u64, Reply<()>) -> FetcherMsg;
    let cases: [(Job, _); 3] = [
        (FetcherMsg::Fetch, 2..=2),
        (FetcherMsg::Wait, 2..=2),
        (FetcherMsg::Delegate, 2..=35),
    ];

    for (job, expected) in cases {
        let system = System::new("pools");
        let pool = system.pool("pool", 3, Fetcher::default).await.unwrap();

        let durations = [60_000].into_iter().chain([10; 100]);
        let calls = durations.map(|millis| pool.ask(move |reply| job(millis, reply)));
        let results = join_all(calls).await;

        let failures = results.iter().filter(|result| result.is_err()).count();
        assert!(expected.contains(&failures), "{failures}");
    }
}

#[tokio::test(start_paused = true)]
async fn stash_can_wait_for_a_job() {
    let system = System::new("pools");
    let pool = system.pool("pool", 1, Fetcher::default).await.unwrap();

    let parked = try_join_all([pool.ask(FetcherMsg::Park), pool.ask(FetcherMsg::Park)]);
    let release = async {
        for _ in 0..2 {
            sleep(ms(10)).await;
            pool.tell(FetcherMsg::Fetched).await.unwrap();
        }
    };

    let started_at = Instant::now();
    tokio::join!(parked, release).0.unwrap();
    assert_eq!(started_at.elapsed(), ms(20));
}

struct Cruncher;

#[actor]
impl Cruncher {
    #[message]
    fn block(&self, until: Arc<Barrier>) {
        until.wait();
    }

    #[message]
    fn double(&self, number: u32) -> u32 {
        2 * number
    }
}

/// A lost wakeup would leave a call behind the blocked worker, where it times out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn threads_serve_all_calls_beside_a_blocked_one_while_the_pool_is_resized() {
    let system = System::new("pools");
    let pool = system.blocking_pool("pool", 4, || Cruncher).await.unwrap();
    let barrier = Arc::new(Barrier::new(2));
    pool.block(Arc::clone(&barrier)).await.unwrap();

    let callers = (0..4).map(|_| {
        let pool = pool.clone();
        tokio::spawn(async move {
            for number in 0..300 {
                assert_eq!(pool.double(number).await.unwrap(), 2 * number);
            }
        })
    });
    let resize = async {
        for workers in [2, 6, 3, 5, 2] {
            pool.resize(workers).await.unwrap();
        }
    };
    let (results, ()) = tokio::join!(try_join_all(callers), resize);

    barrier.wait();
    results.unwrap();
    system.shutdown().await.unwrap();
}
