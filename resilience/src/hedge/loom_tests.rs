//! Loom tests of the hedge delay, which calls read without a lock.

use loom::sync::Arc;
use loom::thread;

use super::HedgeConfig;
use super::latency_window::MIN_SAMPLES;
use super::state::Hedger;
use crate::classification::Classification;
use crate::clock::CachedNow;

#[test]
fn delay_reflects_all_concurrently_recorded_latencies() {
    loom::model(|| {
        let config = HedgeConfig::quantile(0.9);
        let hedger = Arc::new(Hedger::new(config).expect("valid config"));
        let call = |hedger: &Hedger| {
            let schedule = hedger.start_call(true, &mut CachedNow::default());
            hedger.finish_call(&schedule, Some(Classification::Success));
        };

        for _ in 0..MIN_SAMPLES - 2 {
            call(&hedger);
        }

        assert_eq!(hedger.delay(), None);
        let other = Arc::clone(&hedger);
        let second = thread::spawn(move || call(&other));
        call(&hedger);
        second.join().expect("no panic");
        assert!(hedger.delay().is_some());

        let recomputed = hedger.reconfigured(config).expect("valid config");
        assert_eq!(hedger.delay(), recomputed.delay());
    });
}
