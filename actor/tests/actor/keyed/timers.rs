//! What passivation does with the timers of a keyed actor.

use greenroom::KeyedActors;
use greenroom::prelude::*;

use crate::support::*;

/// Returns actors that are passivated after 1 s, and of which one may be active.
async fn setup() -> (System, Harness, KeyedActors<&'static str, Command>) {
    let system = System::new("timers");
    let harness = Harness::default();
    let shared = harness.clone();
    let actors = system.keyed_actors("all", move |key: &&'static str| {
        shared.factory(&spec(key))()
    });
    let actors = actors.passivate_after(secs(1)).max_active(1).await;
    let actors = actors.expect("the set starts");
    (system, harness, actors)
}

#[tokio::test(start_paused = true)]
async fn idle_actor_is_passivated_after_its_timer_but_despite_its_interval() {
    for passivates_itself in [false, true] {
        let (system, harness, actors) = setup().await;
        let set_timers = exec_sync(move |ctx| {
            ctx.set_timer("once", secs(60), Command::Log(1))?;
            ctx.set_interval("rarely", secs(100), || Command::Log(2))?;
            if passivates_itself {
                ctx.passivate();
            }
            Ok(())
        });
        actors.get(&"a").unwrap().tell(set_timers).await.unwrap();

        sleep(secs(300)).await;
        assert_eq!(
            harness.take_matching(&["a 1", "a 2", "ended"]),
            ["a 1", "a ended"]
        );
        assert_eq!(system.dead_letter_counts().total(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn eviction_turns_a_pending_timer_into_a_dead_letter() {
    let (system, harness, actors) = setup().await;
    let set_timer = exec_sync(|ctx| Ok(ctx.set_timer("once", secs(60), Command::Log(1))?));
    actors.get(&"a").unwrap().tell(set_timer).await.unwrap();

    for key in ["b", "c", "d"] {
        sleep(ms(10)).await;
        actors
            .get(&key)
            .unwrap()
            .ask(Command::GetInstance)
            .await
            .unwrap();
    }

    sleep(secs(300)).await;
    assert_eq!(harness.take_matching(&["a 1", "a ended"]), ["a ended"]);
    let counts = system.dead_letter_counts();
    assert_eq!((counts.stale, counts.total()), (1, 1));
}
