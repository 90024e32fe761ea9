//! Tests of flow control with a model of the sender, the receiver and the network between them.

use greenroom_support::effort;
use proptest::prelude::*;

use super::*;

/// An event at the sender, at the receiver or in the network.
#[derive(Debug, Clone)]
enum Step {
    /// A sender reserves credit.
    Reserve,
    /// A sender with a reservation sends a message of this many bytes.
    Write(u64),
    Receive,
    Deliver,
    /// The next grant reaches the sender.
    ReceiveGrant,
    /// The connection is replaced, and messages in transit are lost.
    Reconnect,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => Just(Step::Reserve),
        8 => prop_oneof![1_u64..100, 1_u64..MAX_MESSAGE_SIZE].prop_map(Step::Write),
        8 => Just(Step::Receive),
        6 => Just(Step::Deliver),
        4 => Just(Step::ReceiveGrant),
        1 => Just(Step::Reconnect),
    ]
}

fn single_message(bytes: u64) -> Credit {
    Credit { messages: 1, bytes }
}

/// A sender, a receiver, and the messages and grants in transit.
struct FlowModel {
    window: SendWindow,
    reserved: usize,
    buffer: RecvBuffer<u64>,
    delivering: VecDeque<u64>,
    in_transit: VecDeque<(u64, CreditState)>,
    grants: VecDeque<CreditGrant>,
}

impl FlowModel {
    fn new() -> Self {
        Self {
            window: SendWindow::new(),
            reserved: 0,
            buffer: RecvBuffer::new(MAX_WINDOW),
            delivering: VecDeque::new(),
            in_transit: VecDeque::new(),
            grants: VecDeque::new(),
        }
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Reserve => self.reserved += usize::from(self.window.reserve()),
            Step::Write(bytes) => {
                if self.reserved > 0 {
                    self.reserved -= 1;
                    self.in_transit
                        .push_back((*bytes, self.window.consume(*bytes)));
                }
            }
            Step::Receive => {
                if let Some((bytes, credit_state)) = self.in_transit.pop_front() {
                    let accepted = self.buffer.push(bytes, single_message(bytes), credit_state);
                    assert_eq!(accepted, Ok(()), "a message with credit must be accepted");
                }
            }
            Step::Deliver => {
                if self.delivering.is_empty() {
                    self.buffer.swap_queue(&mut self.delivering);
                }

                let mut delivered = Credit::ZERO;
                let bytes = self.delivering.pop_front();
                bytes.inspect(|bytes| delivered.add_message(*bytes));

                if self.buffer.record_delivered(delivered) {
                    let handled = self.buffer.delivered_count();
                    self.grants.push_back(self.buffer.grant(handled));
                }
            }
            Step::ReceiveGrant => {
                if let Some(grant) = self.grants.pop_front() {
                    self.window.apply_grant(grant);
                }
            }
            Step::Reconnect => {
                // Grants are retransmitted, so only messages are lost.
                for (bytes, _) in self.in_transit.drain(..) {
                    self.window.refund(1, bytes);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

    #[test]
    fn buffer_is_bounded_and_sender_never_starves(
        steps in prop::collection::vec(step(), 1..400)
    ) {
        let mut model = FlowModel::new();
        for step in &steps {
            model.step(step);
            let waiting = model.delivering.iter().chain(&model.buffer.queue);
            let sizes: Vec<_> = waiting.copied().collect();
            prop_assert!(sizes.len() as u64 <= model.buffer.window);
            prop_assert!(model.buffer.window <= MAX_WINDOW);
            prop_assert!(sizes.iter().sum::<u64>() <= WINDOW_BYTES + MAX_OVERSHOOT_BYTES);
            prop_assert!(model.reserved as u64 * BYTES_PER_RESERVATION <= WINDOW_BYTES);
        }
        while model.reserved > 0 {
            model.step(&Step::Write(1));
        }
        while model.buffer.delivered != model.buffer.received || !model.in_transit.is_empty() {
            model.step(&Step::Receive);
            model.step(&Step::Deliver);
        }
        model.grants.push_back(model.buffer.grant(model.buffer.delivered_count()));
        while !model.grants.is_empty() {
            model.step(&Step::ReceiveGrant);
        }
        prop_assert_eq!(model.window.in_flight(), 0);
        prop_assert!(model.window.reserve(), "no credit after draining: {:?}", model.window);
    }
}

#[test]
fn window_grows_when_mailbox_is_faster_than_link() {
    let mut model = FlowModel::new();
    for _ in 0..10 {
        while model.window.reserve() {
            model.in_transit.push_back((1, model.window.consume(1)));
        }

        while !model.in_transit.is_empty() {
            model.step(&Step::Receive);
            model.step(&Step::Deliver);
        }

        while !model.grants.is_empty() {
            model.step(&Step::ReceiveGrant);
        }
    }

    assert_eq!(model.buffer.window, MAX_WINDOW);
}

#[test]
fn grants_become_less_frequent_for_sequential_sender() {
    let mut model = FlowModel::new();
    let mut grants = 0;
    for _ in 0..10_000 {
        for step in [Step::Reserve, Step::Write(1), Step::Receive, Step::Deliver] {
            model.step(&step);
        }
        grants += model.grants.len();
        model.step(&Step::ReceiveGrant);
    }

    assert!(grants < 500, "{grants}");
}

/// Otherwise a sender that does not wait would be refused although the receiver has capacity.
#[test]
fn byte_credit_is_granted_before_it_runs_out() {
    let mut model = FlowModel::new();
    for _ in 0..100 {
        model.step(&Step::Reserve);
        model.step(&Step::Write(WINDOW_BYTES / 4 + 100));
        assert_eq!(model.in_transit.len(), 1, "{:?}", model.window);

        model.step(&Step::Receive);
        model.step(&Step::Deliver);
        model.step(&Step::ReceiveGrant);
    }
}

#[test]
fn exceeding_granted_credit_is_a_flow_control_error() {
    let mut buffer = RecvBuffer::new(MAX_WINDOW);
    let batch = Credit {
        messages: INITIAL_WINDOW + 1,
        bytes: 100,
    };
    assert_eq!(
        buffer.push((), batch, CreditState::Available),
        Err(FlowControlError)
    );

    for _ in 0..INITIAL_WINDOW {
        assert_eq!(
            buffer.push((), single_message(1), CreditState::Available),
            Ok(())
        );
    }

    assert_eq!(
        buffer.push((), single_message(1), CreditState::Available),
        Err(FlowControlError)
    );

    let mut buffer = RecvBuffer::new(MAX_WINDOW);
    let results =
        (0..).map(|_| buffer.push((), single_message(MAX_MESSAGE_SIZE), CreditState::Available));
    let accepted = results.take_while(Result::is_ok).count() as u64;
    assert_eq!(
        accepted,
        WINDOW_BYTES / BYTES_PER_RESERVATION + 1,
        "the buffer must accept the maximum number of concurrent reservations"
    );
}

#[test]
fn handled_count_advances_when_mailbox_is_never_empty() {
    let mut buffer = RecvBuffer::<u64>::new(MAX_WINDOW);
    for _ in 0..10 {
        buffer
            .push(1, single_message(1), CreditState::Available)
            .expect("credit is available");
    }

    let ten = Credit {
        messages: 10,
        bytes: 10,
    };
    buffer.record_delivered(ten);

    // The mailbox always has 20 unhandled messages, which at first may include these ten.
    let handled: Vec<_> = [30, 35, 49, 50, 70]
        .map(|queued| buffer.estimate_handled(10, Some(queued), 20))
        .into();
    assert_eq!(handled, [0, 0, 0, 10, 10]);
}

#[test]
fn control_window_needs_fewer_grants_for_the_same_burst() {
    for (max_window, expected) in [(CONTROL_WINDOW, 7), (MAX_WINDOW, 16)] {
        let mut buffer = RecvBuffer::new(max_window);
        let message = single_message(100);
        let grants = (1..=64).filter(|sent| {
            buffer.push((), message, CreditState::Available).unwrap();
            let should_grant = buffer.record_delivered(message);
            assert!(buffer.grant(0).limit.messages - sent >= 29, "after {sent}");
            should_grant
        });
        assert_eq!(grants.count(), expected);
    }
}
