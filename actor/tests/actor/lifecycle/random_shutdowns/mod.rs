//! Shutdowns of random trees under random faults, which must report exactly the work that is lost.

mod ledger;
mod member;
mod world;

use std::sync::Arc;
use std::time::Duration;

use greenroom::ShutdownError;
use greenroom::prelude::*;
use greenroom::testkit::{self, for_seeds};
use greenroom_sim::Coverage;
use greenroom_support::effort;
use tokio::time::Instant;

use self::member::{Msg, spawn_top_level};
use self::world::{STOP_GRACE, World};
use crate::support::{ms, secs, sleep};

#[test]
fn shutdown_finishes_or_reports_all_accepted_work_under_random_faults() {
    let mut coverage = Coverage::default();
    let mut seeds = 0;
    for_seeds(effort::seeds(0..200), |seed| {
        coverage += testkit::run(seed, async |_| run(seed).await);
        seeds += 1;
    });

    if effort::IS_FULL {
        coverage.require([
            ("clean shutdown", seeds / 4),
            ("clean shutdown after a fault", seeds / 50),
            ("shutdown with an error", seeds / 4),
            ("dropped message", seeds / 20),
            ("failed message", seeds / 20),
            ("cancelled task", seeds / 20),
            ("failed hook", seeds / 20),
            ("timeout", seeds / 100),
        ]);
    }
}

async fn run(seed: u64) -> Coverage {
    testkit::allow_panics();
    let world = World::new(seed);
    let timeout = world.choose(&[secs(3_600), secs(3_600), STOP_GRACE / 2]);
    let mut system = System::builder("random")
        .seed([0; 32])
        .stop_grace(STOP_GRACE)
        .shutdown_timeout(timeout)
        .shutdown_on_fatal_error(false);
    if world.is_one_in(3) {
        system = system.supervision(world.choose_strategy());
    }

    let system = system.build();
    spawn_top_level(&system, &world)
        .await
        .expect("the tree starts");
    world.allow_faults(world.choose(&[0, 1, 3, 8]));
    let client = tokio::spawn(send_jobs(Arc::clone(&world)));

    sleep(ms(world.choose(&[0, 2, 10, 30]))).await;
    settle().await;

    let started_at = Instant::now();
    world.ledger.start_shutdown();
    let result = system.shutdown().await;
    let elapsed = started_at.elapsed();

    client.await.expect("the client does not panic");
    settle().await;
    world.forget_actors();

    check(&world, result, elapsed)
}

/// Sends jobs to random actors from outside, before and during the shutdown.
async fn send_jobs(world: Arc<World>) {
    for _ in 0..40 {
        let recipient = world.choose_node();
        world.try_send(recipient, |ticket| Msg::Job { ticket, fuel: 5 });

        let pause = world.choose(&[0, 0, 0, 1, 3]);
        if pause > 0 {
            sleep(ms(pause)).await;
        }
    }
}

/// Lets all tasks run without advancing the clock. A cancelled task is dropped a little later than
/// its loss is recorded, and the start of the shutdown must not fall in between.
async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

fn check(world: &World, result: Result<(), ShutdownError>, elapsed: Duration) -> Coverage {
    let is_clean = result.is_ok();
    let error = result.err().unwrap_or_default();
    let faults = world.faults();
    world.ledger.assert_matches(&error.lost_work);
    assert!(error.abandoned.is_empty(), "every handler yields");

    if faults.is_empty() {
        assert!(is_clean, "no fault was injected: {error}");
        assert_eq!(world.refused_insiders(), [""; 0]);
    }

    // The end of a grace period would otherwise hide a lost wakeup.
    if !faults.iter().any(|fault| fault.takes_long()) {
        assert!(elapsed < STOP_GRACE / 3, "took {elapsed:?} with {faults:?}");
    }
    assert!(
        !error.timed_out || elapsed < STOP_GRACE,
        "the shutdown hung"
    );

    let lost = &error.lost_work;
    let outcomes = [
        ("clean shutdown", is_clean),
        (
            "clean shutdown after a fault",
            is_clean && !faults.is_empty(),
        ),
        ("shutdown with an error", !is_clean),
        (
            "dropped message",
            lost.iter().any(|lost| lost.dropped_messages > 0),
        ),
        (
            "failed message",
            lost.iter().any(|lost| lost.failed_messages > 0),
        ),
        (
            "cancelled task",
            lost.iter().any(|lost| lost.cancelled_tasks > 0),
        ),
        (
            "failed hook",
            lost.iter().any(|lost| !lost.failed_hooks.is_empty()),
        ),
        ("timeout", error.timed_out),
    ];

    let mut coverage = Coverage::default();
    for (outcome, _) in outcomes
        .into_iter()
        .filter(|(_, has_occurred)| *has_occurred)
    {
        coverage.add(outcome, 1);
    }
    coverage
}
