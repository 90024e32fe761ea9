//! Tests that signals are ordered behind earlier messages and use no capacity.

use super::super::Overflow;
use super::*;

/// Receives everything in order, representing each signal by the number in its message.
fn recv_all(consumer: &mut Consumer<'_, u32>) -> Vec<u32> {
    let mut received = Vec::new();
    loop {
        match consumer.recv() {
            Err(SignalPayload::Message(number)) => received.push(number),
            Err(_) => panic!("expected a signal with a message"),
            Ok(messages) if messages.is_empty() => return received,
            Ok(messages) => received.extend(messages),
        }
    }
}

#[test]
fn signal_is_delivered_between_earlier_and_later_messages() {
    let mailbox = mailbox(|m| m.capacity(2_000));
    let mut consumer = Consumer::new(&mailbox);
    (0..600).for_each(|n| push_ok(&mailbox, n));
    mailbox.push_signal(message_signal(9_001));
    mailbox.push_signal(message_signal(9_002));
    (600..700).for_each(|n| push_ok(&mailbox, n));

    let expected = (0..600).chain([9_001, 9_002]).chain(600..700);
    assert!(recv_all(&mut consumer).into_iter().eq(expected));
}

#[test]
fn signal_pushed_mid_batch_keeps_its_position() {
    let mailbox = mailbox(|m| m.capacity(2_000));
    let mut consumer = Consumer::new(&mailbox);
    (0..600).for_each(|n| push_ok(&mailbox, n));

    let mut received = consumer.take();
    mailbox.push_signal(message_signal(9_000));
    push_ok(&mailbox, 600);
    received.extend(recv_all(&mut consumer));
    assert!(received.into_iter().eq((0..600).chain([9_000, 600])));
}

#[test]
fn signal_uses_no_capacity() {
    let mailbox = mailbox(|m| m.capacity(1));
    mailbox.push_signal(message_signal(9_000));
    push_ok(&mailbox, 1);
    assert_eq!(recv_all(&mut Consumer::new(&mailbox)), [9_000, 1]);
}

#[test]
fn signal_wakes_the_parked_consumer() {
    let mailbox = mailbox::<u32>(|m| m);
    let (wakeups, waker) = WakeCounter::new();
    let mut consumer = Consumer::new(&mailbox);
    assert!(consumer.would_park(&waker));

    mailbox.push_signal(message_signal(9_000));
    assert_eq!(wakeups.count(), 1);
    assert!(!consumer.would_park(&waker));
}

#[test]
fn signal_waits_for_earlier_messages_in_every_lane() {
    let mailbox = mailbox(|m| m.priority(2, |n: &u32| (*n % 2) as usize));
    let mut consumer = Consumer::new(&mailbox);
    push_ok(&mailbox, 1);
    push_ok(&mailbox, 3);
    mailbox.push_signal(message_signal(9_000));
    (0..20).for_each(|n| push_ok(&mailbox, n * 2));

    let order = recv_all(&mut consumer);
    let position = |n| order.iter().position(|received| *received == n).unwrap();
    assert!(position(3) < position(9_000), "{order:?}");
    assert!(
        position(9_000) < position(38),
        "later messages should not delay the signal: {order:?}"
    );
}

#[test]
fn signal_is_delivered_when_an_earlier_message_was_displaced() {
    let mailbox = mailbox(|m| m.capacity(2).overflow(Overflow::DropOldest));
    push_ok(&mailbox, 1);
    push_ok(&mailbox, 2);
    mailbox.push_signal(message_signal(9_000));
    assert!(push(&mailbox, 3).is_ok());
    assert_eq!(recv_all(&mut Consumer::new(&mailbox)), [2, 9_000, 3]);
}

#[test]
fn signal_keeps_its_position_when_an_earlier_message_coalesces() {
    let mailbox = mailbox(|m| m.coalesce(|n: &u32| Some(u64::from(*n % 10))));
    push_ok(&mailbox, 1);
    push_ok(&mailbox, 2);
    mailbox.push_signal(message_signal(9_000));
    assert!(push(&mailbox, 11).is_ok());

    push_ok(&mailbox, 3);
    assert_eq!(recv_all(&mut Consumer::new(&mailbox)), [11, 2, 9_000, 3]);
}

#[test]
fn signal_keeps_its_position_in_a_byte_limited_mailbox() {
    let mailbox = mailbox(|m| m.max_bytes(1_000, |_: &u32| 1));
    push_ok(&mailbox, 1);
    mailbox.push_signal(message_signal(9_000));
    push_ok(&mailbox, 2);
    assert_eq!(recv_all(&mut Consumer::new(&mailbox)), [1, 9_000, 2]);
}

#[test]
fn closed_mailbox_still_delivers_signals() {
    let mailbox = mailbox(|m| m.capacity(8));
    push_ok(&mailbox, 1);
    mailbox.push_signal(message_signal(9_000));
    mailbox.close();
    assert_eq!(recv_all(&mut Consumer::new(&mailbox)), [1, 9_000]);
}
