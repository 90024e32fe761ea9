//! Streams as a source of messages.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context as Task, Poll};
use std::time::Duration;

use futures::stream::{self, BoxStream, Stream, StreamExt};
use greenroom::prelude::*;
use greenroom::{MailboxConfig, StreamEvent, TooManyTasks};

use crate::support::*;

/// The numbers logged for `StreamEvent::Finished` and `StreamEvent::Failed`.
const ENDED: u32 = 1_000;
const FAILED: u32 = 2_000;

async fn setup(capacity: usize) -> (System, Harness, ActorRef<Command>) {
    let system = System::new("streams");
    let harness = Harness::default();
    let a = system.spawn("a", harness.factory(&spec("a")));
    let a = a.mailbox(move |m| m.capacity(capacity)).await;
    let a = a.expect("actor starts");
    harness.take_log();

    (system, harness, a)
}

fn log_event(event: StreamEvent<u32>) -> Command {
    Command::Log(match event {
        StreamEvent::Item(number) => number,
        StreamEvent::Finished => ENDED,
        StreamEvent::Failed(failure) => {
            assert!(failure.is_panic());
            FAILED
        }
        _ => unreachable!("unexpected stream event"),
    })
}

/// Returns a command that attaches `stream` and logs its events.
fn attach(stream: impl Stream<Item = u32> + Send + 'static) -> Command {
    exec(move |ctx| {
        ctx.attach_stream(stream, log_event)
            .expect("stream attaches");
        Box::pin(async { Ok(()) })
    })
}

fn log_lines(numbers: impl IntoIterator<Item = u32>) -> Vec<String> {
    numbers.into_iter().map(|n| format!("a {n}")).collect()
}

/// Returns an infinite stream that yields one item every `period`.
fn ticking(period: Duration) -> BoxStream<'static, u32> {
    let tick = move |number| async move {
        sleep(period).await;
        Some((number, number + 1))
    };
    stream::unfold(0, tick).boxed()
}

/// A stream that counts the items it yields. A `Weak` to `pulled` shows whether it was dropped.
struct Counted<S> {
    stream: S,
    pulled: Arc<AtomicUsize>,
}

impl<S: Stream + Unpin> Stream for Counted<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Task<'_>) -> Poll<Option<S::Item>> {
        let polled = self.stream.poll_next_unpin(cx);
        if let Poll::Ready(Some(_)) = polled {
            self.pulled.fetch_add(1, Ordering::SeqCst);
        }
        polled
    }
}

fn counted<S: Stream + Unpin>(stream: S) -> (Counted<S>, Arc<AtomicUsize>) {
    let pulled = Arc::new(AtomicUsize::new(0));
    let counted = Counted {
        stream,
        pulled: Arc::clone(&pulled),
    };
    (counted, pulled)
}

#[tokio::test(start_paused = true)]
async fn items_arrive_in_order_followed_by_one_end_event() {
    for capacity in [1, 3, 1_024] {
        let (_system, harness, a) = setup(capacity).await;
        a.tell(attach(stream::iter(0..100)))
            .await
            .expect("tell succeeds");
        sleep(secs(1)).await;
        assert_eq!(
            harness.take_log(),
            log_lines((0..100).chain([ENDED])),
            "{capacity}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn stream_panic_yields_failed_event_and_no_more_items() {
    let (_system, harness, a) = setup(8).await;
    let stream = stream::iter(0..10).map(|number| {
        assert!(number < 3, "injected stream panic");
        number
    });
    a.tell(attach(stream)).await.expect("tell succeeds");
    sleep(secs(1)).await;
    assert_eq!(harness.take_log(), log_lines([0, 1, 2, FAILED]));

    let instance = a.ask(Command::GetInstance).await;
    assert!(matches!(instance, Ok(1)), "the actor should not restart");
}

#[tokio::test(start_paused = true)]
async fn map_panic_ends_the_stream_but_not_the_actor() {
    let (system, harness, a) = setup(8).await;
    let (stream, pulled) = counted(stream::iter(0..10_u32));
    let weak = Arc::downgrade(&pulled);

    let attach = exec(move |ctx| {
        let map = |event| match event {
            StreamEvent::Item(2) => panic!("injected map panic"),
            event => log_event(event),
        };
        ctx.attach_stream(stream, map).expect("stream attaches");

        Box::pin(async { Ok(()) })
    });
    a.tell(attach).await.expect("tell succeeds");

    sleep(secs(1)).await;
    assert_eq!(harness.take_log(), log_lines([0, 1]));
    assert_eq!(pulled.load(Ordering::SeqCst), 3);

    drop(pulled);
    assert!(weak.upgrade().is_none(), "the stream should be dropped");
    assert!(matches!(a.ask(Command::GetInstance).await, Ok(1)));
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn stream_is_not_read_ahead() {
    let (_system, _harness, a) = setup(64).await;
    let (stream, pulled) = counted(stream::iter(0..100_u32));
    let attach = exec_sync(|ctx| {
        ctx.attach_stream(stream, |_| Command::Work(secs(1)))?;
        Ok(())
    });
    a.tell(attach).await.expect("tell succeeds");
    sleep(ms(500)).await;

    for started in 1..=10 {
        assert_eq!(pulled.load(Ordering::SeqCst), started);
        sleep(secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn infinite_stream_does_not_starve_other_senders() {
    let (_system, harness, a) = setup(1).await;
    let endless = stream::iter(0..).then(|number| async move {
        tokio::task::yield_now().await;
        number % 10
    });
    a.tell(attach(endless)).await.expect("tell succeeds");

    for number in 100..200 {
        a.tell(Command::Log(number)).await.expect("tell succeeds");
    }

    let mut logged = harness.take_log();
    a.kill();
    a.terminated().await;
    logged.retain(|line| line.len() == "a 100".len());
    assert_eq!(logged[..99], log_lines(100..199));
}

#[tokio::test(start_paused = true)]
async fn restart_drops_stream_without_notifying_next_instance() {
    for failure in [Command::Fail, Command::Panic] {
        let (_system, harness, a) = setup(64).await;
        let (stream, pulled) = counted(ticking(secs(1)));
        let weak = Arc::downgrade(&pulled);
        a.tell(attach(stream)).await.expect("tell succeeds");
        sleep(ms(2_500)).await;
        a.tell(failure).await.expect("tell succeeds");
        sleep(ms(100)).await;
        assert_eq!(pulled.load(Ordering::SeqCst), 2);

        drop(pulled);
        assert!(weak.upgrade().is_none(), "the stream should be dropped");

        sleep(secs(60)).await;
        assert_eq!(
            harness.take_matching(&["0", "1", "2", "1000"]),
            log_lines([0, 1])
        );
        assert!(matches!(a.ask(Command::GetInstance).await, Ok(2)));
    }
}

#[tokio::test(start_paused = true)]
async fn restart_loses_no_item_that_was_read() {
    let (system, harness, a) = setup(64).await;
    let (stream, pulled) = counted(stream::iter(0..10));
    let fail_slowly = exec(|_| {
        Box::pin(async {
            sleep(secs(1)).await;
            Err(Failure::message("injected failure"))
        })
    });
    for command in [attach(stream), fail_slowly, Command::Log(77)] {
        a.try_tell(command).expect("tell succeeds");
    }

    sleep(secs(3)).await;
    assert_eq!(
        harness.take_matching(&["a 0", "a 1", "77", "1000"]),
        log_lines([0, 77])
    );
    assert_eq!(pulled.load(Ordering::SeqCst), 1);
    assert_eq!(system.dead_letter_counts().stale, 0);
}

#[tokio::test(start_paused = true)]
async fn stream_is_dropped_on_stop_or_kill() {
    for kill in [false, true] {
        let (system, harness, a) = setup(4).await;
        let (stream, pulled) = counted(ticking(ms(10)));
        let weak = Arc::downgrade(&pulled);
        a.tell(attach(stream)).await.expect("tell succeeds");
        sleep(ms(35)).await;

        if kill {
            a.kill()
        } else {
            a.stop()
        }

        a.terminated().await;
        assert_eq!(pulled.load(Ordering::SeqCst), 3);

        drop(pulled);
        assert!(weak.upgrade().is_none(), "the stream should be dropped");
        assert_eq!(
            harness.take_matching(&["0", "1", "2", "3"]),
            log_lines(0..3)
        );
        assert_eq!(system.dead_letter_counts().total(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn infinite_stream_does_not_prevent_stop() {
    let (system, harness, a) = setup(4).await;
    a.tell(attach(stream::iter(0..)))
        .await
        .expect("tell succeeds");

    // Yield instead of sleeping: the paused clock does not advance while a task is runnable.
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }

    a.stop();
    assert!(matches!(a.terminated().await, StopReason::Stopped));

    let logged = harness.take_matching(&["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"]);
    let count = u32::try_from(logged.len()).expect("count fits in u32");
    assert!(
        count > 4,
        "expected more than one mailbox of items: {count}"
    );
    assert_eq!(logged, log_lines(0..count), "no item should be skipped");

    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn aborting_one_stream_leaves_others_running() {
    let (_system, harness, a) = setup(4).await;
    let attach = exec(|ctx| {
        let first = ctx
            .attach_stream(ticking(secs(1)), log_event)
            .expect("stream attaches");
        ctx.attach_stream(ticking(secs(2)).map(|n| n + 100), log_event)
            .expect("stream attaches");

        tokio::spawn(async move {
            sleep(ms(1_500)).await;
            first.abort();
        });
        Box::pin(async { Ok(()) })
    });

    a.tell(attach).await.expect("tell succeeds");
    sleep(ms(4_500)).await;
    assert_eq!(harness.take_log(), log_lines([0, 100, 101]));
}

#[tokio::test(start_paused = true)]
async fn streams_count_toward_the_task_limit() {
    let (_system, harness, a) = setup(4).await;
    let harness_clone = harness.clone();
    let attach = exec(move |ctx| {
        for _ in 0..100_000 {
            ctx.attach_stream(stream::pending(), log_event)
                .expect("stream attaches");
        }

        let excess = ctx.attach_stream(stream::pending(), log_event);
        harness_clone.log(format!("{}", matches!(excess, Err(TooManyTasks { .. }))));
        Box::pin(async { Ok(()) })
    });

    a.tell(attach).await.expect("tell succeeds");
    sleep(ms(1)).await;
    assert_eq!(harness.take_log(), ["true"]);
}

type Configure = fn(MailboxConfig<Command>) -> MailboxConfig<Command>;

/// The stream length: far above any mailbox capacity used here, but finite so that the tests end.
const ITEM_COUNT: u32 = 20_000;

/// Spawns an actor with the given mailbox, attaches an always-ready stream and keeps the actor busy
/// for 10 s. The returned counter holds the number of items pulled.
async fn spawn_with_stream(configure: Configure) -> (System, Harness, Arc<AtomicUsize>) {
    let system = System::new("streams");
    let harness = Harness::default();
    let spawn = system.spawn("a", harness.factory(&spec("a")));
    let a = spawn.mailbox(configure).await.expect("actor starts");

    let (items, pulled) = counted(stream::iter(0..ITEM_COUNT));
    let command = exec(move |ctx| {
        ctx.attach_stream(items, log_event)
            .expect("stream attaches");
        Box::pin(async {
            sleep(secs(10)).await;
            Ok(())
        })
    });

    a.tell(command).await.expect("tell succeeds");
    harness.take_log();
    (system, harness, pulled)
}

#[tokio::test(start_paused = true)]
async fn stream_loses_no_items_under_any_overflow_policy() {
    const POLICIES: [Configure; 4] = [
        |m| m.capacity(4),
        |m| m.capacity(4).overflow(Overflow::Reject),
        |m| m.capacity(4).overflow(Overflow::DropNewest),
        |m| m.capacity(4).overflow(Overflow::DropOldest),
    ];

    for configure in POLICIES {
        let (system, harness, pulled) = spawn_with_stream(configure).await;
        sleep(secs(5)).await;
        assert_eq!(pulled.load(Ordering::SeqCst), 0);

        sleep(secs(6)).await;
        assert!(
            harness
                .take_log()
                .into_iter()
                .eq(log_lines((0..ITEM_COUNT).chain([ENDED])))
        );
        assert_eq!(system.dead_letter_counts().total(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn stream_into_unbounded_mailbox_yields_to_other_tasks() {
    let (_system, _harness, pulled) = spawn_with_stream(|m| m.unbounded()).await;
    sleep(secs(10)).await;

    let mut max_per_turn = pulled.load(Ordering::SeqCst);
    while pulled.load(Ordering::SeqCst) < ITEM_COUNT as usize {
        let before = pulled.load(Ordering::SeqCst);
        tokio::task::yield_now().await;
        max_per_turn = max_per_turn.max(pulled.load(Ordering::SeqCst) - before);
    }

    assert!(
        max_per_turn <= 256,
        "{max_per_turn} items pulled without yielding"
    );
}

#[tokio::test(start_paused = true)]
async fn streams_that_wait_and_streams_that_do_not_take_turns() {
    let (_system, harness, a) = setup(8).await;
    let pauses = |number| async move {
        tokio::task::yield_now().await;
        number
    };

    a.try_tell(attach(stream::pending())).unwrap();
    a.try_tell(attach(stream::iter(10_000..20_000))).unwrap();
    a.try_tell(attach(stream::iter(20_000..30_000))).unwrap();
    a.try_tell(attach(stream::iter(0..3).then(pauses))).unwrap();
    sleep(secs(1)).await;

    let log = harness.take_log();
    let position = |number: u32| log.iter().position(|line| *line == format!("a {number}"));
    assert_eq!(log.len(), 20_003 + 3, "each item and each end arrives once");
    assert!(position(0) < position(1) && position(1) < position(2));
    assert!(
        position(2) < position(15_000),
        "a woken stream has its turn"
    );
    assert!(position(20_100) < position(10_110) && position(10_100) < position(20_110));
}
