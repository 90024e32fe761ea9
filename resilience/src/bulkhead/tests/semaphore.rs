//! Tests of `Bulkhead` on a paused clock: waiting, wakeups, cancellation and bursts.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, advance, sleep};

use super::super::semaphore::Admission;
use super::super::{Acquire, AcquireError, Bulkhead, BulkheadConfig, BulkheadPermit};
use crate::test_support::ms;

fn bulkhead(max_concurrent: usize, max_queued: usize) -> Bulkhead {
    let config = BulkheadConfig::max_concurrent_calls(max_concurrent)
        .max_queued(max_queued)
        .max_wait(ms(50));
    Bulkhead::new(&config).unwrap()
}

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Returns the numbers of permits in use, granted permits and queued callers.
fn counts(bulkhead: &Bulkhead) -> (usize, usize, usize) {
    let occupancy = bulkhead.occupancy();
    (occupancy.in_use, occupancy.granted, occupancy.queued)
}

/// A waker that counts its wakeups. Its reference count shows whether the bulkhead still holds it.
#[derive(Default)]
struct CountingWaker(AtomicUsize);

impl Wake for CountingWaker {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Queues a caller by polling it once, and returns its future and waker.
fn enqueue(bulkhead: &Bulkhead, priority: u8) -> (Pin<Box<Acquire>>, Arc<CountingWaker>) {
    let counter = Arc::new(CountingWaker::default());
    let mut acquire = Box::pin(bulkhead.acquire(priority));
    let waker = Waker::from(Arc::clone(&counter));
    let first = acquire.as_mut().poll(&mut Context::from_waker(&waker));
    assert!(first.is_pending());

    (acquire, counter)
}

#[test]
fn uncontended_acquire_needs_no_runtime() {
    let bulkhead = Bulkhead::new(&BulkheadConfig::max_concurrent_calls(1)).unwrap();
    let Poll::Ready(Ok(permit)) = poll(pin!(bulkhead.acquire(0))) else {
        panic!("the free permit should be acquired immediately");
    };

    let full = AcquireError::Full {
        max_concurrent: 1,
        queued: 0,
    };
    assert_eq!(bulkhead.try_acquire().unwrap_err(), full);

    let Poll::Ready(Err(error)) = poll(pin!(bulkhead.acquire(0))) else {
        panic!("a bulkhead without a queue should reject immediately");
    };

    assert_eq!(error, full);
    drop(permit);
    assert_eq!(counts(&bulkhead), (0, 0, 0));
}

#[test]
fn invalid_config_is_rejected() {
    let result = Bulkhead::new(&BulkheadConfig::max_concurrent_calls(0));
    assert_eq!(result.unwrap_err().key(), "bulkhead.max_concurrent_calls");

    let bulkhead = Bulkhead::new(&BulkheadConfig::max_concurrent_calls(2)).unwrap();
    assert_eq!(
        bulkhead.resize(0).unwrap_err().key(),
        "bulkhead.max_concurrent_calls"
    );

    let changed = bulkhead.reconfigure(&BulkheadConfig::max_concurrent_calls(5).max_queued(1));
    assert_eq!(changed.unwrap_err().key(), "bulkhead.max_queued");
    assert_eq!(bulkhead.occupancy().max_concurrent, 2);
}

#[test]
fn public_types_are_send_and_static() {
    fn assert_send_static<T: Send + 'static>() {}
    assert_send_static::<Acquire>();
    assert_send_static::<BulkheadPermit>();
    assert_send_static::<Bulkhead>();
}

#[tokio::test(start_paused = true)]
async fn waiter_times_out_after_max_wait() {
    let bulkhead = bulkhead(1, 1);
    let _permit = bulkhead.try_acquire().unwrap();
    let start = Instant::now();
    let error = bulkhead.acquire(0).await.unwrap_err();
    assert_eq!(error, AcquireError::TimedOut { waited: ms(50) });
    assert_eq!(start.elapsed(), ms(50));
    assert_eq!(counts(&bulkhead), (1, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn unbounded_max_wait_never_times_out() {
    let config = BulkheadConfig::max_concurrent_calls(1)
        .max_queued(1)
        .max_wait(Duration::MAX);
    let bulkhead = Bulkhead::new(&config).unwrap();
    let permit = bulkhead.try_acquire().unwrap();
    let task = tokio::spawn({
        let bulkhead = bulkhead.clone();
        async move { bulkhead.acquire(0).await.is_ok() }
    });

    sleep(Duration::from_secs(1_000_000)).await;
    drop(permit);
    assert!(task.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn waiter_acquires_permit_on_release() {
    let bulkhead = bulkhead(1, 1);
    let permit = bulkhead.try_acquire().unwrap();
    let start = Instant::now();
    tokio::spawn(async move {
        sleep(ms(20)).await;
        drop(permit);
    });

    let permit = bulkhead.acquire(0).await.unwrap();
    assert_eq!(start.elapsed(), ms(20));

    drop(permit);
    assert_eq!(counts(&bulkhead), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn release_wakes_only_next_waiter() {
    let bulkhead = bulkhead(1, 3);
    let permit = bulkhead.try_acquire().unwrap();
    let (_low, low_waker) = enqueue(&bulkhead, 0);
    let (mut high, high_waker) = enqueue(&bulkhead, 1);
    drop(permit);
    assert_eq!(high_waker.0.load(Ordering::Relaxed), 1);
    assert_eq!(low_waker.0.load(Ordering::Relaxed), 0);
    assert_eq!(counts(&bulkhead), (0, 1, 1));
    assert!(matches!(poll(high.as_mut()), Poll::Ready(Ok(_))));
}

#[tokio::test(start_paused = true)]
async fn release_wakes_most_recent_waker() {
    let bulkhead = bulkhead(1, 1);
    let permit = bulkhead.try_acquire().unwrap();
    let (mut acquire, first) = enqueue(&bulkhead, 0);
    let second = Arc::new(CountingWaker::default());
    let waker = Waker::from(Arc::clone(&second));
    assert!(
        acquire
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
    );

    drop(waker);
    drop(permit);
    assert_eq!(first.0.load(Ordering::Relaxed), 0);
    assert_eq!(second.0.load(Ordering::Relaxed), 1);

    drop(acquire);
    assert_eq!(counts(&bulkhead), (0, 0, 0));
    assert_eq!(Arc::strong_count(&first), 1, "old waker must be dropped");
    assert_eq!(Arc::strong_count(&second), 1, "new waker must be dropped");
}

#[tokio::test(start_paused = true)]
async fn displaced_waiter_is_woken_with_error() {
    let bulkhead = bulkhead(1, 1);
    let permit = bulkhead.try_acquire().unwrap();
    let (mut low, low_waker) = enqueue(&bulkhead, 0);
    let (mut high, high_waker) = enqueue(&bulkhead, 3);
    assert_eq!(low_waker.0.load(Ordering::Relaxed), 1);

    let Poll::Ready(Err(error)) = poll(low.as_mut()) else {
        panic!("the displaced waiter should fail");
    };

    assert_eq!(error, AcquireError::Displaced);
    drop(low);
    drop(permit);
    assert_eq!(
        high_waker.0.load(Ordering::Relaxed),
        1,
        "the waiter that reused the slot must be woken"
    );
    assert!(matches!(poll(high.as_mut()), Poll::Ready(Ok(_))));
}

#[tokio::test(start_paused = true)]
async fn dropping_displaced_waiter_keeps_new_waiters_waker() {
    let bulkhead = bulkhead(1, 1);
    let permit = bulkhead.try_acquire().unwrap();
    let (low, _) = enqueue(&bulkhead, 0);
    let (_high, high_waker) = enqueue(&bulkhead, 3);
    drop(low);
    drop(permit);
    assert_eq!(high_waker.0.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn dropping_unpolled_acquire_has_no_effect() {
    let bulkhead = bulkhead(1, 1);
    drop(bulkhead.acquire(0));
    let permit = bulkhead.try_acquire().unwrap();
    drop(bulkhead.acquire(0));
    assert_eq!(counts(&bulkhead), (1, 0, 0));

    drop(permit);
    assert_eq!(counts(&bulkhead), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn dropping_waiter_removes_it_from_queue() {
    let bulkhead = bulkhead(1, 1);
    let permit = bulkhead.try_acquire().unwrap();
    let (acquire, waker) = enqueue(&bulkhead, 0);
    assert_eq!(counts(&bulkhead), (1, 0, 1));

    drop(acquire);
    assert_eq!(counts(&bulkhead), (1, 0, 0));
    assert_eq!(Arc::strong_count(&waker), 1, "the waker must be dropped");

    drop(permit);
    assert_eq!(waker.0.load(Ordering::Relaxed), 0);
    assert_eq!(counts(&bulkhead), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn dropping_granted_waiter_passes_permit_on() {
    let bulkhead = bulkhead(1, 2);
    let permit = bulkhead.try_acquire().unwrap();
    let (first, _) = enqueue(&bulkhead, 0);
    let (mut second, second_waker) = enqueue(&bulkhead, 0);
    drop(permit);
    assert_eq!(second_waker.0.load(Ordering::Relaxed), 0);

    drop(first);
    assert_eq!(second_waker.0.load(Ordering::Relaxed), 1);

    let Poll::Ready(Ok(permit)) = poll(second.as_mut()) else {
        panic!("the permit should pass to the second waiter");
    };

    drop(permit);
    assert_eq!(counts(&bulkhead), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn grant_before_first_poll_is_not_lost() {
    let bulkhead = bulkhead(1, 1);
    let permit = bulkhead.try_acquire_raw().unwrap();

    let Ok(Admission::Queued(mut waiter)) = bulkhead.acquire_or_enqueue(0) else {
        panic!("the caller should be queued");
    };

    // The permit is granted before a waker is registered, so the first poll must return it.
    bulkhead.release(permit);
    let Poll::Ready(Ok(permit)) = waiter.poll_acquire(&mut Context::from_waker(Waker::noop()))
    else {
        panic!("the first poll should return the granted permit");
    };

    drop(waiter);
    assert_eq!(counts(&bulkhead), (1, 0, 0));

    bulkhead.release(permit);
}

#[tokio::test(start_paused = true)]
async fn granted_permit_is_acquired_even_after_deadline() {
    let bulkhead = bulkhead(1, 1);
    let permit = bulkhead.try_acquire().unwrap();
    let (mut acquire, _) = enqueue(&bulkhead, 0);
    drop(permit);
    advance(ms(500)).await;
    assert!(matches!(poll(acquire.as_mut()), Poll::Ready(Ok(_))));
}

#[tokio::test(start_paused = true)]
async fn resize_wakes_one_waiter_per_new_permit() {
    let bulkhead = bulkhead(1, 3);
    let _permit = bulkhead.try_acquire().unwrap();
    let waiters = [(); 3].map(|()| enqueue(&bulkhead, 0));
    bulkhead.resize(3).unwrap();

    let woken = waiters
        .each_ref()
        .map(|(_, waker)| waker.0.load(Ordering::Relaxed));
    assert_eq!(woken, [1, 1, 0]);
    assert_eq!(counts(&bulkhead), (1, 2, 1));
}

#[tokio::test(start_paused = true)]
async fn reconfigure_keeps_outstanding_permits() {
    let bulkhead = bulkhead(2, 1);
    let _permits = [(); 2].map(|()| bulkhead.try_acquire().unwrap());
    bulkhead
        .reconfigure(&BulkheadConfig::max_concurrent_calls(3))
        .unwrap();

    let _third = bulkhead.try_acquire().unwrap();
    assert!(bulkhead.try_acquire().is_err());
}

#[tokio::test(start_paused = true)]
async fn panicking_call_releases_permit() {
    let bulkhead = bulkhead(1, 1);
    let task = tokio::spawn({
        let bulkhead = bulkhead.clone();
        async move {
            let _permit = bulkhead.acquire(0).await.unwrap();
            panic!("intentional panic");
        }
    });
    assert!(task.await.unwrap_err().is_panic());
    assert_eq!(counts(&bulkhead), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn burst_respects_concurrency_and_queue_limits() {
    const CALLERS: usize = 10_000;

    let bulkhead = bulkhead(10, 100);
    let in_flight = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for caller in 0..CALLERS {
        let bulkhead = bulkhead.clone();
        let in_flight = Arc::clone(&in_flight);
        tasks.spawn(async move {
            let permit = bulkhead.acquire((caller % 4) as u8).await?;
            let others = in_flight.fetch_add(1, Ordering::Relaxed);
            assert!(others < 10, "expected under 10 other calls, got {others}");

            sleep(ms(10)).await;
            in_flight.fetch_sub(1, Ordering::Relaxed);
            drop(permit);
            Ok(())
        });
    }

    let [mut served, mut full, mut displaced, mut timed_out] = [0; 4];
    while let Some(result) = tasks.join_next().await {
        match result.unwrap() {
            Ok(()) => served += 1,
            Err(AcquireError::Full { .. }) => full += 1,
            Err(AcquireError::Displaced) => displaced += 1,
            Err(AcquireError::TimedOut { .. }) => timed_out += 1,
        }
    }

    // Ten calls start immediately and ten more every 10 ms. The last batch coincides with the 50 ms
    // `max_wait`, so it may or may not be served.
    assert!((50..=60).contains(&served), "{served} calls were served");
    assert_eq!(served + timed_out, 110, "expected 10 running + 100 queued");
    assert_eq!(served + full + displaced + timed_out, CALLERS);
    assert!(displaced > 0, "some waiters should be displaced");
    assert_eq!(counts(&bulkhead), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn cancelled_burst_leaks_no_permits() {
    let bulkhead = bulkhead(3, 1_000);
    let mut tasks = JoinSet::new();
    for caller in 0..10_000_u64 {
        let bulkhead = bulkhead.clone();
        tasks.spawn(async move {
            let _permit = bulkhead.acquire((caller % 4) as u8).await;
            sleep(ms(caller % 30)).await;
        });
    }

    // Advance until callers are in every stage: not started, queued, running and completed.
    for step in 0..20 {
        if step % 2 == 0 {
            yield_now().await;
        } else {
            advance(ms(3)).await;
        }
    }

    assert!(counts(&bulkhead).2 > 0, "some callers should be queued");
    tasks.shutdown().await;
    assert_eq!(counts(&bulkhead), (0, 0, 0));

    let _permits = [(); 3].map(|()| bulkhead.try_acquire().unwrap());
}

#[test]
fn contending_threads_lose_no_permits_or_wakeups() {
    let config = BulkheadConfig::max_concurrent_calls(2)
        .max_queued(64)
        .max_wait(Duration::MAX);
    let bulkhead = Bulkhead::new(&config).unwrap();
    let in_flight = AtomicUsize::new(0);

    let call = async |priority| {
        for _ in 0..200 {
            let permit = bulkhead.acquire(priority).await.unwrap();
            assert!(in_flight.fetch_add(1, Ordering::Relaxed) < 2);
            yield_now().await;
            in_flight.fetch_sub(1, Ordering::Relaxed);
            drop(permit);
        }
    };

    // A lost wakeup would make a thread hang.
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let runtime = Builder::new_current_thread().enable_time().build();
                let callers = async { tokio::join!(call(0), call(1), call(1), call(3)) };
                runtime.unwrap().block_on(callers);
            });
        }
    });
    assert_eq!(counts(&bulkhead), (0, 0, 0));
}
