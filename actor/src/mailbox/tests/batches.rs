//! Tests of batch sizes, the release of capacity, and the freeing of buffers.

use super::super::Overflow;
use super::super::queue::Queue;
use super::*;

#[test]
fn batch_holds_at_most_256_messages() {
    let mailbox = mailbox(|m| m.capacity(1_000));
    (0..1_000).for_each(|n| push_ok(&mailbox, n));
    let mut consumer = Consumer::new(&mailbox);
    let sizes: Vec<_> = (0..5).map(|_| consumer.take().len()).collect();
    assert_eq!(sizes, [256, 256, 256, 232, 0]);
}

#[test]
fn capacity_is_released_one_batch_at_a_time() {
    let mailbox = mailbox(|m| m.capacity(1_000));
    (0..1_000).for_each(|n| push_ok(&mailbox, n));
    let mut consumer = Consumer::new(&mailbox);
    assert_eq!(consumer.take().len(), 256);
    assert_eq!(mailbox.len_and_capacity(), (744, 1_000));

    (1_000..1_256).for_each(|n| push_ok(&mailbox, n));
    assert!(
        push(&mailbox, 0).is_err(),
        "only the slots of released messages should be free"
    );

    let rest = consumer.take_all();
    assert!(rest.into_iter().eq(256..1_256));
}

#[test]
fn batch_holds_at_most_the_mailbox_capacity() {
    let mailbox = mailbox(|m| m.capacity(3));
    (0..3).for_each(|n| push_ok(&mailbox, n));
    let mut consumer = Consumer::new(&mailbox);
    assert_eq!(consumer.take(), [0, 1, 2]);
    assert_eq!(mailbox.len_and_capacity(), (0, 3));
}

#[test]
fn reordering_or_replacing_mailboxes_do_not_batch() {
    let configs: [fn(MailboxConfig<u32>) -> MailboxConfig<u32>; 3] = [
        |m| m.priority(2, |n| *n as usize % 2),
        |m| m.coalesce(|n| Some(u64::from(*n))),
        |m| m.overflow(Overflow::DropOldest),
    ];

    for configure in configs {
        let mailbox = mailbox(configure);
        (0..4).for_each(|n| push_ok(&mailbox, n));
        let mut consumer = Consumer::new(&mailbox);
        assert_eq!(consumer.take().len(), 1);
        assert_eq!(mailbox.len_and_capacity().0, 3);
    }
}

#[test]
fn dequeued_message_counts_as_pending_until_started() {
    let configs: [fn(MailboxConfig<u32>) -> MailboxConfig<u32>; 3] = [
        |m| m,
        |m| m.overflow(Overflow::DropOldest),
        |m| m.priority(2, |_| 0),
    ];

    for configure in configs {
        for messages in [1, 2] {
            let mailbox = mailbox(configure);
            (0..messages).for_each(|n| push_ok(&mailbox, n));
            let mut consumer = Consumer::new(&mailbox);

            // A single message takes the fast path, which receives and parks in one step.
            assert!(!consumer.would_park(Waker::noop()));
            let pending = || mailbox.progress(&consumer.dequeued).1;
            assert_eq!(pending(), messages as usize);

            consumer.dequeued.record_started();
            assert_eq!(pending(), messages as usize - 1);
        }
    }
}

#[test]
fn messages_pushed_to_the_batch_front_are_handled_first() {
    let mailbox = mailbox(|m| m.capacity(1_000));
    (0..300).for_each(|n| push_ok(&mailbox, n));
    let mut consumer = Consumer::new(&mailbox);
    assert_eq!(consumer.take().len(), 256);

    consumer.batch.push_front(Envelope::new(7_777));
    consumer.batch.push_front(Envelope::new(6_666));
    let first: Vec<_> = std::iter::from_fn(|| consumer.batch.pop())
        .map(|envelope| envelope.message)
        .collect();
    assert_eq!(first, [6_666, 7_777]);
    assert_eq!(mailbox.len_and_capacity().0, 44);
    assert!(consumer.take_all().into_iter().eq(256..300));
}

#[test]
fn burst_buffers_are_freed_before_the_consumer_parks() {
    let mailbox = mailbox(|m| m.capacity(10_000));
    let mut consumer = Consumer::new(&mailbox);
    (0..10_000).for_each(|n| push_ok(&mailbox, n));
    (0..10).for_each(|_| drop(consumer.take()));
    (0..2_000).for_each(|n| push_ok(&mailbox, n));
    assert_eq!(consumer.take_all().len(), 9_440);
    assert!(consumer.would_park(Waker::noop()));
    assert_eq!(consumer.batch.messages.capacity(), 0);

    let state = mailbox.state.lock();
    assert!(matches!(&state.queue, Queue::Fifo { messages, .. } if messages.capacity() == 0));
}

#[test]
fn empty_waiter_queue_is_freed() {
    let mailbox = mailbox(|m| m.capacity(1));
    push_ok(&mailbox, 1);
    let mut first = Reservation::Idle;
    let mut second = Reservation::Idle;
    assert!(reserve(&mailbox, &mut first, Waker::noop()).is_pending());
    assert!(reserve(&mailbox, &mut second, Waker::noop()).is_pending());

    mailbox.release(&mut second);
    assert_eq!(Consumer::new(&mailbox).take(), [1]);
    assert!(reserve(&mailbox, &mut first, Waker::noop()).is_ready());
    assert!(mailbox.state.lock().admission.waiters.is_none());
}

#[test]
fn release_batch_counts_messages_once_and_keeps_signal_order() {
    let mailbox = mailbox(|m| m.capacity(1_000));
    (0..300).for_each(|n| push_ok(&mailbox, n));
    let mut consumer = Consumer::new(&mailbox);
    assert_eq!(consumer.take().len(), 256);

    mailbox.push_signal(message_signal(9_001));
    mailbox.close();
    assert_eq!([mailbox.release_batch(), mailbox.release_batch()], [44, 0]);
    assert_eq!(mailbox.len_and_capacity().0, 0);

    mailbox.push_signal(message_signal(9_002));
    assert_eq!(mailbox.take_signals().count(), 2);
}
