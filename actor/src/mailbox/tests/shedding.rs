//! Tests of load shedding by queueing delay, including a comparison with a reference model.

use std::collections::VecDeque;
use std::time::Duration;

use greenroom_resilience::Criticality;
use greenroom_resilience::shed::CodelConfig;
use greenroom_resilience::unstable::Codel;
use proptest::prelude::*;
use tokio::time::{Instant, advance};

use super::*;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn codel_config() -> CodelConfig {
    CodelConfig::target(ms(10)).interval(ms(50))
}

/// An attachment that sets the criticality of a message.
struct CriticalityTag(Criticality);

impl super::super::Attachment for CriticalityTag {
    fn criticality(&self) -> Criticality {
        self.0
    }
}

fn send(mailbox: &Mailbox<u32>, message: u32, criticality: Criticality) {
    let attachment = Some(Arc::new(CriticalityTag(criticality)) as _);
    let pushed = mailbox.push(Envelope {
        message,
        attachment,
    });
    assert!(matches!(pushed, Ok(None)));
}

/// Receives one message, and returns it with `true` if it is to be handled or `false` if shed.
fn take(mailbox: &Mailbox<u32>) -> Option<(u32, bool)> {
    match mailbox.try_recv(&mut Batch::new(), &DequeuedCount::default()) {
        Received::Message(envelope) => Some((envelope.message, true)),
        Received::Shed(envelope) => Some((envelope.message, false)),
        Received::Empty => None,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn shedding_starts_after_delay_exceeds_target_for_an_interval() {
    let mailbox = mailbox(|m| m.shed(codel_config()));
    for number in 0..20 {
        push_ok(&mailbox, number);
    }

    for number in 0..6 {
        advance(ms(10)).await;
        let expected = (number, true);
        assert_eq!(take(&mailbox), Some(expected), "a burst should not be shed");
    }

    // The delay first exceeded the target 50 ms before the next receive.
    advance(ms(10)).await;
    assert_eq!(take(&mailbox), Some((6, false)));
    assert_eq!(
        (mailbox.shed_count(), mailbox.len_and_capacity().0),
        (1, 13)
    );

    while take(&mailbox).is_some() {}
    assert_eq!(mailbox.shed_count(), 14);

    push_ok(&mailbox, 20);
    assert_eq!(take(&mailbox), Some((20, true)), "shedding should be over");
}

#[tokio::test(start_paused = true)]
async fn critical_messages_may_wait_longer() {
    let mailbox = mailbox(|m| m.shed(codel_config()));
    for number in 0..8 {
        send(&mailbox, number, Criticality::CriticalPlus);
    }

    for criticality in Criticality::ALL {
        send(&mailbox, 10 + criticality as u32, criticality);
    }

    advance(ms(11)).await;
    assert_eq!(take(&mailbox), Some((0, true)));

    advance(ms(50)).await;
    while take(&mailbox).is_some_and(|(number, _)| number < 7) {}

    // The mailbox is overloaded. The following messages each wait between 20 ms and 40 ms.
    for criticality in Criticality::ALL {
        send(&mailbox, 20 + criticality as u32, criticality);
    }

    let stale: Vec<_> = std::iter::from_fn(|| take(&mailbox)).take(4).collect();
    assert!(stale.iter().all(|(_, served)| !served), "{stale:?}");

    let shed = mailbox.shed_count();
    advance(ms(30)).await;
    let taken: Vec<_> = std::iter::from_fn(|| take(&mailbox)).collect();
    assert_eq!(taken, [(20, false), (21, false), (22, false), (23, true)]);
    assert_eq!(mailbox.shed_count(), shed + 3);
}

#[tokio::test(start_paused = true)]
async fn each_lane_sheds_independently() {
    let lane = |message: &u32| usize::from(*message >= 100);
    let mailbox = mailbox(|m| m.shed(codel_config()).priority(2, lane).weights(&[1, 1]));
    for number in 100..150 {
        push_ok(&mailbox, number);
    }

    let mut served = [0, 0];
    for number in 0..12 {
        advance(ms(10)).await;

        // Messages in the first lane never wait, so that lane is not overloaded.
        push_ok(&mailbox, number);
        while let Some((taken, is_served)) = take(&mailbox) {
            served[lane(&taken)] += u32::from(is_served);
            if taken == number {
                break;
            }
        }
    }

    assert_eq!(served[0], 12, "the first lane should not shed");
    assert!(served[1] < 12, "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn shed_message_does_not_use_lane_credit() {
    let lane = |message: &u32| usize::from(*message >= 100);
    let mailbox = mailbox(|m| m.shed(codel_config()).priority(2, lane).weights(&[1, 1]));
    for number in [50, 100, 101, 102, 103] {
        push_ok(&mailbox, number);
    }

    advance(ms(11)).await;
    assert_eq!(take(&mailbox), Some((50, true)));
    assert_eq!(take(&mailbox), Some((100, true)));

    advance(ms(60)).await;
    for number in [0, 1, 104, 105] {
        push_ok(&mailbox, number);
    }

    let taken = std::iter::from_fn(|| take(&mailbox));
    let handled: Vec<_> = taken.filter(|(_, served)| *served).collect();
    let turns: Vec<_> = handled.iter().map(|(number, _)| *number).collect();
    assert_eq!(turns, [0, 104, 1, 105]);
}

#[tokio::test(start_paused = true)]
async fn signal_keeps_its_position_behind_shed_messages() {
    let mailbox = mailbox(|m| m.shed(codel_config()));
    for number in 0..3 {
        push_ok(&mailbox, number);
    }

    mailbox.push_signal(message_signal(99));
    advance(ms(11)).await;
    assert_eq!(take(&mailbox), Some((0, true)));

    advance(ms(60)).await;
    assert_eq!(take(&mailbox), Some((1, false)));
    assert_eq!(take(&mailbox), Some((2, false)));

    let received = mailbox.try_recv(&mut Batch::new(), &DequeuedCount::default());
    assert!(matches!(
        received,
        Received::Signal(received) if matches!(received.payload, SignalPayload::Message(99))
    ));
}

#[tokio::test(start_paused = true)]
async fn waiting_sender_gets_the_slot_of_a_shed_message() {
    let mailbox = mailbox(|m| m.shed(codel_config()).capacity(2));
    push_ok(&mailbox, 0);
    push_ok(&mailbox, 1);
    advance(ms(11)).await;
    assert_eq!(take(&mailbox), Some((0, true)));

    push_ok(&mailbox, 2);
    advance(ms(60)).await;
    let (wakeups, waker) = WakeCounter::new();
    let mut reservation = Reservation::Idle;
    assert!(reserve(&mailbox, &mut reservation, &waker).is_pending());
    assert_eq!(take(&mailbox), Some((1, false)));
    assert_eq!(wakeups.count(), 1);
    assert!(reserve(&mailbox, &mut reservation, &waker).is_ready());

    mailbox.release(&mut reservation);
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Send(Criticality),
    Take,
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => proptest::sample::select(&Criticality::ALL[..]).prop_map(Step::Send),
        2 => Just(Step::Take),
        2 => (0_u64..30).prop_map(Step::Wait),
    ]
}

proptest! {
    #[test]
    fn shedding_matches_codel_reference_model(steps in proptest::collection::vec(step(), 1..200)) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let mailbox = mailbox(|m| m.shed(codel_config()));
            let (mut list, mut codel) = (VecDeque::new(), Codel::new(codel_config()));
            let (start, mut shed) = (Instant::now(), 0);
            for (number, step) in steps.into_iter().enumerate() {
                let number = number as u32;
                match step {
                    Step::Send(criticality) => {
                        send(&mailbox, number, criticality);
                        list.push_back((number, criticality, start.elapsed()));
                    }
                    Step::Wait(millis) => advance(ms(millis)).await,
                    Step::Take => {
                        let now = start.elapsed();
                        let expected = list.pop_front().map(|(number, criticality, enqueued_at)| {
                            (number, codel.admit(now - enqueued_at, criticality, now))
                        });
                        shed += u64::from(expected.is_some_and(|(_, served)| !served));
                        prop_assert_eq!(take(&mailbox), expected);
                    }
                }
                prop_assert_eq!(
                    (mailbox.len_and_capacity().0, mailbox.shed_count()),
                    (list.len(), shed)
                );
            }
            Ok(())
        })?;
    }
}
