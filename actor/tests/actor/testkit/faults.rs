//! Injected faults affect only the chosen messages, and every loss is counted.

use std::time::Duration;

use greenroom::DeadLetterReason;
use greenroom::prelude::*;
use greenroom::testkit::{self, DeadLetterProbe, Faults, Probe};

#[test]
fn injected_fault_affects_only_the_chosen_message() {
    testkit::run(1, async |system| {
        let probe = Probe::<u32>::start(&system, "probe").await;
        let (faulty, faults) = Faults::wrap(&probe.actor_ref());
        faults.fail(2);
        faults.drop(3);
        faults.delay(4, Duration::from_secs(1));

        let mut dead_letters = DeadLetterProbe::new(&system);
        for number in 1..=5 {
            faulty.tell(number).await.expect("tell succeeds");
        }

        for number in [1, 5, 4] {
            assert_eq!(probe.expect().await, number);
        }

        probe.expect_nothing(Duration::from_secs(60)).await;
        let reasons = [
            dead_letters.expect().await.reason,
            dead_letters.expect().await.reason,
        ];
        assert!(
            matches!(
                reasons,
                [DeadLetterReason::Lost, DeadLetterReason::Failed(_)]
            ),
            "{reasons:?}"
        );

        dead_letters.expect_none(Duration::from_secs(60)).await;
    });
}

#[test]
fn ask_delayed_past_actor_stop_fails_and_becomes_dead_letter() {
    testkit::run(1, async |system| {
        let probe = Probe::<Reply<u32>>::start(&system, "probe").await;
        let (faulty, faults) = Faults::wrap(&probe.actor_ref());
        faults.delay(1, Duration::from_secs(1));

        let mut dead_letters = DeadLetterProbe::new(&system);
        let stop = async {
            tokio::task::yield_now().await;
            probe.actor_ref().stop();
        };
        let (response, ()) = tokio::join!(faulty.ask(|reply| reply), stop);
        assert!(matches!(response, Err(AskError::Stopped)), "{response:?}");

        let dead_letter = dead_letters.expect().await;
        assert!(
            matches!(dead_letter.reason, DeadLetterReason::Stopped),
            "{dead_letter:?}"
        );
        assert!(dead_letter.take_message::<Reply<u32>>().is_some());
    });
}
