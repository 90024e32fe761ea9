//! Tests of CoDel against a reference model, and of `LoadShedder` and configuration validation.

use proptest::prelude::*;
use tokio::time::advance;

use super::*;

/// Evaluates the definition of CoDel over all `dequeued` calls, given as `(delay, dequeue time)`.
fn model_is_overloaded(dequeued: &[(u64, u64)], config: (u64, u64)) -> bool {
    let (target, interval) = config;
    let mut overloaded = false;
    for (last, &(waited, at)) in dequeued.iter().enumerate() {
        let queue_was_empty = |index: usize| {
            let (waited, at) = dequeued[index];
            index == 0 || at.saturating_sub(waited) > dequeued[index - 1].1
        };

        if queue_was_empty(last) || waited * 2 <= target {
            overloaded = false;
        }

        // Find the run of calls ending at this one that all exceeded the target, with no empty
        // queue in between.
        let mut first = last + 1;
        while first > 0 && dequeued[first - 1].0 > target {
            first -= 1;
            if queue_was_empty(first) {
                break;
            }
        }

        if first <= last && at - dequeued[first].1 >= interval {
            overloaded = true;
        }
    }

    overloaded
}

fn assert_matches_model(codel: &mut Codel, dequeued: &[(u64, u64)], config: (u64, u64)) {
    let &(waited, at) = dequeued.last().expect("a call was dequeued");
    let admitted = codel.admit(ms(waited), Critical, ms(at));
    let overloaded = model_is_overloaded(dequeued, config);
    assert_eq!(codel.is_overloaded(), overloaded, "{dequeued:?}");
    assert_eq!(
        admitted,
        !overloaded || waited <= 2 * config.0,
        "{dequeued:?}"
    );
}

#[test]
fn all_short_sequences_match_model() {
    fn explore(codel: &Codel, dequeued: &mut Vec<(u64, u64)>, depth: u32) -> u32 {
        if depth == 0 {
            return u32::from(codel.is_overloaded());
        }

        let now = dequeued.last().map_or(0, |last| last.1);
        let mut overloaded = 0;
        for gap in [0, 2, 5] {
            for waited in [1, 2, 3, 5, 9] {
                let mut codel = codel.clone();
                dequeued.push((waited, now + gap));
                assert_matches_model(&mut codel, dequeued, (2, 4));
                overloaded += explore(&codel, dequeued, depth - 1);
                dequeued.pop();
            }
        }

        overloaded
    }

    let codel = Codel::new(CodelConfig::target(ms(2)).interval(ms(4)));
    assert!(explore(&codel, &mut Vec::new(), 4) > 1_000);
}

proptest! {
    #[test]
    fn long_random_sequences_match_model(
        steps in prop::collection::vec((0..30_u64, 0..60_u64), 0..100),
    ) {
        let mut codel = Codel::new(CodelConfig::target(ms(10)).interval(ms(50)));
        let (mut dequeued, mut now) = (Vec::new(), 0);
        for (gap, waited) in steps {
            now += gap;
            dequeued.push((waited, now));
            assert_matches_model(&mut codel, &dequeued, (10, 50));
        }
    }
}

#[test]
fn backward_clock_is_clamped_to_latest() {
    let mut codel = Codel::new(CodelConfig::default());
    for call in 0..100 {
        let now = ms(1_000_u64.saturating_sub(call * 100));
        assert!(codel.admit(ms(500), Critical, now));
    }

    assert!(codel.admit(Duration::MAX, Critical, ms(1_099)));
    assert!(!codel.admit(Duration::MAX, CriticalPlus, ms(1_100)));
}

#[test]
fn lifo_queue_detects_overload_from_oldest_call() {
    let mut codel = Codel::new(CodelConfig::target(ms(5)));
    for now in 0..=30 {
        codel.observe(ms(now * 10 + 50), ms(now * 10));
    }

    assert!(codel.is_overloaded());
    assert!(
        codel.should_serve(ms(1), Sheddable),
        "the newest call is within the target"
    );
    assert!(!codel.should_serve(ms(6), Sheddable));

    let max_delays =
        Criticality::ALL.map(|criticality| CodelConfig::target(ms(10)).max_delay(criticality));
    assert_eq!(max_delays, [10, 15, 20, 40].map(ms));
}

#[test]
fn invalid_config_is_rejected() {
    let error = |config: LoadShedderConfig| config.validate().expect_err("config is invalid");
    assert_eq!(
        error(LoadShedderConfig::queue_delay(ms(0))).key(),
        "load_shed.target_delay"
    );

    let target = ms(100);
    assert_eq!(
        error(LoadShedderConfig::queue_delay(target)).key(),
        "load_shed.interval"
    );
    assert_eq!(
        error(LoadShedderConfig::in_flight(0)).key(),
        "load_shed.max_in_flight"
    );
    assert!(LoadShedder::new(&LoadShedderConfig::in_flight(0)).is_err());

    let by_count = LoadShedderConfig::in_flight;
    let by_delay = LoadShedderConfig::queue_delay;
    for (config, key) in [
        (by_count(9).watermarks(Critical, 0.0..=0.0), "watermarks"),
        (
            by_delay(ms(5)).watermarks(Critical, 0.8..=0.9),
            "watermarks",
        ),
        (by_count(9).interval(ms(100)), "interval"),
    ] {
        assert_eq!(error(config).key(), format!("load_shed.{key}"));
    }
}

#[tokio::test(start_paused = true)]
async fn calls_are_shed_after_delay_exceeds_target_for_interval() {
    let shedder =
        LoadShedder::with_seed(&LoadShedderConfig::queue_delay(ms(10)), 1).expect("valid config");
    for _ in 0..10 {
        assert_eq!(shedder.try_acquire(Critical, ms(50)), Ok(()));
        advance(ms(10)).await;
    }

    let shed = shedder
        .try_acquire(Critical, ms(50))
        .expect_err("the delay exceeded the target for 100 ms");
    let criticality = Critical;
    let waited = ms(50);
    assert_eq!(
        shed,
        ShedReason::QueueDelay {
            criticality,
            waited
        }
    );

    let text = "the critical call waited 50ms in an overloaded queue";
    assert_eq!(shed.to_string(), text);
    assert_eq!(shedder.try_acquire(CriticalPlus, ms(40)), Ok(()));
}

#[test]
fn criticality_is_ordered_and_displays_names() {
    assert!(Criticality::ALL.is_sorted());

    let names = Criticality::ALL.map(|criticality| criticality.to_string());
    assert_eq!(
        names,
        ["sheddable", "sheddable-plus", "critical", "critical-plus"]
    );
}
