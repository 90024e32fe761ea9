//! Tests of the side queue with threads. `properties` compares it with the model.

use std::thread;
use std::time::Duration;

use greenroom_support::effort;

use super::super::side_queue::MAX_UNCONTENDED_SENDS;
use super::*;

const FULL: RefusalReason = RefusalReason::Full { may_wait: true };

#[test]
fn only_the_first_push_waits_for_a_holder_that_is_not_running() {
    let mailbox = mailbox::<u32>(|config| config.capacity(3));
    let (wakeups, waker) = WakeCounter::new();
    let mut consumer = Consumer::new(&mailbox);

    // Until the sender has met the lock.
    while mailbox.side_queue().is_none() {
        thread::scope(|scope| {
            let _holder = mailbox.lock();
            scope.spawn(|| push_ok(&mailbox, 0));
            thread::park_timeout(Duration::from_millis(5));
        });
        assert_eq!(consumer.take_all(), [0]);
    }

    assert!(consumer.would_park(&waker));
    let holder = mailbox.lock();
    (1..=3).for_each(|message| push_ok(&mailbox, message));
    assert_eq!(push(&mailbox, 4), Err((4, FULL)));

    drop(holder);
    assert_eq!(wakeups.count(), 1);
    assert_eq!(consumer.take_all(), [1, 2, 3]);
}

#[test]
fn unbounded_mailbox_accepts_more_than_its_permits() {
    let mailbox = mailbox::<u32>(MailboxConfig::unbounded);
    mailbox.open_side_queue();
    (0..5_000).for_each(|message| push_ok(&mailbox, message));
    assert!(Consumer::new(&mailbox).take_all().into_iter().eq(0..5_000));
}

#[test]
fn side_queue_closes_once_it_is_uncontended_and_can_open_again() {
    let mailbox = mailbox::<u32>(|config| config.capacity(2));
    let mut consumer = Consumer::new(&mailbox);
    for push_every in [1, 2, 1_000, u32::MAX] {
        mailbox.open_side_queue();
        for message in 1..=MAX_UNCONTENDED_SENDS {
            assert!(mailbox.side_queue().is_some());

            match message % push_every {
                0 => push_ok(&mailbox, message),
                _ => assert!(mailbox.tell(message).is_ok()),
            }
            assert_eq!(consumer.take(), [message]);
        }

        assert!(mailbox.side_queue().is_none());
        (1..=2).for_each(|message| push_ok(&mailbox, message));
        assert_eq!(push(&mailbox, 3), Err((3, FULL)));
        assert_eq!(consumer.take_all(), [1, 2]);
    }
}

#[test]
fn close_waits_for_the_message_of_a_sender_with_a_permit() {
    let mailbox = mailbox::<u32>(|config| config.capacity(3));
    mailbox.open_side_queue();
    let side_queue = mailbox.side_queue().unwrap();
    assert!(side_queue.acquire().is_ok());

    let received = thread::scope(|scope| {
        let closer = scope.spawn(|| {
            mailbox.close();
            Consumer::new(&mailbox).take_all()
        });
        thread::park_timeout(Duration::from_millis(20));
        side_queue.push(Envelope::new(1));

        closer.join().unwrap()
    });
    assert_eq!(received, [1]);
}

/// Sends with and without the lock until the mailbox is closed, and returns how many it accepted.
fn send_until_closed(mailbox: &Mailbox<(usize, u32)>, sender: usize) -> u32 {
    let mut accepted = 0;
    loop {
        let result = match accepted % 3 {
            0 => mailbox.tell((sender, accepted)),
            _ => mailbox.push(Envelope::new((sender, accepted))),
        };

        match result.map_err(|refused| refused.reason) {
            Ok(_) => accepted += 1,
            Err(FULL) => thread::yield_now(),
            Err(_) => return accepted,
        }
    }
}

#[test]
fn accepted_messages_wake_the_consumer_and_arrive_in_order_before_the_end() {
    for round in 0..effort::cases(300) as usize {
        let mailbox = &mailbox(|config| config.capacity(1 + round % 40));
        let (wakeups, waker) = WakeCounter::new();
        let mut consumer = Consumer::new(mailbox);

        let mut received = [0; 3];
        let mut receive = |messages: Vec<(usize, u32)>| {
            for (sender, number) in messages {
                assert_eq!(number, received[sender]);
                received[sender] += 1;
            }
        };

        let accepted = thread::scope(|scope| {
            let senders =
                [0, 1, 2].map(|sender| scope.spawn(move || send_until_closed(mailbox, sender)));
            for step in 0..40 {
                if step == round % 10 {
                    mailbox.open_side_queue();
                }

                let before = wakeups.count();
                if consumer.would_park(&waker) {
                    while wakeups.count() == before {
                        thread::yield_now();
                    }
                }

                receive(consumer.take());
                assert!(mailbox.len_and_capacity().0 <= 1 + round % 40);
            }

            mailbox.close();
            receive(consumer.take_all());
            senders.map(|sender| sender.join().unwrap())
        });
        assert_eq!(received, accepted);
    }
}
