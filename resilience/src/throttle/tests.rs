//! Tests of the throttle against simulated services and a naive reference model.

use std::collections::VecDeque;
use std::time::Duration;

use greenroom_support::effort;
use proptest::prelude::*;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use tokio::time::advance;

use super::state_machine::ThrottleCore;
use super::*;
use crate::classification::Classification;
use crate::shed::Criticality::{self, Critical, Sheddable};
use crate::test_support::ms;

/// A throttle core with a manual clock.
struct Client {
    core: ThrottleCore,
    rng: ChaCha8Rng,
    now: Duration,
}

impl Client {
    fn new(config: ThrottleConfig) -> Self {
        assert_eq!(config.validate(), Ok(()));
        Self {
            core: ThrottleCore::new(config),
            rng: ChaCha8Rng::seed_from_u64(5),
            now: ms(0),
        }
    }

    fn try_acquire(&mut self, criticality: Criticality) -> Result<ThrottlePermit, Throttled> {
        self.core.try_acquire(criticality, self.now, &mut self.rng)
    }

    /// Attempts `times` calls that complete immediately with `classification`. Returns how many
    /// were sent.
    fn call(
        &mut self,
        criticality: Criticality,
        classification: Classification,
        times: usize,
    ) -> usize {
        let sent = (0..times).filter(|_| match self.try_acquire(criticality) {
            Ok(permit) => {
                self.core.record(permit, classification, self.now);
                true
            }
            Err(_) => false,
        });
        sent.count()
    }

    fn rejection_probability(&mut self, criticality: Criticality) -> f64 {
        self.core.rejection_probability(criticality, self.now)
    }
}

#[test]
fn no_throttling_when_half_of_calls_are_accepted() {
    let mut client = Client::new(ThrottleConfig::default());
    for _ in 0..1_000 {
        assert_eq!(client.call(Critical, Classification::Success, 1), 1);
        assert_eq!(client.call(Critical, Classification::Refused, 1), 1);
    }
}

#[test]
fn failing_service_is_throttled_until_window_expires() {
    let mut client = Client::new(ThrottleConfig::default());
    client.call(Critical, Classification::Success, 100);
    assert_eq!(
        client.call(Critical, Classification::Unknown, 100),
        100,
        "up to half of the calls may fail without throttling"
    );

    let sent = client.call(Critical, Classification::Unknown, 10_000);
    assert!((600..1_000).contains(&sent), "{sent}");

    let throttled = (0..100).find_map(|_| client.try_acquire(Critical).err());
    let percent = throttled.expect("most calls are throttled").percent;
    assert!((95..=98).contains(&percent), "{percent}");

    client.now += ms(120_000);
    assert_eq!(client.call(Critical, Classification::Success, 1_000), 1_000);
}

/// Simulates 10 minutes of a service that accepts 20 of 100 requested calls per second.
#[test]
fn sent_calls_converge_to_factor_times_accepted() {
    for factor in [1.1, 2.0, 3.0] {
        let mut client = Client::new(ThrottleConfig::default().factor(factor));
        let mut sent = 0;
        let mut accepted = 0;
        for second in 0..600 {
            let mut accepts = 20;
            for _ in 0..100 {
                client.now += ms(10);
                let Ok(permit) = client.try_acquire(Critical) else {
                    continue;
                };

                let classification = match accepts {
                    0 => Classification::Refused,
                    _ => Classification::Success,
                };
                accepts -= u32::from(classification == Classification::Success);
                client.core.record(permit, classification, client.now);
                sent += u32::from(second >= 300);
            }

            accepted += if second >= 300 { 20 } else { 0 };
        }

        let ratio = f64::from(sent) / f64::from(accepted);
        assert!((ratio - factor).abs() < 0.1, "{factor}: {ratio}");
    }
}

#[test]
fn criticalities_are_throttled_independently() {
    let mut client = Client::new(ThrottleConfig::default());
    client.call(Sheddable, Classification::Refused, 1_000);
    assert!(client.rejection_probability(Sheddable) > 0.9);
    assert_eq!(client.call(Critical, Classification::Success, 1_000), 1_000);

    let mut combined = Client::new(ThrottleConfig::default().ignore_criticality());
    combined.call(Sheddable, Classification::Refused, 1_000);
    assert!(combined.rejection_probability(Critical) > 0.9);
}

#[test]
fn no_throttling_below_min_calls() {
    let mut client = Client::new(ThrottleConfig::default());
    assert_eq!(client.call(Critical, Classification::Refused, 10), 10);
    assert!(
        client.rejection_probability(Critical) > 0.9,
        "throttling starts at 10 calls"
    );
}

#[test]
fn burst_before_first_response_is_admitted() {
    let mut client = Client::new(ThrottleConfig::default());
    let permits: Vec<_> = (0..10_000)
        .map_while(|_| client.try_acquire(Critical).ok())
        .collect();
    assert_eq!(permits.len(), 10_000);

    for permit in permits {
        client
            .core
            .record(permit, Classification::Success, client.now);
    }

    assert_eq!(client.rejection_probability(Critical), 0.0);
}

#[test]
fn hanging_service_is_throttled_before_calls_complete() {
    let mut client = Client::new(ThrottleConfig::default());
    let hanging: Vec<_> = (0..100)
        .map_while(|_| client.try_acquire(Critical).ok())
        .collect();
    client.now += ms(11_999);
    assert_eq!(client.rejection_probability(Critical), 0.0);

    client.now += ms(1);
    assert!(
        client.rejection_probability(Critical) > 0.9,
        "calls in flight count once their bucket ends"
    );

    for permit in hanging {
        client
            .core
            .record(permit, Classification::Success, client.now);
    }

    assert_eq!(
        client.rejection_probability(Critical),
        0.0,
        "slow successes count as accepted"
    );
}

#[test]
fn cancelled_ignored_and_conflicting_calls_are_not_counted() {
    let mut client = Client::new(ThrottleConfig::default());
    client.call(Critical, Classification::Ignored, 1_000);
    client.call(Critical, Classification::Conflict, 1_000);

    for _ in 0..1_000 {
        let permit = client.try_acquire(Critical).expect("no call has failed");
        client.core.cancel(permit, client.now);
    }

    assert_eq!(
        client.call(Critical, Classification::Refused, 10),
        10,
        "only these calls count toward `min_calls`"
    );
    assert!(client.rejection_probability(Critical) > 0.9);
}

#[test]
fn completion_of_call_older_than_window_is_ignored() {
    let mut client = Client::new(ThrottleConfig::default());
    let old: Vec<_> = (0..100)
        .map_while(|_| client.try_acquire(Critical).ok())
        .collect();
    client.now += ms(200_000);
    client.call(Critical, Classification::Refused, 10);

    let probability = client.rejection_probability(Critical);
    for permit in old {
        client
            .core
            .record(permit, Classification::Success, client.now);
    }

    assert_eq!(client.rejection_probability(Critical), probability);
}

#[test]
fn invalid_config_is_rejected() {
    for factor in [0.9, -1.0, f64::INFINITY] {
        assert_eq!(
            ThrottleConfig::default()
                .factor(factor)
                .validate()
                .unwrap_err()
                .key(),
            "throttle.factor"
        );
    }

    assert!(
        ThrottleConfig::default()
            .factor(f64::NAN)
            .validate()
            .is_err()
    );

    let empty = ThrottleConfig::default().window(ms(0));
    assert_eq!(empty.validate().unwrap_err().key(), "throttle.window");
    assert!(Throttle::new(empty).is_err());
}

#[tokio::test(start_paused = true)]
async fn shared_throttle_recovers_after_window() {
    let throttle = Throttle::with_seed(ThrottleConfig::default(), 1).expect("valid config");
    for _ in 0..1_000 {
        if let Ok(permit) = throttle.try_acquire(Critical) {
            throttle.record(permit, Classification::Refused);
        }
    }

    assert!(throttle.rejection_probability(Critical) > 0.9);
    advance(ms(120_000)).await;
    assert_eq!(throttle.rejection_probability(Critical), 0.0);
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Acquire,
    /// Completes the oldest (`true`) or newest call in flight, or cancels it if there is no
    /// classification.
    Complete(bool, Option<Classification>),
    Wait(u64),
}

/// A call in the reference model.
#[derive(Debug, Clone, Copy)]
struct Call {
    bucket: u64,
    in_flight: bool,
    accepted: bool,
}

/// Computes the rejection probability from all `calls`, for a window of 1 s with buckets of 100 ms.
fn expected(calls: &[Option<Call>], now: u64) -> f64 {
    let bucket = now / 100;
    let in_window = calls
        .iter()
        .flatten()
        .filter(|call| bucket - call.bucket < 10);

    let mut requests = 0.0;
    let mut accepts = 0.0;
    for call in in_window {
        requests += f64::from(u8::from(!call.in_flight || call.bucket < bucket));
        accepts += f64::from(u8::from(call.accepted));
    }

    let probability: f64 = (requests - 2.0 * accepts) / (requests + 1.0);
    if requests < 3.0 {
        0.0
    } else {
        probability.max(0.0)
    }
}

fn any_step() -> impl Strategy<Value = Step> {
    let classification = prop_oneof![
        3 => Just(Some(Classification::Success)),
        3 => Just(Some(Classification::Unknown)),
        1 => Just(Some(Classification::Ignored)),
        1 => Just(None),
    ];

    prop_oneof![
        4 => Just(Step::Acquire),
        3 => (any::<bool>(), classification)
            .prop_map(|(oldest, classification)| Step::Complete(oldest, classification)),
        2 => (0..400_u64).prop_map(Step::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

    #[test]
    fn random_sequences_match_model(steps in prop::collection::vec(any_step(), 0..200)) {
        let config = ThrottleConfig::default().window(ms(1_000)).min_calls(3);
        let mut client = Client::new(config);
        let (mut calls, mut in_flight, mut now) = (Vec::new(), VecDeque::new(), 0);
        for step in steps {
            match step {
                Step::Acquire => {
                    let permit = client.try_acquire(Critical).ok();
                    let call = Call {
                        bucket: now / 100,
                        in_flight: permit.is_some(),
                        accepted: false,
                    };
                    in_flight.extend(permit.map(|permit| (permit, calls.len())));
                    calls.push(Some(call));
                }
                Step::Complete(oldest, classification) => {
                    let completed = match oldest {
                        true => in_flight.pop_front(),
                        false => in_flight.pop_back(),
                    };
                    let Some((permit, index)) = completed else { continue };
                    match classification {
                        Some(classification) => {
                            client.core.record(permit, classification, client.now);
                        }
                        None => client.core.cancel(permit, client.now),
                    }
                    calls[index] = calls[index].map(|call| Call {
                        in_flight: false,
                        accepted: classification == Some(Classification::Success),
                        ..call
                    });
                    if matches!(classification, None | Some(Classification::Ignored)) {
                        calls[index] = None;
                    }
                }
                Step::Wait(millis) => {
                    now += millis;
                    client.now = ms(now);
                }
            }
            prop_assert_eq!(client.rejection_probability(Critical), expected(&calls, now));
        }
    }
}

#[test]
fn nothing_is_rejected_at_exactly_the_factor() {
    for requests in 101..=200_u32 {
        let config = ThrottleConfig::default().factor(f64::from(requests) / 100.0);
        let mut client = Client::new(config);
        client.call(Critical, Classification::Success, 100);
        client.call(Critical, Classification::Refused, requests as usize - 100);

        let probability = client.core.rejection_probability(Critical, client.now);
        assert!(probability <= 0.0, "{requests} requests: {probability}");
    }
}
