//! Tests of each overflow policy, for both direct pushes and reservations.

use super::super::Overflow;
use super::*;

fn full_mailbox(overflow: Overflow) -> Mailbox<u32> {
    let mailbox = mailbox(|m| m.capacity(2).overflow(overflow));
    push_ok(&mailbox, 1);
    push_ok(&mailbox, 2);
    mailbox
}

fn try_reserve(
    mailbox: &Mailbox<u32>,
    reservation: &mut Reservation,
) -> Poll<Result<(), RefusalReason>> {
    mailbox.poll_reserve(
        reservation,
        &mut Context::from_waker(Waker::noop()),
        &|| false,
    )
}

#[test]
fn reject_refuses_without_waiting() {
    let mailbox = full_mailbox(Overflow::Reject);
    let full = RefusalReason::Full { may_wait: false };
    assert_eq!(push(&mailbox, 3), Err((3, full)));

    let mut reservation = Reservation::Idle;
    assert_eq!(
        try_reserve(&mailbox, &mut reservation),
        Poll::Ready(Err(full))
    );
    assert_eq!(reservation, Reservation::Idle);
    assert_eq!(Consumer::new(&mailbox).take_all(), [1, 2]);
}

#[test]
fn drop_newest_drops_the_new_message() {
    let mailbox = full_mailbox(Overflow::DropNewest);
    assert_eq!(push(&mailbox, 3), Ok(Some((3, EvictionReason::Overflow))));

    let mut reservation = Reservation::Idle;
    let refused = Poll::Ready(Err(RefusalReason::Overflow));
    assert_eq!(try_reserve(&mailbox, &mut reservation), refused);
    assert_eq!(Consumer::new(&mailbox).take_all(), [1, 2]);
}

#[test]
fn drop_newest_does_not_wake_the_consumer_for_a_dropped_message() {
    let mailbox = mailbox(|m| m.capacity(1).overflow(Overflow::DropNewest));
    let (wakeups, waker) = WakeCounter::new();
    let mut reservation = Reservation::Idle;
    assert_eq!(try_reserve(&mailbox, &mut reservation), Poll::Ready(Ok(())));
    assert!(Consumer::new(&mailbox).would_park(&waker));
    assert_eq!(push(&mailbox, 3), Ok(Some((3, EvictionReason::Overflow))));
    assert_eq!(wakeups.count(), 0);
}

#[test]
fn drop_oldest_drops_the_oldest() {
    let mailbox = full_mailbox(Overflow::DropOldest);
    assert_eq!(push(&mailbox, 3), Ok(Some((1, EvictionReason::Displaced))));

    let mut reservation = Reservation::Idle;
    assert_eq!(try_reserve(&mailbox, &mut reservation), Poll::Ready(Ok(())));
    assert_eq!(
        mailbox.len_and_capacity().0,
        2,
        "reserving a slot should not evict a message"
    );

    let pushed = mailbox.push_reserved(&mut reservation, Envelope::new(4));
    let displaced = pushed
        .ok()
        .flatten()
        .map(|evicted| evicted.envelope.message);
    assert_eq!(displaced, Some(2));
    assert_eq!(Consumer::new(&mailbox).take_all(), [3, 4]);
}

#[test]
fn drop_oldest_drops_the_new_message_when_all_slots_are_reserved() {
    let mailbox = mailbox(|m| m.capacity(1).overflow(Overflow::DropOldest));
    let mut reservation = Reservation::AlwaysWait;
    assert_eq!(try_reserve(&mailbox, &mut reservation), Poll::Ready(Ok(())));
    assert_eq!(push(&mailbox, 3), Ok(Some((3, EvictionReason::Overflow))));
    assert!(
        mailbox
            .push_reserved(&mut reservation, Envelope::new(4))
            .is_ok()
    );
    assert_eq!(Consumer::new(&mailbox).take_all(), [4]);
}

#[test]
fn drop_oldest_does_not_displace_a_dequeued_message() {
    let mailbox = full_mailbox(Overflow::DropOldest);
    let mut consumer = Consumer::new(&mailbox);
    assert_eq!(consumer.take(), [1]);

    push_ok(&mailbox, 3);
    assert_eq!(push(&mailbox, 4), Ok(Some((2, EvictionReason::Displaced))));
    assert_eq!(consumer.take_all(), [3, 4]);
}

#[test]
fn drop_oldest_with_lanes_spares_higher_lanes() {
    let lane = |n: &u32| (*n / 10) as usize;
    let mailbox = mailbox(|m| {
        m.capacity(3)
            .overflow(Overflow::DropOldest)
            .priority(3, lane)
    });
    [0, 10, 20].into_iter().for_each(|n| push_ok(&mailbox, n));
    assert_eq!(
        push(&mailbox, 21),
        Ok(Some((20, EvictionReason::Displaced)))
    );
    assert_eq!(push(&mailbox, 1), Ok(Some((21, EvictionReason::Displaced))));
    assert_eq!(
        push(&mailbox, 11),
        Ok(Some((10, EvictionReason::Displaced)))
    );
    assert_eq!(push(&mailbox, 2), Ok(Some((11, EvictionReason::Displaced))));
    assert_eq!(push(&mailbox, 12), Ok(Some((12, EvictionReason::Overflow))));
    assert_eq!(Consumer::new(&mailbox).take_all(), [0, 1, 2]);
}

#[test]
fn drop_oldest_displaces_until_below_the_byte_limit() {
    let mailbox = mailbox(|m| {
        m.overflow(Overflow::DropOldest)
            .max_bytes(100, |n: &u32| *n as usize)
    });
    (0..100).for_each(|_| push_ok(&mailbox, 1));

    for _ in 0..10 {
        assert!(mailbox.push(Envelope::new(1_000)).is_ok());
    }

    assert_eq!(Consumer::new(&mailbox).take_all(), [1_000]);
}

#[test]
fn capacity_saturates_at_u32_max_unless_unbounded() {
    let largest = mailbox::<u32>(|m| m.capacity(usize::MAX));
    assert_eq!(largest.len_and_capacity(), (0, u32::MAX as usize));
    let unbounded = mailbox::<u32>(|m| m.capacity(2).unbounded());
    assert_eq!(unbounded.len_and_capacity(), (0, usize::MAX));
}

#[test]
fn soft_byte_limit_admits_one_oversized_message() {
    let mailbox = mailbox(|m| m.max_bytes(10, |n: &u32| *n as usize));
    push_ok(&mailbox, 9);
    push_ok(&mailbox, 500);
    assert_eq!(
        push(&mailbox, 1),
        Err((1, RefusalReason::Full { may_wait: true }))
    );

    let mut consumer = Consumer::new(&mailbox);
    assert_eq!(consumer.take_all(), [9, 500]);

    push_ok(&mailbox, 700);
}

#[test]
fn byte_limit_applies_to_waiting_senders() {
    let mailbox = mailbox(|m| m.max_bytes(100, |n: &u32| *n as usize));
    push_ok(&mailbox, 100);

    let mut waiters: Vec<_> = (0..10)
        .map(|_| (Reservation::Idle, WakeCounter::new()))
        .collect();
    for (reservation, (_, waker)) in &mut waiters {
        assert!(reserve(&mailbox, reservation, waker).is_pending());
    }

    let mut consumer = Consumer::new(&mailbox);
    let mut admitted = 0;
    while admitted < waiters.len() {
        assert!(
            !consumer.take().is_empty(),
            "expected another sender to be admitted after {admitted}"
        );

        for (reservation, (wakeups, waker)) in &mut waiters[admitted..] {
            if wakeups.count() > 0 && reserve(&mailbox, reservation, waker).is_ready() {
                assert!(
                    mailbox
                        .push_reserved(reservation, Envelope::new(100))
                        .is_ok()
                );
                admitted += 1;
            }
        }

        assert!(
            mailbox.len_and_capacity().0 <= 2,
            "expected at most 2 messages of 100 bytes, got {}",
            mailbox.len_and_capacity().0
        );
    }
}

#[test]
fn panicking_classifier_refuses_and_returns_the_message() {
    type Config = MailboxConfig<u32>;

    let configs: [fn(Config) -> Config; 3] = [
        |m| m.priority(2, |_| panic!("no lane")),
        |m| m.max_bytes(10, |_| panic!("no size")),
        |m| m.coalesce(|_| -> Option<u64> { panic!("no key") }),
    ];

    for configure in configs {
        let mailbox = mailbox(configure);
        assert_eq!(push(&mailbox, 7), Err((7, RefusalReason::Unprocessable)));
        assert_eq!(mailbox.len_and_capacity().0, 0);
    }
}

#[test]
fn coalescing_to_a_smaller_message_admits_a_waiting_sender() {
    let configure =
        |m: MailboxConfig<u32>| m.max_bytes(100, |n| *n as usize).coalesce(|n| Some(n % 10));
    let mailbox = mailbox(configure);
    push_ok(&mailbox, 107);

    let mut reservation = Reservation::Idle;
    let (wakeups, waker) = WakeCounter::new();
    assert!(reserve(&mailbox, &mut reservation, &waker).is_pending());
    assert!(mailbox.push(Envelope::new(7)).is_ok());
    assert_eq!(wakeups.count(), 1, "freed bytes should wake the sender");
    assert!(reserve(&mailbox, &mut reservation, &waker).is_ready());
}

#[tokio::test]
async fn sender_must_yield_when_its_coop_budget_is_exhausted() {
    let mailbox = mailbox(|m| m);
    let mut consumer = Consumer::new(&mailbox);
    let mut pushed = 0;
    while mailbox.push_cooperative(Envelope::new(0_u32)).is_ok() {
        consumer.take();
        pushed += 1;
        assert!(pushed < 20_000, "the sender should have had to yield");
    }

    assert!(
        pushed > 1_000,
        "expected over 1,000 pushes per yield to amortize its cost, got {pushed}"
    );

    tokio::task::yield_now().await;
    assert!(mailbox.push_cooperative(Envelope::new(0)).is_ok());
}
