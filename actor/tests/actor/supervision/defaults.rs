//! The default values of `Strategy`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;
use greenroom_resilience::backoff::{Backoff, Jitter};

use crate::supervision::backoff::restart_delay;
use crate::support::*;

async fn setup(strategy: Strategy) -> (System, Harness) {
    // A fixed seed makes the jitter reproducible.
    let system = System::builder("defaults").seed([7; 32]).build();
    let harness = Harness::default();
    let parent = spec("boss").strategy(strategy).child(spec("a"));
    harness.spawn(&system, &parent).await;
    (system, harness)
}

/// Fails the child `failures` times, `interval` apart, and returns whether the supervisor tolerated
/// that without escalating.
async fn is_tolerated(failures: u32, interval: Duration) -> bool {
    let (_system, harness) = setup(Strategy::one_for_one()).await;
    for _ in 0..failures {
        harness.tell("a", Command::Fail);
        sleep(interval).await;
    }

    harness.instance("boss").await == 1
}

#[tokio::test(start_paused = true)]
async fn default_intensity_is_five_restarts_in_30s() {
    assert!(is_tolerated(5, secs(1)).await);
    assert!(!is_tolerated(6, ms(5_900)).await, "6 failures in 29.5 s");
    assert!(is_tolerated(20, ms(6_100)).await, "6 failures in 30.5 s");
}

#[tokio::test(start_paused = true)]
async fn default_backoff_doubles_from_20ms_to_5s_with_equal_jitter() {
    let strategy = Strategy::one_for_one().intensity(1_000, secs(1));
    let (_system, harness) = setup(strategy).await;
    let mut ratios = Vec::new();
    for attempt in 0..12 {
        let max_delay = ms(20 << attempt).min(secs(5));
        let delay = restart_delay(&harness).await;

        // Timers have a resolution of 1 ms.
        assert!(
            (max_delay / 2..=max_delay + ms(1)).contains(&delay),
            "{attempt}: {delay:?}"
        );

        ratios.push(delay.div_duration_f64(max_delay));
    }

    let spread =
        ratios.iter().copied().fold(0.0, f64::max) - ratios.iter().copied().fold(1.0, f64::min);
    assert!(spread > 0.25, "{ratios:?}");
}

#[tokio::test(start_paused = true)]
async fn default_backoff_resets_after_30s() {
    let strategy = Strategy::one_for_one()
        .intensity(1_000, secs(1))
        .backoff(Backoff::exponential(secs(1)..=secs(64)).jitter(Jitter::None));
    let (_system, harness) = setup(strategy).await;
    assert_eq!(restart_delay(&harness).await.as_secs(), 1);

    sleep(secs(29)).await;
    assert_eq!(restart_delay(&harness).await.as_secs(), 2);

    sleep(secs(31)).await;
    assert_eq!(restart_delay(&harness).await.as_secs(), 1);
}

/// An actor whose start takes `delay`, and fails while `is_broken` is set.
struct Uplink {
    delay: Duration,
    is_broken: Arc<AtomicBool>,
}

#[actor]
impl Uplink {
    #[started]
    async fn connect(&mut self) -> ActorResult {
        sleep(self.delay).await;
        match self.is_broken.load(Ordering::Relaxed) {
            true => Err("cannot connect".into()),
            false => Ok(()),
        }
    }

    #[message]
    fn fail(&mut self) -> ActorResult {
        Err("disconnected".into())
    }

    #[message]
    fn unload(&mut self, ctx: &mut Context<Self>) {
        ctx.passivate();
    }
}

/// Returns a system whose top level has a restart limit, like any other supervisor.
fn system_with_default_intensity() -> System {
    let system = System::builder("defaults");
    system.supervision(Strategy::one_for_one()).build()
}

async fn spawn_uplink(system: &System, delay: Duration) -> (ActorRef<UplinkMsg>, Arc<AtomicBool>) {
    let is_broken = Arc::<AtomicBool>::default();
    let shared = Arc::clone(&is_broken);
    let spawn = system.spawn("uplink", move || Uplink {
        delay,
        is_broken: Arc::clone(&shared),
    });
    (spawn.await.expect("actor starts"), is_broken)
}

#[tokio::test(start_paused = true)]
async fn child_that_cannot_restart_escalates_however_slowly_it_fails() {
    for delay in [0, 6, 100].map(secs) {
        let system = system_with_default_intensity();
        let (uplink, is_broken) = spawn_uplink(&system, delay).await;
        is_broken.store(true, Ordering::Relaxed);
        uplink.fail().await.unwrap();
        sleep(delay * 4).await;
        assert!(!uplink.is_stopped(), "five restarts are allowed");

        sleep(delay + secs(2)).await;
        assert!(uplink.is_stopped(), "a start of {delay:?} should escalate");
    }
}

#[tokio::test(start_paused = true)]
async fn occasional_failures_to_reactivate_do_not_add_up() {
    let system = system_with_default_intensity();
    let (uplink, is_broken) = spawn_uplink(&system, secs(1)).await;
    uplink.unload().await.unwrap();

    for _ in 0..20 {
        sleep(secs(60)).await;
        is_broken.store(true, Ordering::Relaxed);
        uplink.unload().await.unwrap();
        sleep(ms(1_500)).await;
        is_broken.store(false, Ordering::Relaxed);
    }

    assert!(!uplink.is_stopped());
}
