//! A soak test with up to a million live actors. They receive messages, fail, restart and stop, and
//! after shutdown every actor and message must be accounted for.
//!
//! `GREENROOM_SOAK_ACTORS` sets the number of actors. The full CI tier uses one million. The
//! default is lower, to keep `cargo test` fast and its memory use small.

mod leaf;
mod tree;

use std::time::Duration;

use greenroom::prelude::*;
use leaf::{ASK_TIMEOUT, LeafStats, Message, Scenario, SendCounts};
use tree::{Branch, LEAVES, Leaves};

/// The default number of actors, which a debug build gets through in seconds.
const DEFAULT_ACTORS: u64 = 50_000;

fn branch_count() -> u64 {
    let actors = match std::env::var("GREENROOM_SOAK_ACTORS") {
        Ok(text) => text.parse().expect("GREENROOM_SOAK_ACTORS is a number"),
        Err(_) => DEFAULT_ACTORS,
    };
    (actors / LEAVES).max(1)
}

/// Sends each leaf of a branch its script and checks the result. Relies only on message order, not
/// on timing.
async fn drive(leaves: Leaves) -> SendCounts {
    let mut sent = SendCounts::default();
    for (leaf, number) in leaves.iter().zip(0..) {
        let scenario = Scenario::for_leaf(number);
        for message in scenario.script() {
            match leaf.try_tell(message) {
                Ok(()) => sent.tells += 1,
                // The previous message may already have terminated the leaf.
                Err(TrySendError::Stopped(Message::Work)) if scenario.terminates() => {}
                Err(error) => panic!("{scenario:?}: {error}"),
            }
        }
    }

    for (leaf, number) in leaves.iter().zip(0..) {
        match Scenario::for_leaf(number) {
            Scenario::Survives | Scenario::FailsOnce => {
                let response = leaf.ask(Message::Count).timeout(ASK_TIMEOUT).await;
                assert_eq!(
                    response.expect("actor replies"),
                    Scenario::for_leaf(number).final_count()
                );

                sent.answers += 1;
            }
            Scenario::Finishes => {
                let reason = leaf.terminated().await;
                assert!(matches!(reason, StopReason::Finished), "{reason}");
            }
            Scenario::FailsFatally => {
                let reason = leaf.terminated().await;
                assert!(matches!(reason, StopReason::Failed(_)), "{reason}");
                let result = leaf.try_tell(Message::Work);
                assert!(matches!(result, Err(TrySendError::Stopped(_))));
                sent.refused += 1;
            }
            Scenario::Killed => {
                leaf.kill();
                let reason = leaf.terminated().await;
                assert!(matches!(reason, StopReason::Killed), "{reason}");
            }
        }
    }

    sent
}

async fn soak() {
    let branches = branch_count();
    let stats = LeafStats::default();
    let system = System::builder("soak")
        .stop_grace(Duration::from_secs(600))
        .shutdown_timeout(Duration::from_secs(600))
        .build();
    let total = branches * LEAVES;

    let mut roots = Vec::new();
    for number in 0..branches {
        let stats = stats.clone();
        let spawn = system.spawn(format!("branch-{number}"), move || Branch::new(&stats));
        roots.push(spawn.await.expect("branch and leaves start"));
    }

    assert_eq!(stats.alive(), total, "all leaves should be alive at once");
    assert_eq!(system.inspect().actors.len() as u64, 1 + branches + total);

    // Run two drivers concurrently, one per worker thread.
    let mut drivers = Vec::new();
    for half in roots.chunks(roots.len().div_ceil(2)) {
        let half = half.to_vec();
        drivers.push(tokio::spawn(async move {
            let mut sent = SendCounts::default();
            for root in half {
                let leaves = root.ask(tree::get_leaves).timeout(ASK_TIMEOUT).await;
                sent += drive(leaves.expect("actor replies")).await;
            }

            sent
        }));
    }

    let mut sent = SendCounts::default();
    for driver in drivers {
        sent += driver.await.expect("every leaf follows its script");
    }

    for root in &roots {
        tree::wait_for_all_signals(root).await;
    }

    system.shutdown().await.expect("no actor is abandoned");
    drop(roots);
    verify_counts(&system, &stats, branches, sent);
}

/// Checks that each actor and each message was counted exactly once.
fn verify_counts(system: &System, stats: &LeafStats, branches: u64, sent: SendCounts) {
    let total = branches * LEAVES;
    let count_of = |scenario| branches * Scenario::count(scenario);
    assert_eq!(stats.alive(), 0, "every instance should be dropped");
    assert_eq!(stats.created(), total + count_of(Scenario::FailsOnce));

    let graceful = total - count_of(Scenario::Killed);
    assert_eq!(
        stats.stopped(),
        graceful + count_of(Scenario::FailsOnce),
        "`stopped` should run for every instance that was not killed"
    );

    let counts = system.dead_letter_counts();
    assert_eq!(
        counts.failed,
        count_of(Scenario::FailsOnce) + count_of(Scenario::FailsFatally)
    );

    let terminated = counts.stopped + counts.killed;
    assert_eq!(
        counts.total(),
        counts.failed + terminated,
        "expected no other dead-letter reasons"
    );

    let handled = stats.handled() + sent.answers;
    assert_eq!(
        sent.tells + sent.answers,
        handled + counts.total(),
        "each message should be handled or dead-lettered exactly once"
    );
    assert_eq!(sent.refused, count_of(Scenario::FailsFatally));
    assert_eq!(
        system.inspect().actors.len(),
        1,
        "only the root should remain"
    );
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn every_actor_and_message_is_accounted_for_at_scale() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build();
    runtime.expect("runtime builds").block_on(soak());
}
