//! Compares the state machine with the reference model on random steps of many callers.

use std::time::Duration;

use greenroom_support::effort;
use proptest::prelude::*;

use super::super::BulkheadConfig;
use super::model::{ModelHarness, Step};

const CALLERS: usize = 24;

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..CALLERS, 0_u8..=3).prop_map(|(caller, priority)| Step::Acquire(caller, priority)),
        3 => (0..CALLERS).prop_map(Step::Release),
        4 => (0..CALLERS).prop_map(Step::Poll),
        2 => (0..CALLERS).prop_map(Step::Cancel),
        1 => (1..8_usize).prop_map(Step::Resize),
        2 => (0..6_u64).prop_map(Step::Tick),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

    #[test]
    fn random_steps_match_model(
        (max_concurrent, max_queued, wait) in (1..6_usize, 0..10_usize, 1..20_u64),
        lifo in any::<bool>(),
        steps in prop::collection::vec(any_step(), 0..300),
    ) {
        let mut config = BulkheadConfig::max_concurrent_calls(max_concurrent);
        if max_queued > 0 {
            config = config.max_queued(max_queued).max_wait(Duration::from_millis(wait));
        }
        if lifo {
            config = config.lifo();
        }
        let mut harness = ModelHarness::new(&config, CALLERS);
        for step in steps {
            harness.step(step);
        }
        // Slots are bounded by the queue length plus the most permits that can be granted at once.
        prop_assert!(harness.core.waiters.slot_count() <= max_queued + 8);
        harness.drain();
    }
}
