//! Loom tests of the mailbox: lost wakeups, lost messages, ordering, capacity and closing.
//!
//! Run with `.ci/loom`.

use std::future::poll_fn;
use std::task::Poll;

use loom::future::block_on;
use loom::sync::Arc;
use loom::thread;

use super::{
    Batch, DequeuedCount, Envelope, IdleBuffers, Mailbox, MailboxConfig, Received, RefusalReason,
    Reservation,
};

type Message = (u8, u8);

fn new_mailbox(capacity: usize) -> Arc<Mailbox<Message>> {
    let policy = MailboxConfig::new().capacity(capacity).build();
    Arc::new(Mailbox::new(policy.unwrap()))
}

/// Sends `count` messages in order, waiting for capacity like `tell`. Returns the number accepted.
async fn send(mailbox: &Mailbox<Message>, sender: u8, count: u8) -> u8 {
    for seq in 0..count {
        let message = (sender, seq);
        let refused = match mailbox.push(Envelope::new(message)) {
            Ok(_) => continue,
            Err(refused) => refused,
        };
        if refused.reason == RefusalReason::Stopped {
            return seq;
        }

        let mut reservation = Reservation::Idle;
        let reserved = poll_fn(|cx| mailbox.poll_reserve(&mut reservation, cx, &|| false)).await;
        let pushed = reserved.is_ok()
            && mailbox
                .push_reserved(&mut reservation, refused.envelope)
                .is_ok();
        assert_eq!(reservation, Reservation::Idle);

        if !pushed {
            return seq;
        }
    }

    count
}

/// Receives until `count` messages have arrived, or the mailbox is closed and empty.
async fn receive(mailbox: &Mailbox<Message>, count: usize) -> Vec<Message> {
    let mut batch = Batch::new();
    let mut received = Vec::new();
    while received.len() < count {
        let (queued, capacity) = mailbox.len_and_capacity();
        assert!(queued <= capacity, "{queued} of {capacity}");

        let single = poll_fn(|cx| {
            Poll::Ready(mailbox.recv_single_and_park(&batch, &DequeuedCount::default(), cx))
        })
        .await;

        if let Some(envelope) = single {
            received.push(envelope.message);
            if received.len() < count {
                wait_for_wakeup().await;
            }
            continue;
        }

        match poll_fn(|cx| {
            mailbox.poll_recv(&mut batch, &DequeuedCount::default(), IdleBuffers::Free, cx)
        })
        .await
        {
            Received::Message(envelope) => received.push(envelope.message),
            Received::Batch => {
                received.extend(std::iter::from_fn(|| batch.pop()).map(|e| e.message));
            }
            Received::Signal(_) => unreachable!("these tests push no signals"),
            Received::Drained => break,
            Received::Empty => unreachable!("`poll_recv` returns `Pending` when empty"),
            Received::Shed(_) => unreachable!("these tests do not enable shedding"),
        }
    }

    received
}

/// Waits for one wakeup without checking the mailbox again.
async fn wait_for_wakeup() {
    let mut woken = false;
    poll_fn(|_| {
        let poll = if woken {
            Poll::Ready(())
        } else {
            Poll::Pending
        };
        woken = true;

        poll
    })
    .await;
}

/// Checks all interleavings with at most two preemptions. That is enough to expose nearly all bugs,
/// and keeps the run time to seconds.
///
/// The model runs without a side queue and with an open one, which closes after two sends. Its
/// atomics multiply the interleavings of three threads, so that run has only one preemption, and
/// ends after 40,000 of them. That cuts `two_senders` short. The models with two threads open the
/// side queue themselves, so their first run is exhaustive.
fn check_model(capacity: usize, model: fn(Arc<Mailbox<Message>>)) {
    let mut builder = loom::model::Builder::new();
    for (has_side_queue, preemptions) in [(false, 2), (true, 1)] {
        builder.preemption_bound = Some(preemptions);
        builder.max_permutations = has_side_queue.then_some(40_000);

        builder.check(move || {
            let mailbox = new_mailbox(capacity);
            if has_side_queue {
                mailbox.open_side_queue();
            }
            model(mailbox);
        });
    }
}

/// Returns the slots that are reserved for anything but the side queue.
fn reserved_slots(mailbox: &Mailbox<Message>) -> u32 {
    let mut state = mailbox.state.lock();
    if let Some(side_queue) = mailbox.side_queue() {
        side_queue.close(&mut state);
    }
    state.admission.reserved
}

#[track_caller]
fn assert_in_order(received: &[Message], sender: u8) -> usize {
    let seqs: Vec<_> = received
        .iter()
        .filter(|m| m.0 == sender)
        .map(|m| m.1)
        .collect();
    assert!(seqs.iter().copied().eq(0..seqs.len() as u8), "{received:?}");

    seqs.len()
}

fn spawn_sender(mailbox: &Arc<Mailbox<Message>>, sender: u8, count: u8) -> thread::JoinHandle<u8> {
    let mailbox = Arc::clone(mailbox);
    thread::spawn(move || block_on(send(&mailbox, sender, count)))
}

fn two_senders(mailbox: Arc<Mailbox<Message>>) {
    let senders = [spawn_sender(&mailbox, 0, 2), spawn_sender(&mailbox, 1, 1)];
    let received = block_on(receive(&mailbox, 3));
    assert_eq!(assert_in_order(&received, 0), 2);
    assert_eq!(assert_in_order(&received, 1), 1);

    for sender in senders {
        sender.join().unwrap();
    }

    assert_eq!(reserved_slots(&mailbox), 0);
}

#[test]
fn loom_two_senders_deliver_all_messages_in_order() {
    check_model(4, two_senders);
}

#[test]
fn loom_senders_waiting_for_capacity_are_admitted() {
    check_model(1, two_senders);
}

#[test]
fn loom_close_wakes_all_waiters_and_rejects_later_pushes() {
    check_model(1, |mailbox| {
        let sender = spawn_sender(&mailbox, 0, 2);
        let closer = {
            let mailbox = Arc::clone(&mailbox);
            thread::spawn(move || {
                mailbox.close();
                assert!(mailbox.push(Envelope::new((1, 0))).is_err());
            })
        };

        let received = block_on(receive(&mailbox, usize::MAX));
        let sent = sender.join().unwrap();
        closer.join().unwrap();
        assert_eq!(
            assert_in_order(&received, 0),
            usize::from(sent),
            "every accepted message should be received"
        );

        let state = mailbox.state.lock();
        assert_eq!((state.admission.reserved, state.queue.len()), (0, 0));
        assert!(state.admission.waiters.is_none());
    });
}

#[test]
fn loom_close_if_empty_either_refuses_an_insider_or_sees_its_message() {
    check_model(4, |mailbox| {
        mailbox.start_draining();
        let insider = {
            let mailbox = Arc::clone(&mailbox);
            thread::spawn(move || mailbox.push_from_insider(Envelope::new((0, 0))).is_ok())
        };

        let is_closed = mailbox.close_if_empty();
        let is_accepted = insider.join().unwrap();
        assert_ne!(is_closed, is_accepted);

        if is_accepted {
            assert_eq!(block_on(receive(&mailbox, 1)), [(0, 0)]);
            assert!(mailbox.close_if_empty());
        }
    });
}

#[test]
fn loom_cancelled_reservation_passes_its_slot_on() {
    check_model(1, |mailbox| {
        assert!(mailbox.push(Envelope::new((9, 0))).is_ok());

        let canceller = {
            let mailbox = Arc::clone(&mailbox);
            thread::spawn(move || {
                let mut reservation = Reservation::Idle;
                block_on(poll_fn(|cx| {
                    let _ = mailbox.poll_reserve(&mut reservation, cx, &|| false);
                    Poll::Ready(())
                }));
                mailbox.release(&mut reservation);
            })
        };

        let sender = spawn_sender(&mailbox, 0, 1);
        let received = block_on(receive(&mailbox, 2));
        assert_eq!(received, [(9, 0), (0, 0)]);

        canceller.join().unwrap();
        assert_eq!(sender.join().unwrap(), 1);
        assert_eq!(reserved_slots(&mailbox), 0);
        assert!(mailbox.state.lock().admission.waiters.is_none());
    });
}

#[test]
fn loom_sender_keeps_its_order_while_the_side_queue_opens_and_closes() {
    check_model(4, |mailbox| {
        // Loom cannot see how the first opening publishes the side queue.
        if mailbox.side_queue().is_none() {
            mailbox.open_side_queue();
            assert_eq!(reserved_slots(&mailbox), 0);
        }

        let sender = {
            let mailbox = Arc::clone(&mailbox);
            thread::spawn(move || {
                assert!(mailbox.push(Envelope::new((0, 0))).is_ok());
                mailbox.open_side_queue();
                assert!(mailbox.push(Envelope::new((0, 1))).is_ok());
                assert!(mailbox.tell((0, 2)).is_ok());
                assert!(mailbox.push(Envelope::new((0, 3))).is_ok());
            })
        };
        assert_eq!(assert_in_order(&block_on(receive(&mailbox, 4)), 0), 4);

        sender.join().unwrap();
        assert_eq!(reserved_slots(&mailbox), 0);
    });
}

#[test]
fn loom_full_side_queue_loses_no_accepted_message_when_the_mailbox_closes() {
    check_model(1, |mailbox| {
        mailbox.open_side_queue();
        let sender = spawn_sender(&mailbox, 0, 3);

        let received = block_on(async {
            let first = receive(&mailbox, 1).await;
            mailbox.close();
            [first, receive(&mailbox, usize::MAX).await].concat()
        });
        let accepted = usize::from(sender.join().unwrap());
        assert_eq!(assert_in_order(&received, 0), accepted);
        assert_eq!(reserved_slots(&mailbox), 0);
    });
}

#[test]
fn loom_control_wakeup_is_not_lost() {
    loom::model(|| {
        let mailbox = new_mailbox(1);
        let flag = Arc::new(loom::sync::atomic::AtomicBool::new(false));
        let flag_setter = {
            let mailbox = Arc::clone(&mailbox);
            let flag = Arc::clone(&flag);
            thread::spawn(move || {
                flag.store(true, loom::sync::atomic::Ordering::Release);
                mailbox.wake_consumer();
            })
        };

        let mut batch = Batch::new();
        block_on(poll_fn(|cx| {
            // Like the actor, register the waker before checking the flag.
            assert!(
                mailbox
                    .poll_recv(&mut batch, &DequeuedCount::default(), IdleBuffers::Free, cx)
                    .is_pending()
            );

            if flag.load(loom::sync::atomic::Ordering::Acquire) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        }));

        flag_setter.join().unwrap();
    });
}
