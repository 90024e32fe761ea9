//! Bursts of failures in random supervision trees, checked against a model of the guide's rules.

mod event;
mod member;
mod model;
mod tree;

use std::sync::Arc;

use greenroom::testkit::{self, for_seeds};
use greenroom_sim::Coverage;
use greenroom_support::effort;
use parking_lot::Mutex;

use self::member::{Msg, World, spawn_root};
use self::model::Model;
use crate::support::{ms, secs, sleep};

const BURSTS: usize = 4;

#[test]
fn every_actor_recovers_or_escalates_under_random_failures() {
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..100), |seed| coverage += run(seed));

    if effort::IS_FULL {
        coverage.require([
            ("restart", 1),
            ("resume", 1),
            ("stop", 1),
            ("escalation", 1),
            ("widened group restart", 1),
            ("interrupted first start", 1),
            ("watch canceled by a restart", 1),
            ("watch canceled by a group restart", 1),
            ("termination reported to a later instance", 1),
        ]);
    }
}

fn run(seed: u64) -> Coverage {
    testkit::run(seed, async |system| {
        testkit::allow_panics();
        let world = Arc::new(Mutex::new(World::new(seed)));
        let mut model = Model::new(world.lock().tree.clone());
        spawn_root(&system, &world).await;

        for _ in 0..BURSTS {
            inject_burst(&world).await;

            // Longer than any chain of grace periods, backoffs and timeouts in these trees.
            sleep(secs(3_600)).await;
            let events = std::mem::take(&mut world.lock().events);
            model.check(events);

            let actors = world.lock().actors.clone();
            for (id, actor) in actors {
                // Only an actor that is idle and running answers without delay.
                let answer = actor.ask(Msg::Ping).timeout(ms(1)).await;
                model.check_liveness(id, answer.is_ok(), actor.is_stopped());
            }
        }

        // Each actor's factory holds the world.
        world.lock().actors.clear();
        model.coverage
    })
}

/// Sends failures and work to random actors, while their hooks are slow and fail at random.
async fn inject_burst(world: &Mutex<World>) {
    world.lock().is_faulty = true;
    world.lock().hook_failures_left = 6;

    for _ in 0..6 {
        let pause = {
            let mut world = world.lock();
            let message = match world.rng.below(2) {
                0 => Msg::Fail,
                _ => Msg::Work,
            };

            if let Some((_, actor)) = world.choose_actor(|_| true) {
                actor.try_tell(message).expect("the mailbox is open");
            }

            world.rng.choose(&[0, 0, 1, 10, 500, 6_000])
        };

        if pause > 0 {
            sleep(ms(pause)).await;
        }
    }

    sleep(secs(60)).await;
    world.lock().is_faulty = false;
}
