//! Property tests that compare the mailbox with the reference model under random operations.

use greenroom_support::effort;
use proptest::prelude::*;
use proptest::sample::Index;

use super::super::Overflow;
use super::super::admission::Gate;
use super::model::{Item, Model, ModelConfig, Sender, to_eviction, weights};
use super::*;

#[derive(Debug, Clone)]
enum Op {
    Push(Sender, usize, Option<u64>, usize),
    Reserve(Sender),
    /// Polls a reservation. Here and below, the first field counts back from the latest one.
    Poll(usize),
    PushReserved(usize, usize, Option<u64>, usize),
    Release(usize),
    Recv,
    PushSignal,
    Close,
    StartDraining,
    CloseIfEmpty,
    /// What a sender does if it finds the lock contended.
    OpenSideQueue,
}

/// A mailbox and its reservations, run in lockstep with the model.
struct Harness {
    mailbox: Mailbox<Item>,
    model: Model,
    reservations: Vec<Reservation>,
    /// The sender of each reservation.
    senders: Vec<Sender>,
}

impl Harness {
    fn new(config: ModelConfig) -> Self {
        let ModelConfig {
            capacity,
            overflow,
            lanes,
            coalesces,
            max_bytes,
        } = config.clone();

        let mailbox = mailbox(|mut m: MailboxConfig<Item>| {
            if lanes > 1 {
                m = m.priority(lanes, |item| item.lane);
            }

            if coalesces {
                m = m.coalesce(|item| item.key);
            }

            if let Some(max) = max_bytes {
                m = m.max_bytes(max, |item| item.bytes);
            }

            m.capacity(capacity).overflow(overflow)
        });

        Self {
            mailbox,
            model: Model::new(config),
            reservations: Vec::new(),
            senders: Vec::new(),
        }
    }

    fn push(&mut self, item: Item, sender: Sender) {
        let envelope = Envelope::new(item.clone());
        let pushed = match sender {
            Sender::Insider => self.mailbox.push_from_insider(envelope),
            Sender::Outsider => self.mailbox.push(envelope),
        };
        let pushed = match pushed {
            Ok(evicted) => Ok(to_eviction(evicted)),
            Err(refused) => Err((refused.envelope.message, refused.reason)),
        };
        assert_eq!(pushed, self.model.push(item, sender));

        self.model.grant();
    }

    fn reserve(&mut self, sender: Sender) {
        let reservation_id = self.reservations.len();
        self.reservations.push(Reservation::Idle);
        self.senders.push(sender);
        let polled = self.poll_mailbox(reservation_id);
        assert_eq!(polled, self.model.reserve(reservation_id, sender));
    }

    fn poll_mailbox(&mut self, reservation_id: usize) -> Poll<Result<(), RefusalReason>> {
        let mut cx = Context::from_waker(Waker::noop());
        let is_insider = self.senders[reservation_id] == Sender::Insider;
        self.mailbox
            .poll_reserve(&mut self.reservations[reservation_id], &mut cx, &|| {
                is_insider
            })
    }

    fn poll(&mut self, reservation_id: usize) {
        if self.reservations[reservation_id] == Reservation::Idle {
            return;
        }

        let expected = if self.model.refuses(self.senders[reservation_id]) {
            self.model.release(reservation_id);
            Poll::Ready(Err(RefusalReason::Stopped))
        } else if self.model.granted.contains(&reservation_id) {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        };
        assert_eq!(self.poll_mailbox(reservation_id), expected);

        // A refused outsider leaves its slot to an insider.
        self.model.grant();
    }

    fn push_reserved(&mut self, reservation_id: usize, item: Item) {
        let has_slot = match self.reservations[reservation_id] {
            Reservation::Granted => true,
            Reservation::Idle => false,
            Reservation::AlwaysWait | Reservation::Waiting(_) => return,
        };

        let envelope = Envelope::new(item.clone());
        let pushed = self
            .mailbox
            .push_reserved(&mut self.reservations[reservation_id], envelope);
        let pushed = match pushed {
            Ok(evicted) => Ok(to_eviction(evicted)),
            Err(refused) => Err((refused.envelope.message, refused.reason)),
        };
        self.model.release(reservation_id);

        let expected = if !has_slot {
            self.model.push(item, Sender::Outsider)
        } else if self.model.gate == Gate::Closed {
            Err((item, RefusalReason::Stopped))
        } else if let Some(replaced) = self.model.replace(&item) {
            Ok(Some((vec![replaced], EvictionReason::Coalesced)))
        } else {
            self.model.enqueue(item);
            Ok(None)
        };
        assert_eq!(pushed, expected);

        self.model.grant();
    }

    fn release(&mut self, reservation_id: usize) {
        self.mailbox.release(&mut self.reservations[reservation_id]);
        self.model.release(reservation_id);
        self.model.grant();
    }

    fn recv(&mut self, batch: &mut Batch<Item>) {
        if let Some(due) = self.model.pop_due_signal() {
            let received = self.mailbox.try_recv(batch, &DequeuedCount::default());
            let is_due = match &received {
                Received::Signal(signal) => {
                    matches!(&signal.payload, SignalPayload::Message(n) if n.number == due)
                }
                _ => false,
            };
            assert!(is_due, "expected signal {due}, got {received:?}");

            return;
        }

        let received = self.mailbox.try_recv(batch, &DequeuedCount::default());
        assert!(
            !matches!(received, Received::Signal(_)),
            "signal was delivered too early: {received:?}"
        );

        let items: Vec<_> = match received {
            Received::Message(envelope) => vec![envelope.message],
            _ => std::iter::from_fn(|| batch.pop())
                .map(|e| e.message)
                .collect(),
        };
        assert_eq!(items.is_empty(), self.model.len() == 0);

        if items.is_empty() {
            // Receiving from an empty mailbox resets the lane credits.
            self.model.credit = weights(self.model.lanes.len());
        }

        let config = &self.model.config;
        let batching_disabled =
            config.lanes > 1 || config.coalesces || config.overflow == Overflow::DropOldest;
        assert!(
            items.len()
                <= if batching_disabled {
                    1
                } else {
                    config.capacity
                }
        );

        for item in items {
            let is_due = self
                .model
                .signals
                .first()
                .is_some_and(|(_, n)| n.is_empty());
            assert!(!is_due, "{item:?} overtook a signal");
            assert_eq!(Some(item), self.model.pop());
        }

        self.model.grant();
    }

    fn push_signal(&mut self, number: usize) {
        let signal = Item {
            number,
            lane: 0,
            key: None,
            bytes: 0,
        };
        self.mailbox.push_signal(message_signal(signal));

        let preceding = self.model.lanes.iter().flatten().map(|item| item.number);
        self.model.signals.push((number, preceding.collect()));
    }

    fn close(&mut self) {
        self.mailbox.close();
        self.model.close();
    }

    fn start_draining(&mut self) {
        self.mailbox.start_draining();
        self.model.start_draining();
    }

    fn close_if_empty(&mut self) {
        let is_empty = self.model.len() == 0 && self.model.signals.is_empty();
        assert_eq!(self.mailbox.close_if_empty(), is_empty);

        self.model.start_draining();
        if is_empty {
            self.model.close();
        }
    }

    fn assert_invariants(&self) {
        let state = self.mailbox.state.lock();
        let queued = state.queue.len();
        let reserved = state.admission.reserved as usize;
        if self.mailbox.side_queue().is_some() && self.model.gate == Gate::Open {
            assert_eq!(queued + reserved, self.model.config.capacity);
        } else {
            assert_eq!(
                (queued, reserved),
                (self.model.len(), self.model.granted.len())
            );
        }

        assert!(
            state.queue.len() + state.admission.reserved as usize
                <= state.admission.capacity as usize
        );

        let has_waiters = state
            .admission
            .waiters
            .as_ref()
            .is_some_and(|w| w.has_waiting());
        assert_eq!(has_waiters, !self.model.waiting.is_empty());
    }
}

fn any_config() -> impl Strategy<Value = ModelConfig> {
    let overflow = prop_oneof![
        3 => Just(Overflow::Wait),
        1 => Just(Overflow::Reject),
        1 => Just(Overflow::DropNewest),
        2 => Just(Overflow::DropOldest),
    ];

    let max_bytes = prop_oneof![2 => Just(None), 1 => (1..30usize).prop_map(Some)];
    let sizes = (1..6usize, 1..=3usize, max_bytes);
    (sizes, overflow, any::<bool>()).prop_map(|((capacity, lanes, max_bytes), overflow, c)| {
        ModelConfig {
            capacity,
            overflow,
            lanes,
            coalesces: c,
            max_bytes,
        }
    })
}

/// Generates plain FIFO configurations, which most actors use but `any_config` rarely produces.
fn fifo_config() -> impl Strategy<Value = ModelConfig> {
    let overflow = prop_oneof![
        3 => Just(Overflow::Wait),
        1 => Just(Overflow::Reject),
        1 => Just(Overflow::DropNewest),
        1 => Just(Overflow::DropOldest),
    ];

    (1..6usize, overflow).prop_map(|(capacity, overflow)| ModelConfig {
        capacity,
        overflow,
        lanes: 1,
        coalesces: false,
        max_bytes: None,
    })
}

fn op() -> impl Strategy<Value = Op> {
    let key = || prop_oneof![Just(None), (0..3u64).prop_map(Some)];
    let sender = || prop_oneof![2 => Just(Sender::Outsider), 1 => Just(Sender::Insider)];
    prop_oneof![
        8 => (sender(), 0..3usize, key(), 0..9usize).prop_map(|(s, l, k, b)| Op::Push(s, l, k, b)),
        3 => sender().prop_map(Op::Reserve),
        3 => (0..20usize).prop_map(Op::Poll),
        4 => (0..20usize, 0..3usize, key(), 0..9usize)
            .prop_map(|(c, l, k, b)| Op::PushReserved(c, l, k, b)),
        2 => (0..20usize).prop_map(Op::Release),
        5 => Just(Op::Recv),
        1 => Just(Op::PushSignal),
    ]
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let ops = || proptest::collection::vec(op(), 0..120);
    let side_queue_at = proptest::option::of(any::<Index>());
    let stop = prop_oneof![
        Just(Op::Close),
        Just(Op::StartDraining),
        Just(Op::CloseIfEmpty)
    ];
    let stops = proptest::collection::vec((stop, any::<Index>()), 0..3);

    let parts = (ops(), side_queue_at, stops, ops());
    parts.prop_map(|(mut ops, side_queue_at, stops, mut after)| {
        if let Some(at) = side_queue_at {
            ops.insert(at.index(ops.len() + 1), Op::OpenSideQueue);
        }

        for (stop, at) in stops {
            after.insert(at.index(after.len() + 1), stop);
        }

        ops.extend(after);
        ops
    })
}

fn run(config: ModelConfig, ops: Vec<Op>) {
    let lanes = config.lanes;
    let mut harness = Harness::new(config);
    let mut batch = Batch::new();
    for (number, op) in ops.into_iter().enumerate() {
        let item = |lane: usize, key, bytes| Item {
            number,
            lane: lane % lanes,
            key,
            bytes,
        };

        // Prefer recent reservations, because most older ones are already finished.
        let reservation_id = |back: usize| harness.reservations.len().checked_sub(back + 1);
        match op {
            Op::Push(sender, lane, key, bytes) => harness.push(item(lane, key, bytes), sender),
            Op::Reserve(sender) => harness.reserve(sender),
            Op::Poll(back) => reservation_id(back)
                .into_iter()
                .for_each(|reservation_id| harness.poll(reservation_id)),
            Op::PushReserved(back, lane, key, bytes) => {
                if let Some(reservation_id) = reservation_id(back) {
                    harness.push_reserved(reservation_id, item(lane, key, bytes));
                }
            }
            Op::Release(back) => reservation_id(back)
                .into_iter()
                .for_each(|c| harness.release(c)),
            Op::Recv => harness.recv(&mut batch),
            Op::PushSignal => harness.push_signal(number),
            Op::Close => harness.close(),
            Op::StartDraining => harness.start_draining(),
            Op::CloseIfEmpty => harness.close_if_empty(),
            Op::OpenSideQueue => harness.mailbox.open_side_queue(),
        }

        harness.assert_invariants();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

    #[test]
    fn mailbox_matches_reference_model(config in any_config(), ops in ops()) {
        run(config, ops);
    }

    #[test]
    fn fifo_mailbox_matches_reference_model(config in fifo_config(), ops in ops()) {
        run(config, ops);
    }
}
