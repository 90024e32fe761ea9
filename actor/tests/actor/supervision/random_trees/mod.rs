//! Bursts of failures in random supervision trees, checked against a model of the guide's rules.

mod event;
mod member;
mod model;
mod tree;

use std::sync::Arc;

use greenroom::System;
use greenroom::testkit::{self, for_seeds};
use greenroom_sim::Coverage;
use greenroom_support::effort;
use parking_lot::Mutex;

use self::event::{Event, Id};
use self::member::{Msg, World, failure_text, spawn_root};
use self::model::Model;
use crate::support::{ms, secs, sleep};

const BURSTS: usize = 4;
const ACTIONS_PER_BURST: u64 = 8;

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
            ("handler timeout", 1),
            ("requested restart", 1),
            ("requested group restart", 1),
            ("hung handler found and freed", 1),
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
            let freed = free_hung_actors(&system, &world).await;
            model.coverage.add("hung handler found and freed", freed);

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

/// Sends failures, work and requests to restart to random actors, while their hooks are slow and
/// fail at random.
async fn inject_burst(world: &Mutex<World>) {
    world.lock().is_faulty = true;
    world.lock().hook_failures_left = 6;

    for _ in 0..ACTIONS_PER_BURST {
        let Some((id, actor)) = world.lock().choose_actor(|_| true) else {
            break;
        };

        let action = world.lock().rng.below(8);
        let message = match action {
            0..3 => Some(Msg::Fail),
            3..6 => Some(Msg::Work),
            6 => world.lock().hang_message(id),
            _ => None,
        };
        match message {
            Some(message) => actor.try_tell(message).expect("the mailbox is open"),
            None => tell_to_restart(world, id).await,
        }

        let pause = world.lock().rng.choose(&[0, 0, 1, 10, 500, 6_000]);
        if pause > 0 {
            sleep(ms(pause)).await;
        }
    }

    sleep(secs(60)).await;
    world.lock().is_faulty = false;
}

/// Restarts the actors that a snapshot shows in a hung handler, and returns how many there were.
async fn free_hung_actors(system: &System, world: &Mutex<World>) -> u64 {
    let mut freed = 0;
    loop {
        // Longer than any limit, so that only a handler without one can be this old.
        sleep(secs(600)).await;
        let snapshot = system.inspect();
        let Some(hung) = snapshot.actors.iter().find(|actor| actor.handler.is_some()) else {
            return freed;
        };

        let id = hung.path.name().parse().expect("the name is the number");
        assert_eq!(hung.handler, Some(&*failure_text(id)), "{snapshot}");
        assert!(hung.handler_age > Some(secs(300)), "{snapshot}");

        tell_to_restart(world, id).await;
        freed += 1;
        assert!(freed <= ACTIONS_PER_BURST, "a restart should end a hang");
    }
}

/// Tells the actor `id` to restart while nothing else happens, so that the model knows its state.
async fn tell_to_restart(world: &Mutex<World>, id: Id) {
    // Unlike a sleep, this lets no further timer fire.
    let run_until_idle = async || {
        for _ in 0..200 {
            tokio::task::yield_now().await;
        }
    };

    run_until_idle().await;
    let actor = world.lock().actors[&id].clone();
    world.lock().record(id, Event::ToldToRestart);
    actor.restart_instance();
    run_until_idle().await;
}
