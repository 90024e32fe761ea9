//! A restart cancels the watches of the actors that it terminates, and no others.

use greenroom::prelude::*;
use greenroom::supervision::RestartType;

use crate::support::*;

type Watch = fn(&mut Context<TestActor>, &ActorRef<Command>);

/// The ways to watch an actor. [`notifications`] counts what each of them delivers.
const WATCHES: [Watch; 2] = [
    |ctx, target| ctx.watch(target),
    |ctx, target| ctx.watch_with(target, Command::Log(7)),
];

/// Makes the actor `watcher` call `watch` for the actor `target`.
async fn run(harness: &Harness, watcher: &str, watch: Watch, target: &str) {
    harness.tell(watcher, command(watch, harness.actor(target)));
    harness.instance(watcher).await;
}

fn command(watch: Watch, target: ActorRef<Command>) -> Command {
    exec(move |ctx| {
        watch(ctx, &target);
        Box::pin(async { Ok(()) })
    })
}

fn notifications(harness: &Harness) -> usize {
    let mut lines = harness.take_log();
    lines.retain(|line| line.ends_with(" 7") || line.contains(" ended: "));
    lines.len()
}

async fn spawn_family() -> (System, Harness) {
    let system = System::new("watch");
    let harness = Harness::default();
    let parent = spec("boss").child(spec("child").child(spec("grandchild")));
    harness.spawn(&system, &parent).await;
    (system, harness)
}

#[tokio::test(start_paused = true)]
async fn new_instance_is_not_told_of_the_old_descendants() {
    let passivate = || {
        exec(|ctx| {
            ctx.passivate();
            Box::pin(async { Ok(()) })
        })
    };

    let endings: [fn() -> Command; 3] = [|| Command::Fail, || Command::Panic, passivate];
    for end_instance in endings {
        for watch in WATCHES {
            for target in ["child", "grandchild"] {
                let (_system, harness) = spawn_family().await;
                run(&harness, "boss", watch, target).await;
                harness.tell("boss", end_instance());
                sleep(secs(1)).await;
                assert_eq!(harness.instance("boss").await, 2);
                assert_eq!(notifications(&harness), 0, "{target}");

                // Watches of the new instance work as usual.
                run(&harness, "boss", watch, target).await;
                harness.actor(target).stop();
                sleep(secs(1)).await;
                assert_eq!(notifications(&harness), 1, "{target}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn restart_discards_the_queued_signal_of_a_child() {
    for watch in WATCHES {
        for unwatches in [false, true] {
            let (_system, harness) = spawn_family().await;
            run(&harness, "boss", watch, "child").await;
            let child = harness.actor("child");
            harness.tell("boss", Command::Work(secs(1)));

            if unwatches {
                let unwatch: Watch = |ctx, target| ctx.unwatch(target);
                harness.tell("boss", command(unwatch, child.clone()));
            }

            harness.tell("boss", Command::Fail);
            child.stop();
            sleep(secs(2)).await;
            assert_eq!(harness.instance("boss").await, 2);
            assert_eq!(notifications(&harness), 0, "unwatches: {unwatches}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn restart_discards_the_signals_of_many_children_that_are_gone() {
    let (_system, harness) = spawn_family().await;
    let shared = harness.clone();
    let churn = exec(move |ctx| {
        Box::pin(async move {
            for _ in 0..200 {
                let child = ctx.spawn("brief", shared.factory(&spec("brief"))).await?;
                ctx.watch(&child);
                child.stop();
                child.terminated().await;
            }
            Err(Failure::message("injected failure"))
        })
    });

    harness.tell("boss", churn);
    sleep(secs(1)).await;
    assert_eq!(harness.instance("boss").await, 2);
    assert_eq!(notifications(&harness), 0);
}

#[tokio::test(start_paused = true)]
async fn group_restart_hides_only_the_actors_that_it_terminates() {
    // `b` and `c` restart. The number is that of the notifications once the target is stopped.
    for (target, expected) in [
        ("b's child", 0),
        ("temporary", 0),
        ("b", 1),
        ("a", 1),
        ("a's child", 1),
    ] {
        for watch in WATCHES {
            let system = System::new("watch");
            let harness = Harness::default();

            let parent = spec("boss")
                .strategy(rest_for_one())
                .child(spec("a").child(spec("a's child")))
                .child(spec("b").child(spec("b's child")))
                .child(spec("temporary").restart(RestartType::Temporary))
                .child(spec("c"));
            harness.spawn(&system, &parent).await;
            run(&harness, "c", watch, target).await;

            let target_ref = harness.actor(target);
            harness.tell("b", Command::Fail);

            // During the backoff.
            sleep(ms(5)).await;
            target_ref.stop();
            sleep(secs(1)).await;
            assert_eq!(harness.instance("c").await, 2);
            assert_eq!(notifications(&harness), expected, "{target}");
        }
    }
}
