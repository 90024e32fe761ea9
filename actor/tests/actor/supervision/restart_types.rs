//! Every combination of restart type, supervision strategy and exit cause.

use greenroom::prelude::*;
use greenroom::supervision::{RestartType, Strategy};

use crate::support::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Exit {
    Error,
    Panic,
    SelfStop,
    Stop,
    Kill,
}

/// Makes the second of three children exit, and returns the instance number of each child
/// afterwards, or `None` if it terminated.
async fn instances_after(strategy: Strategy, kind: RestartType, exit: Exit) -> [Option<u32>; 3] {
    let system = System::new("kinds");
    let harness = Harness::default();

    let parent = spec("boss")
        .strategy(strategy)
        .child(spec("a"))
        .child(spec("b").restart(kind))
        .child(spec("c"));
    harness.spawn(&system, &parent).await;

    match exit {
        Exit::Error => harness.tell("b", Command::Fail),
        Exit::Panic => harness.tell("b", Command::Panic),
        Exit::SelfStop => harness.tell("b", Command::Finish),
        Exit::Stop => harness.actor("b").stop(),
        Exit::Kill => harness.actor("b").kill(),
    }

    sleep(secs(1)).await;
    let mut instances = [None; 3];
    for (instance, name) in instances.iter_mut().zip(["a", "b", "c"]) {
        match harness.actor(name).ask(Command::GetInstance).await {
            Ok(number) => *instance = Some(number),
            Err(error) => assert!(matches!(error, AskError::Stopped), "{name}: {error}"),
        }
    }

    assert_eq!(harness.instance("boss").await, 1, "boss should not restart");
    system.shutdown().await.expect("clean shutdown");
    instances
}

const EXITS: [Exit; 5] = [
    Exit::Error,
    Exit::Panic,
    Exit::SelfStop,
    Exit::Stop,
    Exit::Kill,
];

async fn check(strategy: fn() -> Strategy, restarted: [u32; 3]) {
    for exit in EXITS {
        for kind in [
            RestartType::Permanent,
            RestartType::Transient,
            RestartType::Temporary,
        ] {
            let failed = matches!(exit, Exit::Error | Exit::Panic);
            let is_restarted = match kind {
                RestartType::Permanent => failed || exit == Exit::SelfStop,
                RestartType::Transient => failed,
                RestartType::Temporary => false,
            };

            let expected = if is_restarted {
                restarted.map(Some)
            } else {
                [Some(1), None, Some(1)]
            };
            let found = instances_after(strategy(), kind, exit).await;
            assert_eq!(found, expected, "{kind:?} child, {exit:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_for_one_restarts_only_the_failed_child() {
    check(one_for_one, [1, 2, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn one_for_all_restarts_every_child() {
    check(one_for_all, [2, 2, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn rest_for_one_restarts_the_child_and_later_ones() {
    check(rest_for_one, [1, 2, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn group_restart_permanently_stops_temporary_sibling() {
    let system = System::new("kinds");
    let harness = Harness::default();

    let parent = spec("boss")
        .strategy(one_for_all())
        .child(spec("a"))
        .child(spec("b").restart(RestartType::Temporary))
        .child(spec("c"));
    harness.spawn(&system, &parent).await;
    harness.tell("a", Command::Fail);
    sleep(secs(1)).await;
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.instance("c").await, 2);

    let reason = harness.actor("b").terminated().await;
    assert!(matches!(reason, StopReason::Stopped), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn permanent_child_that_self_stops_in_started_is_restarted() {
    struct StopsOnFirstStart(u32, Harness);
    impl Actor for StopsOnFirstStart {
        type Msg = Reply<u32>;
        async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
            if self.0 == 1 {
                ctx.stop();
            }
            Ok(())
        }
        async fn handle(&mut self, reply: Reply<u32>, _: &mut Context<Self>) -> ActorResult {
            reply.send(self.0);
            Ok(())
        }
        async fn stopped(&mut self, reason: StopReason, _: &mut Context<Self>) -> ActorResult {
            self.1.log(format!("{} {reason}", self.0));
            Ok(())
        }
    }

    let system = System::new("kinds");
    let harness = Harness::default();
    let mut instance = 0;
    let harness_clone = harness.clone();
    let factory = move || {
        instance += 1;
        StopsOnFirstStart(instance, harness_clone.clone())
    };

    let actor = system
        .spawn("brief", factory)
        .restart(RestartType::Permanent);
    let actor = actor.await.expect("actor starts");
    sleep(secs(1)).await;
    assert_eq!(
        harness.take_log(),
        ["1 finished"],
        "the instance should stop without waiting for a message"
    );
    assert_eq!(actor.ask(|reply| reply).await.expect("actor replies"), 2);
}
