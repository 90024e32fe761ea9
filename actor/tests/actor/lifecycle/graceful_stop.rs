//! The work that a graceful stop waits for, the time that it has, and the report of what it loses.

use std::time::Duration;

use futures::stream;
use greenroom::prelude::*;
use greenroom::{LostWork, ShutdownError};
use tokio::time::Instant;

use crate::support::*;

async fn setup(spec: &TestActorSpec) -> (System, Harness) {
    let system = System::new("graceful");
    let harness = Harness::default();
    harness.spawn(&system, spec).await;
    harness.take_log();
    (system, harness)
}

/// Returns the only entry of `error`.
#[track_caller]
fn lost_work(error: &ShutdownError) -> &LostWork {
    assert_eq!(error.lost_work.len(), 1, "{error}");
    &error.lost_work[0]
}

#[tokio::test(start_paused = true)]
async fn stop_awaits_results_and_cancels_other_tasks_timers_and_streams() {
    let (system, harness) = setup(&spec("a")).await;
    let start_all = exec_sync(|ctx| {
        ctx.pipe_to_self(sleep(secs(2)), |_| Command::Log(1))?;
        ctx.pipe_until_stop(sleep(secs(3)), |_| Command::Log(2))?;
        ctx.spawn_task(sleep(secs(3)))?;
        ctx.set_timer("once", secs(3), Command::Log(3))?;
        ctx.set_interval("often", ms(100), || Command::Log(4))?;
        ctx.attach_stream(stream::once(sleep(secs(1))), |_| Command::Log(5))?;
        Ok(())
    });
    harness.tell("a", start_all);
    sleep(ms(1)).await;

    let start = Instant::now();
    system.shutdown().await.unwrap();
    assert!(start.elapsed() < ms(2_010), "{:?}", start.elapsed());
    assert_eq!(
        harness.take_log(),
        ["a 1", "a ends, stopped", "a ended", "a dropped"]
    );
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn failure_during_a_shutdown_loses_only_its_own_message() {
    for failure in [Command::Fail, Command::Panic] {
        let is_panic = matches!(failure, Command::Panic);
        let (system, harness) = setup(&spec("boss").child(spec("a"))).await;
        for command in [Command::Work(ms(5)), failure, Command::Log(1)] {
            harness.tell("a", command);
        }

        let error = system.shutdown().await.unwrap_err();
        let lost = lost_work(&error);
        assert_eq!(lost.actor.as_str(), "/user/boss/a");
        assert_eq!((lost.failed_messages, lost.dropped_messages), (1, 0));
        assert_eq!(lost.failed_hooks, &["stopped"][..usize::from(is_panic)]);
        assert_eq!(harness.count("a 1"), 1);
    }
}

/// Returns a command that sends itself again after 10 ms.
fn repeat() -> Command {
    exec(|ctx| {
        Box::pin(async move {
            sleep(ms(10)).await;
            assert!(ctx.myself().try_tell(repeat()).is_ok());
            Ok(())
        })
    })
}

#[tokio::test(start_paused = true)]
async fn actor_that_keeps_messaging_itself_ends_with_its_own_grace_period() {
    let boss = spec("boss").child(spec("a").stop_grace(secs(1)));
    let (system, harness) = setup(&boss).await;
    harness.tell("a", repeat());

    let start = Instant::now();
    let error = system.shutdown().await.unwrap_err();

    // The parent first waits half as long for its child to become idle.
    assert!((ms(1_500)..ms(1_550)).contains(&start.elapsed()));
    assert_eq!(
        error.to_string(),
        "actors lost work: /user/boss/a (dropped messages: 1)"
    );
    assert_eq!(
        (harness.count("a ended"), harness.count("boss ended")),
        (1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn shutdown_names_each_actor_with_the_counts_of_its_lost_work() {
    let (system, harness) = setup(&spec("slow")).await;
    harness.spawn(&system, &spec("stuck")).await;
    harness.spawn(&system, &spec("healthy")).await;

    // `slow` is asked to stop after 5 s, and is in its fourth job when its own 5 s have passed.
    for _ in 0..10 {
        harness.tell("slow", Command::Work(secs(3)));
    }

    let start_tasks = exec_sync(|ctx| {
        for _ in 0..2 {
            ctx.pipe_to_self(sleep(secs(60)), |_| Command::Log(0))?;
        }
        Ok(())
    });
    for command in [start_tasks, Command::Work(secs(60)), Command::Log(1)] {
        harness.tell("stuck", command);
    }
    sleep(ms(1)).await;

    let error = system.shutdown().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "actors lost work: /user/slow (dropped messages: 6), /user/stuck (dropped messages: 1, \
         failed messages: 1, cancelled tasks: 2, `stopped` did not complete)"
    );
    assert_eq!(harness.count("slow worked"), 4);

    // `main` prints an error with `Debug`, which must be as short as the message.
    assert_eq!(format!("{error:?}"), format!("ShutdownError({error})"));
}

/// What a hook of a [`Flusher`] does.
#[derive(Debug, Clone, Copy)]
enum Hook {
    Takes(Duration),
    Fails,
    Panics,
}

impl Hook {
    async fn run(self) -> ActorResult {
        match self {
            Self::Takes(duration) => sleep(duration).await,
            Self::Fails => return Err(Failure::message("injected failure")),
            Self::Panics => panic!("injected failure"),
        }
        Ok(())
    }
}

/// Sends its child a last message in `stopping`.
struct Flusher {
    harness: Harness,
    child: Option<ActorRef<Command>>,
    stopping: Hook,
    stopped: Hook,
}

impl Actor for Flusher {
    type Msg = Duration;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let factory = self.harness.factory(&spec("child"));
        self.child = Some(ctx.spawn("child", factory).await?);
        Ok(())
    }

    async fn handle(&mut self, work: Duration, _: &mut Context<Self>) -> ActorResult {
        sleep(work).await;
        self.harness.log("a worked");
        Ok(())
    }

    async fn stopping(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        self.stopping.run().await?;
        let child = self.child.as_ref().expect("the instance has started");
        child.ask(Command::GetInstance).await?;
        self.harness.log("a flushed");
        Ok(())
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        self.stopped.run().await?;
        self.harness.log("a ended");
        Ok(())
    }
}

async fn spawn_flusher(stopping: Hook, stopped: Hook) -> (System, Harness, ActorRef<Duration>) {
    let system = System::new("graceful");
    let harness = Harness::default();
    let flusher = Flusher {
        harness: harness.clone(),
        child: None,
        stopping,
        stopped,
    };
    let flusher = system.spawn_value(flusher).await.expect("spawn succeeds");
    (system, harness, flusher)
}

#[tokio::test(start_paused = true)]
async fn hooks_run_before_and_after_the_children_stop_and_have_time_of_their_own() {
    let almost_all = ms(4_900);
    let hook = Hook::Takes(almost_all);
    let (system, harness, flusher) = spawn_flusher(hook, hook).await;
    flusher.tell(almost_all).await.unwrap();

    system.shutdown().await.unwrap();
    assert_eq!(
        harness.take_matching(&["worked", "flushed", "ended"]),
        ["a worked", "a flushed", "child ended", "a ended"]
    );
}

#[tokio::test(start_paused = true)]
async fn shutdown_reports_hooks_that_fail_time_out_or_are_skipped() {
    let succeeds = Hook::Takes(ms(1));
    let hangs = Hook::Takes(secs(60));
    for (stopping, stopped, failed) in [
        (Hook::Fails, succeeds, &["stopping"][..]),
        (Hook::Panics, succeeds, &["stopping", "stopped"]),
        (hangs, succeeds, &["stopping", "stopped"]),
        (succeeds, Hook::Fails, &["stopped"]),
        (succeeds, Hook::Panics, &["stopped"]),
        (succeeds, hangs, &["stopped"]),
    ] {
        let (system, harness, _flusher) = spawn_flusher(stopping, stopped).await;

        let start = Instant::now();
        let error = system.shutdown().await.unwrap_err();
        assert_eq!(
            lost_work(&error).failed_hooks,
            failed,
            "{stopping:?} {stopped:?}"
        );
        assert!(start.elapsed() < ms(5_050), "{stopping:?} {stopped:?}");
        assert_eq!(harness.count("child ended"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn adjacent_values_stop_concurrently_and_other_siblings_in_reverse_order() {
    let system = System::new("graceful");
    let harness = Harness::default();
    for name in [
        "first", "value 1", "value 2", "middle", "value 3", "value 4", "last",
    ] {
        let mut factory = harness.factory(&spec(name).stop_delay(secs(1)));
        if name.starts_with("value") {
            system.spawn_value(factory()).await.unwrap();
        } else {
            system.spawn(name, factory).await.unwrap();
        }
    }

    system.stop();
    sleep(ms(500)).await;
    for group in [
        &["last"][..],
        &["value 3", "value 4"],
        &["middle"],
        &["value 1", "value 2"],
        &["first"],
    ] {
        let mut stopping = harness.take_matching(&["ends, stopped"]);
        stopping.sort();
        let expected = group.iter().map(|name| format!("{name} ends, stopped"));
        assert_eq!(stopping, Vec::from_iter(expected));
        sleep(secs(1)).await;
    }

    system.shutdown().await.unwrap();
}
