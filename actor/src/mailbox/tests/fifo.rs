//! Tests of the FIFO mailbox: ordering, capacity, parking and closing.

use super::*;

#[test]
fn order_is_preserved_per_sender() {
    let mailbox = mailbox(|m| m.capacity(1_000));
    let mut consumer = Consumer::new(&mailbox);
    let mut received = Vec::new();
    for round in 0..100 {
        for sender in 0..3 {
            push_ok(&mailbox, (sender, round));
        }
        if round % 7 == 0 {
            received.extend(consumer.take());
        }
    }

    received.extend(consumer.take_all());
    for sender in 0..3 {
        let from_sender: Vec<_> = received.iter().filter(|m| m.0 == sender).collect();
        assert_eq!(from_sender.len(), 100);
        assert!(from_sender.is_sorted());
    }
}

#[test]
fn full_mailbox_refuses_and_returns_the_message() {
    let mailbox = mailbox(|m| m.capacity(2));
    push_ok(&mailbox, 1);
    push_ok(&mailbox, 2);
    assert_eq!(
        push(&mailbox, 3),
        Err((3, RefusalReason::Full { may_wait: true }))
    );
    assert_eq!(mailbox.len_and_capacity(), (2, 2));
}

#[test]
fn queued_and_reserved_together_never_exceed_the_capacity() {
    let mailbox = mailbox(|m| m.capacity(3));
    let mut first = Reservation::Idle;
    let mut second = Reservation::Idle;
    let waker = Waker::noop();
    push_ok(&mailbox, 0);
    assert_eq!(reserve(&mailbox, &mut first, waker), Poll::Ready(Ok(())));
    assert_eq!(reserve(&mailbox, &mut second, waker), Poll::Ready(Ok(())));
    assert_eq!(
        push(&mailbox, 9),
        Err((9, RefusalReason::Full { may_wait: true }))
    );

    mailbox.release(&mut first);
    push_ok(&mailbox, 1);
    assert!(push(&mailbox, 9).is_err());
    assert!(mailbox.push_reserved(&mut second, Envelope::new(2)).is_ok());
    assert_eq!(second, Reservation::Idle);
    assert_eq!(Consumer::new(&mailbox).take_all(), [0, 1, 2]);
}

#[test]
fn parked_consumer_is_woken_once_by_the_first_message() {
    let mailbox = mailbox(|m| m.capacity(8));
    let mut consumer = Consumer::new(&mailbox);
    let (wakeups, waker) = WakeCounter::new();
    assert!(consumer.would_park(&waker));

    push_ok(&mailbox, 1);
    push_ok(&mailbox, 2);
    assert_eq!(wakeups.count(), 1);
    assert!(!consumer.would_park(&waker));
    assert_eq!(consumer.take(), [1, 2]);
    assert!(consumer.would_park(&waker));

    push_ok(&mailbox, 3);
    assert_eq!(wakeups.count(), 2);
}

#[test]
fn reserved_push_wakes_the_parked_consumer() {
    let mailbox = mailbox(|m| m.capacity(1));
    let mut consumer = Consumer::new(&mailbox);
    let (wakeups, waker) = WakeCounter::new();
    let mut reservation = Reservation::Idle;
    assert!(reserve(&mailbox, &mut reservation, Waker::noop()).is_ready());
    assert!(consumer.would_park(&waker));
    assert!(
        mailbox
            .push_reserved(&mut reservation, Envelope::new(1))
            .is_ok()
    );
    assert_eq!(wakeups.count(), 1);
}

#[test]
fn closed_mailbox_refuses_pushes_and_retains_queued_messages() {
    let mailbox = mailbox(|m| m.capacity(4));
    let mut consumer = Consumer::new(&mailbox);
    let mut reservation = Reservation::Idle;
    push_ok(&mailbox, 1);
    assert!(reserve(&mailbox, &mut reservation, Waker::noop()).is_ready());

    mailbox.close();
    assert_eq!(push(&mailbox, 2), Err((2, RefusalReason::Stopped)));

    let refused = mailbox
        .push_reserved(&mut reservation, Envelope::new(3))
        .err()
        .unwrap();
    assert_eq!(
        (refused.envelope.message, refused.reason),
        (3, RefusalReason::Stopped)
    );
    assert_eq!(
        reserve(&mailbox, &mut reservation, Waker::noop()),
        Poll::Ready(Err(RefusalReason::Stopped))
    );
    assert_eq!(consumer.take(), [1]);
    assert!(matches!(
        mailbox.try_recv(&mut consumer.batch, &DequeuedCount::default()),
        Received::Drained
    ));
}

#[test]
fn close_wakes_the_parked_consumer() {
    let mailbox = mailbox::<u8>(|m| m);
    let (wakeups, waker) = WakeCounter::new();
    assert!(Consumer::new(&mailbox).would_park(&waker));
    mailbox.close();
    assert_eq!(wakeups.count(), 1);
}
