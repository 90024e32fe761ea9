//! Children are owned by one instance of their parent and stop with it.

use greenroom::prelude::*;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn killed_parent_terminates_its_children_first() {
    let system = System::new("children");
    let harness = Harness::default();
    let parent = spec("boss")
        .child(spec("a").child(spec("deep")))
        .child(spec("b"));
    let parent = harness.spawn(&system, &parent).await;
    parent.kill();
    parent.terminated().await;

    let lines = harness.take_matching(&["dropped"]);
    assert_eq!(
        lines,
        ["b dropped", "deep dropped", "a dropped", "boss dropped"]
    );

    for name in ["a", "b", "deep"] {
        assert!(harness.actor(name).is_stopped());
    }
}

#[tokio::test(start_paused = true)]
async fn panicked_parent_stops_its_children_before_restart() {
    let system = System::new("children");
    let harness = Harness::default();
    let parent = spec("boss").child(spec("a").stop_delay(secs(2)));
    harness.spawn(&system, &parent).await;

    let first = harness.actor("a");
    harness.take_log();
    harness.tell("boss", Command::Panic);
    sleep(secs(4)).await;

    let lines = harness.take_matching(&["ended", "dropped", "starts"]);
    let expected = [
        "a ended",
        "a dropped",
        "boss dropped",
        "boss starts",
        "a starts",
    ];
    assert_eq!(lines, expected);
    assert_ne!(harness.actor("a"), first);
}

/// Tries to spawn a child in its `stopped` hook.
struct SpawnsOnStop(Harness, Option<TestActorSpec>);

impl Actor for SpawnsOnStop {
    type Msg = Command;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        if let Some(early) = &self.1 {
            ctx.spawn(early.name, self.0.factory(early)).await?;
        }
        Ok(())
    }

    async fn handle(&mut self, _: Command, _: &mut Context<Self>) -> ActorResult {
        Err(Failure::message("injected failure"))
    }

    async fn stopped(&mut self, _: StopReason, ctx: &mut Context<Self>) -> ActorResult {
        let spawned = ctx.spawn("late", self.0.factory(&spec("late"))).await;
        self.0.log(match spawned {
            Err(SpawnError::ShuttingDown) => "refused".to_owned(),
            other => format!("{other:?}"),
        });

        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_instance_cannot_spawn_children() {
    for early in [None, Some(spec("early"))] {
        let system = System::new("children");
        let harness = Harness::default();
        let harness_clone = harness.clone();
        let factory = move || SpawnsOnStop(harness_clone.clone(), early.clone());
        let parent = system.spawn("parent", factory).await.expect("actor starts");
        parent.tell(Command::Fail).await.expect("tell succeeds");
        sleep(secs(1)).await;
        parent.stop();
        parent.terminated().await;

        let mut lines = harness.take_log();
        lines.retain(|line| !line.starts_with("early"));
        assert_eq!(
            lines,
            ["refused", "refused"],
            "the spawn should be refused on both restart and stop"
        );

        system.shutdown().await.expect("clean shutdown");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actors_spawned_during_shutdown_do_not_outlive_the_system() {
    for _ in 0..200 {
        let system = System::new("children");
        let harness = Harness::default();
        let spawner = {
            let system = system.clone();
            let harness = harness.clone();
            tokio::spawn(async move {
                let mut spawned = Vec::new();
                for number in 0.. {
                    let name = format!("n{number}");
                    match system.spawn(name, harness.factory(&spec("n"))).await {
                        Ok(actor) => spawned.push(actor),
                        Err(SpawnError::Stopped) => {}
                        Err(SpawnError::ShuttingDown) => break,
                        Err(other) => panic!("{other}"),
                    }
                }

                spawned
            })
        };

        tokio::task::yield_now().await;
        system.shutdown().await.expect("clean shutdown");

        for actor in spawner.await.expect("no panic") {
            assert!(actor.is_stopped(), "{actor:?} outlived its system");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn parent_stops_gracefully_when_child_panic_escalates() {
    let system = System::new("children");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().intensity(0, secs(1)))
        .child(spec("a"));
    harness.spawn(&system, &parent).await;
    harness.tell("a", Command::Panic);
    sleep(secs(1)).await;
    assert_eq!(harness.instance("boss").await, 2);
    assert_eq!(
        harness.take_matching(&["ended"]),
        ["boss ended"],
        "the parent did not panic, so its `stopped` hook should run"
    );
}
