//! Unit tests of the bulkhead state machine.

use super::super::BulkheadConfig;
use super::super::state_machine::{AcquireOutcome, BulkheadCore, PollOutcome, RawPermit};
use super::super::wait_queue::{Slot, Ticket};
use crate::test_support::ms;

fn config(max_concurrent: usize, max_queued: usize) -> BulkheadConfig {
    BulkheadConfig::max_concurrent_calls(max_concurrent)
        .max_queued(max_queued)
        .max_wait(ms(10))
}

/// Creates a state machine and acquires its only permit.
fn saturated(config: &BulkheadConfig) -> (BulkheadCore, RawPermit) {
    let mut core = BulkheadCore::new(config);
    let permit = core.try_acquire().unwrap();
    (core, permit)
}

fn enqueue(core: &mut BulkheadCore, priority: u8, now: u64) -> Ticket {
    match core.acquire_or_enqueue(priority, ms(now)) {
        AcquireOutcome::Queued { ticket, .. } => ticket,
        outcome => panic!("{outcome:?}"),
    }
}

fn expect_pending(core: &mut BulkheadCore, ticket: Ticket, now: u64) -> Ticket {
    match core.poll(ticket, ms(now)) {
        PollOutcome::Pending(ticket) => ticket,
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn release_grants_oldest_waiter_of_highest_priority() {
    let (mut core, permit) = saturated(&config(1, 4));
    let _low = enqueue(&mut core, 0, 0);
    let first = enqueue(&mut core, 2, 1);
    let _second = enqueue(&mut core, 2, 2);
    assert_eq!(core.release(permit), Some(first.slot()));
    assert!(matches!(core.poll(first, ms(3)), PollOutcome::Granted(_)));
}

#[test]
fn lifo_grants_newest_waiter_of_highest_priority() {
    let (mut core, permit) = saturated(&config(1, 4).lifo());
    let _first = enqueue(&mut core, 2, 0);
    let second = enqueue(&mut core, 2, 1);
    let _low = enqueue(&mut core, 0, 2);
    assert_eq!(core.release(permit), Some(second.slot()));
}

#[test]
fn priority_is_clamped_to_highest() {
    let (mut core, permit) = saturated(&config(1, 4));
    let _lower = enqueue(&mut core, 2, 0);
    let highest = enqueue(&mut core, 3, 1);
    let beyond = enqueue(&mut core, 4, 2);
    assert_eq!(core.release(permit), Some(highest.slot()));

    let PollOutcome::Granted(permit) = core.poll(highest, ms(3)) else {
        panic!("the waiter should be granted the permit");
    };

    assert_eq!(core.release(permit), Some(beyond.slot()));
}

#[test]
fn full_queue_rejects_equal_or_lower_priority() {
    let (mut core, _permit) = saturated(&config(1, 1));
    let waiter = enqueue(&mut core, 1, 0);

    for priority in [0, 1] {
        assert!(!core.can_enqueue(priority));
        assert!(matches!(
            core.acquire_or_enqueue(priority, ms(1)),
            AcquireOutcome::Rejected
        ));
    }

    let _waiter = expect_pending(&mut core, waiter, 2);
}

#[test]
fn full_queue_displaces_newest_waiter_of_lowest_priority() {
    for config in [config(1, 3), config(1, 3).lifo()] {
        let (mut core, _permit) = saturated(&config);
        let oldest = enqueue(&mut core, 0, 0);
        let newest = enqueue(&mut core, 0, 1);
        let middle = enqueue(&mut core, 1, 2);

        let AcquireOutcome::Queued { displaced, .. } = core.acquire_or_enqueue(2, ms(3)) else {
            panic!("the higher-priority caller should be queued");
        };

        assert_eq!(displaced, Some(newest.slot()));
        assert!(matches!(core.poll(newest, ms(4)), PollOutcome::Displaced));

        let _oldest = expect_pending(&mut core, oldest, 4);
        let _middle = expect_pending(&mut core, middle, 4);
    }
}

#[test]
fn cancelling_displaced_waiter_does_not_affect_reused_slot() {
    let (mut core, _permit) = saturated(&config(1, 1));
    let low = enqueue(&mut core, 0, 0);
    let high = enqueue(&mut core, 1, 1);
    assert_eq!(low.slot(), high.slot());
    assert_eq!(core.cancel_wait(low).1, None);

    let _high = expect_pending(&mut core, high, 2);
}

#[test]
fn waiter_times_out_exactly_at_deadline() {
    let (mut core, _permit) = saturated(&config(1, 1));
    let waiter = enqueue(&mut core, 0, 5);
    let waiter = expect_pending(&mut core, waiter, 14);
    assert!(matches!(core.poll(waiter, ms(15)), PollOutcome::TimedOut));
    assert_eq!(core.queued(), 0);
}

#[test]
fn granted_permit_survives_late_poll() {
    let (mut core, permit) = saturated(&config(1, 1));
    let waiter = enqueue(&mut core, 0, 0);
    assert!(core.release(permit).is_some());
    assert!(matches!(core.poll(waiter, ms(99)), PollOutcome::Granted(_)));
}

#[test]
fn timeouts_preserve_order_of_other_waiters() {
    let (mut core, permit) = saturated(&config(1, 3));
    let first = enqueue(&mut core, 0, 0);
    let timed_out = enqueue(&mut core, 0, 0);
    let last = enqueue(&mut core, 0, 0);
    assert!(matches!(
        core.poll(timed_out, ms(10)),
        PollOutcome::TimedOut
    ));
    assert_eq!(core.release(permit), Some(first.slot()));

    let PollOutcome::Granted(permit) = core.poll(first, ms(10)) else {
        panic!("the waiter should be granted the permit");
    };

    assert_eq!(core.release(permit), Some(last.slot()));
}

#[test]
fn cancelling_granted_waiter_passes_permit_on() {
    let (mut core, permit) = saturated(&config(1, 2));
    let first = enqueue(&mut core, 0, 0);
    let second = enqueue(&mut core, 0, 0);
    assert!(core.release(permit).is_some());
    assert_eq!(core.cancel_wait(first).1, Some(second.slot()));
    assert_eq!(core.granted(), 1);
}

#[test]
fn new_caller_cannot_take_granted_permit() {
    let (mut core, permit) = saturated(&config(1, 2));
    let _waiter = enqueue(&mut core, 0, 0);
    assert!(core.release(permit).is_some());
    assert!(core.try_acquire().is_none());
}

#[test]
fn growing_grants_new_permits_in_priority_order() {
    let (mut core, _permit) = saturated(&config(1, 4));
    let slots: Vec<Slot> = [0, 3, 0, 1]
        .map(|priority| enqueue(&mut core, priority, 0).slot())
        .into();
    assert_eq!(core.resize(3), [slots[1], slots[3]]);
    assert_eq!(core.queued(), 2);
}

#[test]
fn shrinking_defers_grants_until_below_limit() {
    let mut core = BulkheadCore::new(&config(3, 2));
    let permits = [(); 3].map(|()| core.try_acquire().unwrap());
    let waiter = enqueue(&mut core, 0, 0);
    assert_eq!(core.resize(1), []);

    let granted = permits.map(|permit| core.release(permit));
    assert_eq!(granted, [None, None, Some(waiter.slot())]);
}

#[test]
fn reconfigure_keeps_waiters_and_their_deadlines() {
    let (mut core, permit) = saturated(&config(1, 4));
    let first = enqueue(&mut core, 0, 0);
    let second = enqueue(&mut core, 0, 0);
    assert_eq!(
        core.reconfigure(&BulkheadConfig::max_concurrent_calls(1)),
        []
    );
    assert!(matches!(
        core.acquire_or_enqueue(3, ms(1)),
        AcquireOutcome::Rejected
    ));

    let first = expect_pending(&mut core, first, 9);
    assert!(matches!(core.poll(first, ms(10)), PollOutcome::TimedOut));
    assert_eq!(core.release(permit), Some(second.slot()));
}

#[test]
fn uncontended_use_allocates_no_slots() {
    let mut core = BulkheadCore::new(&config(2, 100));
    for _ in 0..10 {
        let permits = [(); 2].map(|()| core.try_acquire().unwrap());
        for permit in permits {
            assert_eq!(core.release(permit), None);
        }
    }

    assert_eq!(core.waiters.slot_count(), 0);
}

#[test]
fn slots_are_reused() {
    let (mut core, _permit) = saturated(&config(1, 2));
    for now in 0..100 {
        let tickets = [(); 2].map(|()| enqueue(&mut core, 0, now));
        for ticket in tickets {
            core.cancel_wait(ticket);
        }
    }

    assert_eq!(core.waiters.slot_count(), 2);
}

#[test]
#[should_panic(expected = "released a permit that was not acquired")]
fn releasing_foreign_permit_panics() {
    let (_, permit) = saturated(&config(1, 1));
    BulkheadCore::new(&config(1, 1)).release(permit);
}
