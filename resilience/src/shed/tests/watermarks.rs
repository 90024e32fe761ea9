//! Tests of load shedding by utilization.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use proptest::prelude::*;

use super::*;

#[test]
fn shed_probability_is_linear_between_watermarks() {
    let watermarks = Watermarks::default().with_range(Critical, 0.8..=0.9);
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for (utilization, probability) in [
        (0.0, 0.0),
        (0.8, 0.0),
        (0.85, 0.5),
        (0.875, 0.75),
        (0.9, 1.0),
    ] {
        let calls = (0..10_000).filter(|_| !watermarks.admit(Critical, utilization, &mut rng));
        let shed = calls.count() as f64 / 10_000.0;
        assert!((shed - probability).abs() < 0.02, "{shed} at {utilization}");

        let exact = watermarks.shed_probability(Critical, utilization);
        assert!(
            (exact - probability).abs() < 1e-9,
            "{exact} at {utilization}"
        );
    }
}

#[test]
fn equal_watermarks_form_step_function() {
    let watermarks = Watermarks::default().with_range(Critical, 0.9..=0.9);
    assert_eq!(watermarks.validate(), Ok(()));
    assert_eq!(watermarks.shed_probability(Critical, 0.9), 1.0);
    assert_eq!(watermarks.shed_probability(Critical, 0.899), 0.0);
}

#[test]
fn nan_utilization_sheds_nothing() {
    let watermarks = Watermarks::default();
    assert_eq!(watermarks.shed_probability(Sheddable, f64::NAN), 0.0);
    assert_eq!(
        watermarks.shed_probability(Sheddable, f64::NEG_INFINITY),
        0.0
    );
    assert_eq!(
        watermarks.shed_probability(CriticalPlus, f64::INFINITY),
        1.0
    );
}

#[test]
fn invalid_or_inverted_watermarks_are_rejected() {
    for (low, high) in [
        (-0.1, 0.5),
        (0.5, f64::INFINITY),
        (f64::NAN, 1.0),
        (0.5, f64::NAN),
    ] {
        let watermarks = Watermarks::default().with_range(Critical, low..=high);
        assert_eq!(
            watermarks.validate().unwrap_err().key(),
            "load_shed.watermarks",
            "{low} {high}"
        );
    }

    assert_eq!(
        Watermarks::default()
            .with_range(Critical, 0.5..=0.95)
            .validate()
            .unwrap_err()
            .key(),
        "load_shed.watermarks"
    );

    let reversed = Watermarks::default().with_range(Critical, 0.8..=0.79);
    assert!(reversed.validate().is_err());

    let never_shed = Watermarks::default().with_range(CriticalPlus, 2.0..=2.0);
    assert_eq!(never_shed.validate(), Ok(()));
    assert_eq!(never_shed.shed_probability(CriticalPlus, 1.0), 0.0);
}

#[test]
fn last_permits_are_reserved_for_critical_calls() {
    let shedder =
        LoadShedder::with_seed(&LoadShedderConfig::in_flight(100), 1).expect("valid config");
    let mut in_flight = 0;
    let in_flight_after = Criticality::ALL.map(|criticality| {
        let admitted = (0..1_000).filter(|_| shedder.try_acquire(criticality, ms(0)).is_ok());
        in_flight += admitted.count();
        in_flight
    });
    assert_eq!(in_flight_after, [70, 80, 95, 100]);

    let shed = shedder.try_acquire(CriticalPlus, ms(0)).expect_err("full");
    let text = "the critical-plus call was shed at a utilization of 100 %";
    assert_eq!(shed.to_string(), text);

    (0..100).for_each(|_| shedder.release());
    assert_eq!(
        shedder.try_acquire(Sheddable, ms(0)),
        Ok(()),
        "all permits were released"
    );
}

#[test]
fn in_flight_never_exceeds_limit() {
    let mut config = LoadShedderConfig::in_flight(5);
    for criticality in Criticality::ALL {
        config = config.watermarks(criticality, 2.0..=2.0);
    }

    let shedder = LoadShedder::with_seed(&config, 1).expect("valid config");
    let admitted = (0..10).filter(|_| shedder.try_acquire(Critical, ms(0)).is_ok());
    assert_eq!(admitted.count(), 5);
}

#[test]
fn signal_is_read_on_every_call() {
    let percent = Arc::new(AtomicU32::new(0));
    let read = Arc::clone(&percent);
    let signal = LoadShedderConfig::signal(move || f64::from(read.load(Ordering::Relaxed)) / 100.0);
    assert_eq!(signal, signal.clone());
    assert_ne!(signal, LoadShedderConfig::signal(|| 0.0));

    let shedder = LoadShedder::with_seed(&signal, 1).expect("valid config");
    let served = |at: u32| {
        percent.store(at, Ordering::Relaxed);
        Criticality::ALL.map(|criticality| shedder.try_acquire(criticality, ms(0)).is_ok())
    };
    assert_eq!(served(50), [true, true, true, true]);
    assert!(!served(70)[0]);
    assert_eq!(served(80)[1..], [false, true, true]);
    assert_eq!(served(95)[2..], [false, true]);
    assert_eq!(served(100), [false; 4]);
}

proptest! {
    #[test]
    fn lower_criticality_has_higher_shed_probability(utilization in 0.0..1.2_f64) {
        let probabilities = Criticality::ALL
            .map(|criticality| Watermarks::default().shed_probability(criticality, utilization));
        prop_assert!(probabilities.is_sorted_by(|a, b| a >= b), "{:?}", probabilities);
        prop_assert!(probabilities.iter().all(|probability| (0.0..=1.0).contains(probability)));
    }
}
