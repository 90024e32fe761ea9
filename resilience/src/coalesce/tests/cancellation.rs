//! Tests that drop leaders and waiters at each await point.

use futures::poll;

use super::*;

#[tokio::test]
async fn next_waiter_calls_when_leader_is_dropped() {
    let single_flight = single_flight();
    let service = Service::default();
    let [first, mut second, mut third] = enqueue_callers(&single_flight, &service, [1, 2, 3]).await;
    drop(first);
    assert_eq!(service.running.get(), 0, "the leader's call is cancelled");
    assert!(poll!(&mut third).is_pending());
    assert_eq!(service.running.get(), 0, "the second caller must lead next");
    assert!(poll!(&mut second).is_pending());
    assert_eq!(service.running.get(), 1);

    service.respond();
    assert_eq!(poll!(&mut second), Poll::Ready(2));
    assert_eq!(poll!(&mut third), Poll::Ready(2));
    assert!(single_flight.is_empty());
}

#[tokio::test]
async fn dropping_waiter_does_not_affect_others() {
    let single_flight = single_flight();
    let service = Service::default();
    let [mut first, second, mut third] = enqueue_callers(&single_flight, &service, [1, 2, 3]).await;
    drop(second);
    service.respond();
    assert_eq!(poll!(&mut first), Poll::Ready(1));
    assert_eq!(poll!(&mut third), Poll::Ready(1));
    assert!(single_flight.is_empty());
}

#[tokio::test]
async fn leadership_skips_waiter_dropped_before_it_runs() {
    let single_flight = single_flight();
    let service = Service::default();
    let [first, second, mut third] = enqueue_callers(&single_flight, &service, [1, 2, 3]).await;
    drop(first);
    drop(second);
    assert!(poll!(&mut third).is_pending());
    assert_eq!(service.running.get(), 1);

    service.respond();
    assert_eq!(poll!(&mut third), Poll::Ready(3));
}

#[tokio::test]
async fn leadership_passes_on_when_second_leader_is_dropped() {
    let single_flight = single_flight();
    let service = Service::default();
    let [first, mut second, mut third] = enqueue_callers(&single_flight, &service, [1, 2, 3]).await;
    drop(first);
    assert!(poll!(&mut second).is_pending());
    assert_eq!(service.running.get(), 1);

    drop(second);
    assert!(poll!(&mut third).is_pending());

    service.respond();
    assert_eq!(poll!(&mut third), Poll::Ready(3));
    assert_eq!(single_flight.stats().executed, 3);
}

#[tokio::test]
async fn dropping_all_callers_removes_flight() {
    let single_flight = single_flight();
    let service = Service::default();
    let [first, second] = enqueue_callers(&single_flight, &service, [1, 2]).await;
    let unpolled = single_flight.call("a", || service.call(3));
    drop((second, first, unpolled));
    assert!(single_flight.is_empty());
    assert_eq!(service.running.get(), 0);

    service.respond();
    assert_eq!(single_flight.call("a", || service.call(4)).await, 4);
}

#[tokio::test]
async fn dropping_last_waiter_after_completion_removes_flight() {
    let single_flight = single_flight();
    let service = Service::default();
    let [mut first, second] = enqueue_callers(&single_flight, &service, [1, 2]).await;
    service.respond();
    assert_eq!(poll!(&mut first), Poll::Ready(1));

    drop(second);
    assert!(single_flight.is_empty());
}
