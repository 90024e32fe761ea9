//! Tests of senders that wait for capacity: FIFO order, the number woken, and cleanup.

use super::*;

/// A sender in the wait queue.
struct Sender {
    reservation: Reservation,
    wakeups: Arc<WakeCounter>,
    waker: Waker,
}

impl Sender {
    fn waiting<M>(mailbox: &Mailbox<M>) -> Self {
        let (wakeups, waker) = WakeCounter::new();
        let mut sender = Self {
            reservation: Reservation::Idle,
            wakeups,
            waker,
        };
        assert!(sender.poll(mailbox).is_pending());

        sender
    }

    fn poll<M>(&mut self, mailbox: &Mailbox<M>) -> Poll<Result<(), RefusalReason>> {
        reserve(mailbox, &mut self.reservation, &self.waker)
    }
}

fn full_mailbox(capacity: u32) -> Mailbox<u32> {
    let mailbox = mailbox(|m| m.capacity(capacity as usize));
    (0..capacity).for_each(|n| push_ok(&mailbox, n));
    mailbox
}

fn wake_counts(senders: &[Sender]) -> Vec<usize> {
    senders
        .iter()
        .map(|sender| sender.wakeups.count())
        .collect()
}

#[test]
fn waiters_are_woken_in_order_up_to_the_free_capacity() {
    let mailbox = full_mailbox(2);
    let mut senders: Vec<_> = (0..4).map(|_| Sender::waiting(&mailbox)).collect();
    assert_eq!(Consumer::new(&mailbox).take().len(), 2);
    assert_eq!(wake_counts(&senders), [1, 1, 0, 0]);
    assert!(senders[2].poll(&mailbox).is_pending(), "must not overtake");

    for (n, sender) in senders.iter_mut().take(2).enumerate() {
        assert_eq!(sender.poll(&mailbox), Poll::Ready(Ok(())));

        let envelope = Envelope::new(10 + n as u32);
        assert!(
            mailbox
                .push_reserved(&mut sender.reservation, envelope)
                .is_ok()
        );
    }

    assert_eq!(wake_counts(&senders), [1, 1, 0, 0]);
    assert_eq!(Consumer::new(&mailbox).take(), [10, 11]);
    assert_eq!(wake_counts(&senders), [1, 1, 1, 1]);
}

#[test]
fn new_sender_does_not_overtake_waiters() {
    let mailbox = full_mailbox(1);
    let mut first = Sender::waiting(&mailbox);
    assert_eq!(Consumer::new(&mailbox).take(), [0]);
    assert!(push(&mailbox, 9).is_err(), "the slot should be reserved");
    assert_eq!(first.poll(&mailbox), Poll::Ready(Ok(())));
}

#[test]
fn cancelled_reservation_leaves_no_waiter_state() {
    let mailbox = full_mailbox(1);
    let mut sender = Sender::waiting(&mailbox);
    mailbox.release(&mut sender.reservation);
    assert_eq!(sender.reservation, Reservation::Idle);
    assert!(mailbox.state.lock().admission.waiters.is_none());
    assert_eq!(Consumer::new(&mailbox).take(), [0]);
    assert_eq!(sender.wakeups.count(), 0);

    push_ok(&mailbox, 1);
}

#[test]
fn released_unclaimed_slot_goes_to_the_next_waiter() {
    let mailbox = full_mailbox(1);
    let mut senders: Vec<_> = (0..3).map(|_| Sender::waiting(&mailbox)).collect();
    assert_eq!(Consumer::new(&mailbox).take(), [0]);

    mailbox.release(&mut senders[0].reservation);
    assert_eq!(wake_counts(&senders), [1, 1, 0]);
    assert_eq!(senders[1].poll(&mailbox), Poll::Ready(Ok(())));

    mailbox.release(&mut senders[1].reservation);
    assert_eq!(wake_counts(&senders), [1, 1, 1]);

    mailbox.release(&mut senders[2].reservation);
    let state = mailbox.state.lock();
    assert_eq!(state.admission.reserved, 0);
    assert!(state.admission.waiters.is_none());
}

#[test]
fn cancelled_waiter_is_skipped() {
    let mailbox = full_mailbox(1);
    let mut senders: Vec<_> = (0..3).map(|_| Sender::waiting(&mailbox)).collect();
    mailbox.release(&mut senders[0].reservation);
    assert_eq!(Consumer::new(&mailbox).take(), [0]);
    assert_eq!(wake_counts(&senders), [0, 1, 0]);
}

#[test]
fn only_the_latest_waker_is_woken() {
    let mailbox = full_mailbox(1);
    let mut sender = Sender::waiting(&mailbox);
    let (wakeups, waker) = WakeCounter::new();
    sender.waker = waker;
    assert!(sender.poll(&mailbox).is_pending());
    assert_eq!(Consumer::new(&mailbox).take(), [0]);
    assert_eq!((sender.wakeups.count(), wakeups.count()), (0, 1));
}

#[test]
fn close_wakes_all_waiters_and_frees_granted_slots() {
    let mailbox = full_mailbox(2);
    let mut senders: Vec<_> = (0..4).map(|_| Sender::waiting(&mailbox)).collect();
    assert_eq!(Consumer::new(&mailbox).take().len(), 2);
    assert_eq!(senders[1].poll(&mailbox), Poll::Ready(Ok(())));

    mailbox.close();
    assert_eq!(wake_counts(&senders), [1, 1, 1, 1]);

    for sender in &mut senders {
        assert_eq!(
            sender.poll(&mailbox),
            Poll::Ready(Err(RefusalReason::Stopped))
        );
        assert_eq!(sender.reservation, Reservation::Idle);
    }

    let state = mailbox.state.lock();
    assert_eq!(state.admission.reserved, 0);
    assert!(state.admission.waiters.is_none());
}

#[test]
fn refused_reserved_push_frees_its_slot() {
    let mailbox = mailbox(|m| {
        m.capacity(1).max_bytes(10, |n: &u32| {
            assert_ne!(*n, 13);
            1
        })
    });

    let mut reservation = Reservation::Idle;
    assert!(reserve(&mailbox, &mut reservation, Waker::noop()).is_ready());

    let next = Sender::waiting(&mailbox);
    let refused = mailbox
        .push_reserved(&mut reservation, Envelope::new(13))
        .err();
    assert_eq!(refused.unwrap().reason, RefusalReason::Unprocessable);
    assert_eq!(reservation, Reservation::Idle);
    assert_eq!(next.wakeups.count(), 1);
}

#[test]
fn refused_outsider_passes_its_slot_to_a_waiting_insider() {
    let mailbox = mailbox(|config| config.capacity(1));
    let (wakeups, waker) = WakeCounter::new();
    let mut insider = Reservation::Idle;
    let mut poll_insider =
        || mailbox.poll_reserve(&mut insider, &mut Context::from_waker(&waker), &|| true);

    push_ok(&mailbox, 0);
    let mut outsider = Reservation::Idle;
    assert!(reserve(&mailbox, &mut outsider, Waker::noop()).is_pending());
    mailbox.start_draining();
    assert!(poll_insider().is_pending());

    assert_eq!(Consumer::new(&mailbox).take(), [0]);
    let refused = reserve(&mailbox, &mut outsider, Waker::noop());
    assert_eq!(refused, Poll::Ready(Err(RefusalReason::Stopped)));

    assert_eq!(wakeups.count(), 1);
    assert_eq!(poll_insider(), Poll::Ready(Ok(())));
}
