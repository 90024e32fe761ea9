//! What keeps a keyed actor active, in the actor itself and in its descendants.

use std::future::pending;
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom::KeyedActors;
use greenroom::prelude::*;

use crate::support::*;

/// Returns the actor `keyed`, which has a `child` and a `grandchild`, and its set.
async fn setup(
    system: &System,
    harness: &Harness,
    passivate_after: Duration,
) -> (KeyedActors<u32, Command>, ActorRef<Command>) {
    let shared = harness.clone();
    let actors = system.keyed_actors("all", move |key: &u32| {
        let family = spec("keyed").child(spec("child").child(spec("grandchild")));
        let spec = if *key == 0 { family } else { spec("other") };
        shared.factory(&spec)()
    });
    let actors = actors.passivate_after(passivate_after).max_active(1).await;
    let actors = actors.expect("the set starts");

    let keyed = actors.get(&0).expect("the key is valid");
    keyed
        .ask(Command::GetInstance)
        .await
        .expect("the actor starts");
    (actors, keyed)
}

/// Work that lasts for 60 s.
const WORK: [(&str, ContextCall); 6] = [
    ("handler", |ctx| {
        drop(ctx.myself().try_tell(Command::Work(secs(60))));
    }),
    ("task", |ctx| drop(ctx.spawn_task(sleep(secs(60))))),
    ("stream", |ctx| {
        let silent = stream::pending::<()>().take_until(sleep(secs(60)));
        drop(ctx.attach_stream(silent, |_| Command::Log(0)));
    }),
    ("timer", |ctx| ctx.send_after(secs(60), Command::Log(0))),
    ("idle timeout", |ctx| {
        ctx.set_idle_timeout(secs(60), || Command::Log(0));
    }),
    ("messages", |ctx| {
        let myself = ctx.myself();
        tokio::spawn(async move {
            for _ in 0..20 {
                sleep(secs(3)).await;
                drop(myself.try_tell(Command::Log(0)));
            }
        });
    }),
];

#[tokio::test(start_paused = true)]
async fn work_at_any_depth_keeps_a_keyed_actor_active_but_an_interval_does_not() {
    for worker in ["keyed", "child", "grandchild"] {
        for (work, start_work) in WORK {
            let system = System::new("descendants");
            let harness = Harness::default();
            let (_actors, keyed) = setup(&system, &harness, secs(10)).await;

            let command = exec_sync(move |ctx| {
                start_work(ctx);
                Ok(ctx.set_interval("beat", ms(700), || Command::Log(1))?)
            });
            match worker {
                "keyed" => keyed.try_tell(command).expect("tell succeeds"),
                descendant => harness.tell(descendant, command),
            }

            sleep(secs(65)).await;
            assert_eq!(harness.count("keyed ended"), 0, "{work} of {worker}");

            sleep(secs(11)).await;
            assert_eq!(harness.count("keyed ended"), 1, "{work} of {worker}");
            assert_eq!(system.dead_letter_counts().total(), 0, "{work} of {worker}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn eviction_waits_for_the_task_of_a_descendant_but_not_for_its_timer() {
    let system = System::new("descendants");
    let harness = Harness::default();
    let (actors, _keyed) = setup(&system, &harness, secs(3_600)).await;
    let activate = async |keys: std::ops::Range<u32>| {
        for key in keys {
            let other = actors.get(&key).expect("the key is valid");
            other
                .ask(Command::GetInstance)
                .await
                .expect("the actor starts");
            settle().await;
        }
    };

    let (finish, finished) = tokio::sync::oneshot::channel::<()>();
    let work = exec_sync(|ctx| {
        ctx.send_after(secs(600), Command::Log(0));
        ctx.spawn_task(async { finished.await.unwrap_or_default() })?;
        Ok(())
    });
    harness.tell("grandchild", work);

    activate(1..20).await;
    assert_eq!(harness.count("keyed ended"), 0);
    assert_eq!(
        actors.active_count(),
        2,
        "the others should still be evicted"
    );

    drop(finish);
    activate(20..25).await;
    assert_eq!(harness.count("keyed ended"), 1);
    assert_eq!(system.dead_letter_counts().stale, 1);
}

#[tokio::test(start_paused = true)]
async fn actor_can_passivate_itself_despite_busy_children_and_its_idle_timeout() {
    let system = System::new("descendants");
    let harness = Harness::default();
    let (_actors, keyed) = setup(&system, &harness, secs(10)).await;
    harness.tell(
        "child",
        exec_sync(|ctx| Ok(ctx.spawn_task(pending()).map(drop)?)),
    );

    let passivate = exec_sync(|ctx| {
        ctx.set_idle_timeout(secs(60), || Command::Log(0));
        ctx.passivate();
        Ok(())
    });
    keyed.try_tell(passivate).expect("tell succeeds");

    settle().await;
    assert_eq!(harness.count("keyed ended"), 1);
}
