//! Handlers that await each other's asks.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use greenroom::prelude::*;
use greenroom::{Ask, GuardedCause, Outcome};
use greenroom_resilience::Pipeline;
use tokio::time::{Instant, sleep, timeout};

use crate::support::{is_pending, ms, secs};

type Peer = ActorRef<RunnerMsg>;
type Answer = Result<(), AskError>;
type Job = BoxFuture<'static, Answer>;

/// Runs the futures that it receives in its handlers.
#[derive(Default)]
struct Runner {
    held: Vec<Reply<()>>,
}

#[actor]
impl Runner {
    #[message]
    async fn run(&mut self, job: Job) -> Answer {
        job.await
    }

    #[message]
    async fn run_unawaited(&mut self, job: BoxFuture<'static, ()>) {
        job.await;
    }

    /// Replies from a task after one second, and runs `job` meanwhile.
    #[message]
    async fn defer(&mut self, job: BoxFuture<'static, ()>, reply: Reply<()>) {
        tokio::spawn(sleep(secs(1)).map(|()| reply.send(())));
        job.await;
    }

    /// Stores the reply. It is no argument of its own, so only the end of the handler defers it.
    #[message]
    fn hold(&mut self, replies: Vec<Reply<()>>) {
        self.held.extend(replies);
    }
}

/// Returns an ask that makes `peer` run `job`.
fn run(
    peer: &Peer,
    job: impl Future<Output = Answer> + Send + 'static,
) -> Ask<'static, RunnerMsg, Answer> {
    peer.run(job.boxed()).into_owned()
}

fn ping(peer: &Peer) -> Ask<'static, RunnerMsg, Answer> {
    run(peer, async { Ok(()) })
}

/// Returns a job in which each of `peers` asks the next.
fn relay(peers: &[&Peer], timeout: Option<Duration>) -> Job {
    let Some((first, rest)) = peers.split_first() else {
        return async { Ok(()) }.boxed();
    };

    let ask = run(first, relay(rest, timeout));
    match timeout {
        Some(timeout) => ask.timeout(timeout).map(Result::flatten).boxed(),
        None => ask.map(Result::flatten).boxed(),
    }
}

async fn spawn_peers(system: &System) -> [Peer; 3] {
    let spawn = async |name| system.spawn(name, Runner::default).await.unwrap();
    [spawn("a").await, spawn("b").await, spawn("c").await]
}

/// Returns the names of the actors in the cycle with which `answer` has failed.
#[track_caller]
fn cycle_in(answer: Answer) -> String {
    let Err(AskError::Cycle(paths)) = answer else {
        panic!("expected a cycle, but got {answer:?}");
    };

    paths.iter().map(greenroom::ActorPath::name).collect()
}

#[tokio::test(start_paused = true)]
async fn ask_that_closes_a_cycle_is_refused() {
    let system = System::new("cycles");
    let [a, b, c] = &spawn_peers(&system).await;
    let adapted = &a.adapt(|message| message);
    let foreign = &spawn_peers(&System::new("other")).await[1];

    for timeout in [None, Some(secs(1)), Some(Duration::MAX)] {
        for (peers, expected) in [
            (&[a, a][..], "a"),
            (&[a, b, a], "ba"),
            (&[a, b, c, a], "cab"),
            (&[c, a, b, a], "ba"),
            (&[a, b, adapted], "ba"),
            (&[a, foreign, b, a], "bab"),
        ] {
            let start = Instant::now();
            assert_eq!(cycle_in(relay(peers, timeout).await), expected);
            assert!(start.elapsed() < ms(100), "{:?}", start.elapsed());
        }
    }

    let error = relay(&[a, b, a], None).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Refused);
    assert!(
        error.to_string().ends_with("/user/b -> /user/a -> /user/b"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn only_one_of_two_simultaneous_asks_is_refused() {
    let system = System::new("cycles");
    let accounts = system.keyed_actors("accounts", |_: &u8| Runner::default());
    let accounts = accounts.await.unwrap();
    let [a, b] = &[1, 2].map(|key| accounts.get(&key).unwrap());

    let pay = |from, to| {
        let deposit = ping(to);
        run(from, sleep(ms(1)).then(|()| deposit).map(Result::flatten))
    };
    let answers = join_all([pay(a, b), pay(b, a)]).await;

    let errors: Vec<_> = answers
        .into_iter()
        .filter_map(|answer| answer.unwrap().err())
        .collect();
    assert!(matches!(errors[..], [AskError::Cycle(_)]), "{errors:?}");
}

#[tokio::test(start_paused = true)]
async fn cycle_is_found_through_a_pool_a_pipeline_and_a_full_mailbox() {
    let system = System::new("cycles");
    let [a, ..] = &spawn_peers(&system).await;
    let nothing = || relay(&[], None);

    let pool = system.pool("pool", 1, Runner::default).await.unwrap();
    let inner = pool.run(nothing()).into_owned().map(Result::flatten);
    cycle_in(pool.run(inner.boxed()).await.unwrap());

    let guarded = a.guarded(&Pipeline::builder("a").timeout(secs(1)).build().unwrap());
    let inner = async move {
        match guarded.run(nothing()).await.unwrap_err().cause() {
            GuardedCause::Ask(error) => Err(error.clone()),
            cause => panic!("{cause}"),
        }
    };
    assert_eq!(cycle_in(run(a, inner).await.unwrap()), "a");

    let full = system.spawn("f", Runner::default);
    let full = full.mailbox(|mailbox| mailbox.capacity(1)).await.unwrap();
    let mut cycle = relay(&[&full, a, &full], None);
    assert!(is_pending(&mut cycle).await);
    full.hold(Vec::new()).await.unwrap();
    assert_eq!(cycle_in(cycle.await), "af");
}

#[tokio::test(start_paused = true)]
async fn all_cycles_of_joined_asks_end_together() {
    let system = System::new("cycles");
    let [a, b, _] = &spawn_peers(&system).await;
    let asks = join_all((0..100).map(|_| ping(a))).map(|answers| {
        let is_cycle = |answer| matches!(answer, Err(AskError::Cycle(_)));
        assert!(answers.into_iter().all(is_cycle));
        Ok(())
    });

    let start = Instant::now();
    let job = run(b, asks).map(Result::flatten);
    run(a, job).await.unwrap().unwrap();
    assert!(start.elapsed() < ms(100), "{:?}", start.elapsed());
}

/// Polls `ask` until it has joined the wait-for graph.
async fn start(ask: &mut (impl Future + Unpin)) {
    assert!(timeout(ms(1), ask).await.is_err());
}

/// In each case, `a` is busy for a second and has an ask to `b`, while `b` awaits an ask to `a`.
#[tokio::test(start_paused = true)]
async fn ask_that_the_handlers_do_not_block_is_no_part_of_a_cycle() {
    type Case = fn(Peer, BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;

    let dropped: Case =
        |b, ask_back| async move { start(&mut run(&b, ask_back.map(Ok))).await }.boxed();
    let set_aside: Case = |b, ask_back| {
        Box::pin(async move {
            let mut ask = run(&b, ask_back.map(Ok));
            start(&mut ask).await;
            sleep(secs(1)).await;
        })
    };
    let moved_to_a_task: Case = |b, ask_back| {
        Box::pin(async move {
            let mut ask = run(&b, ask_back.map(Ok));
            start(&mut ask).await;
            tokio::spawn(ask);
        })
    };
    let deferred: Case = |b, ask_back| async move { b.defer(ask_back).await.unwrap() }.boxed();
    let held: Case = |b, ask_back| {
        Box::pin(async move {
            let mut ask = b.ask(|reply| RunnerMsg::Hold(vec![reply])).timeout(secs(1));
            start(&mut ask).await;
            b.run_unawaited(ask_back).await.unwrap();
            assert!(matches!(ask.await, Err(AskError::Timeout)));
        })
    };

    let cases = [dropped, set_aside, moved_to_a_task, deferred, held];
    for (index, case) in cases.into_iter().enumerate() {
        let system = System::new("cycles");
        let [a, b, _] = spawn_peers(&system).await;
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let ask_back = ping(&a).map(|answer| sender.send(answer).unwrap());

        let job = case(b, ask_back.boxed()).then(|()| sleep(secs(1)));
        run(&a, job.map(Ok)).await.unwrap().unwrap();

        let answer = receiver.await.unwrap();
        assert!(matches!(answer, Ok(Ok(()))), "case {index}: {answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn cycle_is_found_once_a_handler_returns_to_its_ask() {
    let system = System::new("cycles");
    let [a, b, _] = &spawn_peers(&system).await;
    let mut ask = relay(&[b, a], None);
    let job = async move {
        start(&mut ask).await;
        sleep(secs(1)).await;
        ask.await
    };

    let started_at = Instant::now();
    assert_eq!(cycle_in(run(a, job).await.unwrap()), "ba");
    assert!((secs(1)..ms(1_100)).contains(&started_at.elapsed()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cycle_is_found_across_threads() {
    let system = System::builder("cycles")
        .default_timeout(Duration::MAX)
        .build();
    let [a, b, _] = &spawn_peers(&system).await;
    let d = &system
        .spawn_blocking_actor("d", Runner::default)
        .await
        .unwrap();

    let ask_back = ping(a);
    let blocking = run(d, async { ask_back.blocking().flatten() });
    let blocking = run(a, blocking.map(Result::flatten)).map(Result::flatten);

    for (job, expected) in [
        (relay(&[a, b, a], None), "ba"),
        (relay(&[a, b, a], Some(secs(600))), "ba"),
        (relay(&[d, a, d], None), "ad"),
        (blocking.boxed(), "da"),
    ] {
        assert_eq!(cycle_in(timeout(secs(20), job).await.unwrap()), expected);
    }
}
