//! Tests of calls that panic.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Context;

use futures::poll;
use tokio::task::yield_now;

use super::*;

#[tokio::test]
async fn leader_panic_is_isolated_and_next_waiter_calls() {
    let single_flight = Arc::new(single_flight::<u32>());
    let caller = |number| {
        let single_flight = Arc::clone(&single_flight);
        tokio::spawn(async move {
            let call = single_flight.call("a", || async move {
                yield_now().await;
                assert_ne!(number, 0, "deliberate panic in the first caller");
                number
            });
            call.await
        })
    };

    let callers = [0, 1, 2].map(caller);
    let mut results = Vec::new();
    for caller in callers {
        results.push(caller.await.ok());
    }

    assert_eq!(results, [None, Some(1), Some(1)]);
    assert!(single_flight.is_empty());
}

#[tokio::test]
async fn caught_panic_unblocks_waiters_before_future_is_dropped() {
    let single_flight = single_flight();
    let service = Service::default();
    let mut panicking = Box::pin(single_flight.call("a", || async {
        yield_now().await;
        panic!("deliberate panic on the second poll")
    }));
    let mut next = Box::pin(single_flight.call("a", || service.call(2)));
    assert!(poll!(&mut panicking).is_pending());
    assert!(poll!(&mut next).is_pending());

    let mut cx = Context::from_waker(Waker::noop());
    let caught = catch_unwind(AssertUnwindSafe(|| panicking.as_mut().poll(&mut cx)));
    assert!(caught.is_err());

    service.respond();
    assert_eq!(poll!(&mut next), Poll::Ready(2));

    drop(panicking);
    assert!(single_flight.is_empty());
}

#[tokio::test]
async fn panic_in_factory_or_share_predicate_unblocks_waiters() {
    let single_flight = single_flight().share_if(|number| *number > 0);
    let service = Service::default();
    let mut cx = Context::from_waker(Waker::noop());
    let panicking_factory = || -> std::future::Ready<u32> { panic!("deliberate panic") };
    let mut first = Box::pin(single_flight.call("a", panicking_factory));
    let caught = catch_unwind(AssertUnwindSafe(|| first.as_mut().poll(&mut cx)));
    assert!(caught.is_err());
    assert!(single_flight.is_empty());

    let with_predicate =
        SingleFlight::<String, u32>::new(&SingleFlightConfig::new(1)).expect("valid config");
    let with_predicate = with_predicate.share_if(|number| *number / (*number - 1) > 0);
    let [mut first, mut second] = enqueue_callers(&with_predicate, &service, [1, 2]).await;
    service.respond();

    let caught = catch_unwind(AssertUnwindSafe(|| first.as_mut().poll(&mut cx)));
    assert!(caught.is_err(), "the predicate divides by zero");

    service.respond();
    assert_eq!(poll!(&mut second), Poll::Ready(2));
    assert!(with_predicate.is_empty());
}
