//! Loom tests of the lock-free in-flight counter.

use std::time::Duration;

use loom::sync::Arc;
use loom::thread;

use super::{Criticality, LoadShedder, LoadShedderConfig};

#[test]
fn concurrent_acquire_respects_limit_and_release_frees_permit() {
    loom::model(|| {
        let config = LoadShedderConfig::in_flight(1);
        let shedder = Arc::new(LoadShedder::with_seed(&config, 7).expect("valid config"));
        let try_acquire = |shedder: &LoadShedder| {
            let acquired = shedder.try_acquire(Criticality::CriticalPlus, Duration::ZERO);
            acquired.is_ok()
        };

        let other = Arc::clone(&shedder);
        let second = thread::spawn(move || {
            let acquired = try_acquire(&other);
            if acquired {
                other.release();
            }
            acquired
        });

        let acquired = try_acquire(&shedder);
        assert!(!acquired || !try_acquire(&shedder), "the limit is 1");

        let either = second.join().expect("no panic") || acquired;
        assert!(either, "the first caller is admitted");

        if acquired {
            shedder.release();
        }

        assert!(try_acquire(&shedder), "all permits were released");
    });
}
