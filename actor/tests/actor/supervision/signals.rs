//! The signals that a supervisor receives about its children, and their timing.

use greenroom::prelude::*;
use greenroom::supervision::OnFailure;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn supervisor_is_signalled_on_child_restart_and_stop() {
    let system = System::new("signals");
    let harness = Harness::default();
    harness.spawn(&system, &spec("boss").child(spec("a"))).await;
    harness.take_log();
    harness.tell("a", Command::Fail);
    sleep(ms(50)).await;
    harness.actor("a").stop();
    sleep(ms(50)).await;

    let mut lines = harness.take_log();
    lines.retain(|line| line.starts_with("boss"));
    assert_eq!(
        lines,
        [
            "boss observes a restarted: 1",
            "boss observes a stopped: stopped"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn restart_signals_are_coalesced_while_supervisor_is_busy() {
    let system = System::new("signals");
    let harness = Harness::default();
    harness.spawn(&system, &spec("boss").child(spec("a"))).await;
    harness.tell("boss", Command::Work(secs(1)));
    sleep(ms(1)).await;
    harness.take_log();

    for _ in 0..3 {
        harness.tell("a", Command::Fail);
    }

    sleep(ms(500)).await;
    assert_eq!(
        harness.instance("a").await,
        4,
        "the child should restart while the parent's handler awaits"
    );
    assert_eq!(harness.count("boss worked"), 0);

    sleep(secs(1)).await;
    let mut lines = harness.take_log();
    lines.retain(|line| line.starts_with("boss"));
    assert_eq!(lines, ["boss worked", "boss observes a restarted: 3"]);
}

#[tokio::test(start_paused = true)]
async fn group_restarts_while_supervisor_handler_awaits() {
    let system = System::new("signals");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_all())
        .child(spec("a"))
        .child(spec("b"));
    harness.spawn(&system, &parent).await;
    harness.tell("boss", Command::Work(secs(1)));
    sleep(ms(1)).await;

    harness.tell("a", Command::Panic);
    sleep(ms(500)).await;
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.instance("b").await, 2);
    assert_eq!(harness.count("boss worked"), 0, "boss should still be busy");
}

#[tokio::test(start_paused = true)]
async fn group_restarts_while_supervisor_awaits_a_slow_spawn() {
    let system = System::new("signals");
    let harness = Harness::default();
    let parent = spec("boss").strategy(one_for_all()).child(spec("a"));
    harness.spawn(&system, &parent).await;

    let late = spec("late").start_behaviors(&[StartBehavior::Delayed(secs(1))]);
    let factory = harness.factory(&late);
    harness.tell(
        "boss",
        exec(move |ctx| {
            Box::pin(async move {
                ctx.spawn("late", factory).await?;
                Ok(())
            })
        }),
    );

    sleep(ms(1)).await;
    harness.tell("a", Command::Fail);
    sleep(secs(5)).await;
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(
        harness.count("late starts"),
        2,
        "the new child should restart with the group"
    );
}

#[tokio::test(start_paused = true)]
async fn signals_of_children_with_the_same_name_stay_in_order() {
    let system = System::new("signals");
    let harness = Harness::default();
    harness.spawn(&system, &spec("boss").child(spec("a"))).await;

    let replacement = spec("a");
    let factory = harness.factory(&replacement);
    let harness_clone = harness.clone();
    harness.tell(
        "boss",
        exec(move |ctx| {
            Box::pin(async move {
                let first = harness_clone.actor("a");
                first.try_tell(Command::Fail).expect("tell succeeds");
                tokio::time::sleep(ms(100)).await;
                first.stop();
                first.terminated().await;

                let second = ctx.spawn("a", factory).await?;
                second.try_tell(Command::Fail).expect("tell succeeds");
                tokio::time::sleep(ms(100)).await;
                harness_clone.take_log();

                Ok(())
            })
        }),
    );

    sleep(secs(1)).await;
    let expected = [
        "boss observes a restarted: 1",
        "boss observes a stopped: stopped",
        "boss observes a restarted: 1",
    ];
    assert_eq!(harness.take_log(), expected);
}

#[tokio::test(start_paused = true)]
async fn busy_supervisor_receives_every_child_stop_signal() {
    const CHILDREN: usize = 5_000;

    let system = System::new("signals");
    let harness = Harness::default();
    harness.spawn(&system, &spec("boss")).await;

    let harness_clone = harness.clone();
    let busy = exec(move |ctx| {
        Box::pin(async move {
            for number in 0..CHILDREN {
                let child = ctx.spawn(format!("c{number}"), harness_clone.factory(&spec("c")));
                child.await?.stop();
            }

            tokio::time::sleep(secs(1)).await;
            Ok(())
        })
    });

    harness.tell("boss", busy);
    sleep(secs(2)).await;
    let lines = harness.take_log();
    let lines = lines
        .iter()
        .filter(|line| line.ends_with("stopped: stopped"));
    assert_eq!(lines.count(), CHILDREN);
}

#[tokio::test(start_paused = true)]
async fn new_instance_gets_no_signals_from_previous_children() {
    let system = System::new("signals");
    let harness = Harness::default();
    harness
        .spawn(&system, &spec("boss").child(spec("a")).child(spec("b")))
        .await;
    harness.tell("boss", Command::Fail);
    sleep(secs(1)).await;

    let mut lines = harness.take_log();
    lines.retain(|line| line.starts_with("boss observes"));
    assert_eq!(lines, [""; 0]);
}

/// Logs each child that stops, and then fails.
struct FailsOnSignal(Harness);

#[actor]
impl FailsOnSignal {
    #[started]
    async fn spawn_and_stop(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for name in ["a", "b"] {
            let child = ctx.spawn(name, self.0.factory(&spec(name))).await?;
            child.stop();
            child.terminated().await;
        }
        Ok(())
    }

    #[signal]
    fn on_signal(&mut self, _signal: Signal) -> ActorResult {
        self.0.log("signal");
        Err(Failure::message("injected failure"))
    }
}

#[tokio::test(start_paused = true)]
async fn instance_that_is_resumed_after_a_signal_receives_the_remaining_ones() {
    let strategy = one_for_one().on_failure(|_| OnFailure::Resume);
    let system = System::builder("signals").supervision(strategy).build();
    let harness = Harness::default();
    let shared = harness.clone();
    let parent = system.spawn("boss", move || FailsOnSignal(shared.clone()));
    parent.await.expect("actor starts");
    sleep(secs(1)).await;
    assert_eq!(harness.count("signal"), 2);
}
