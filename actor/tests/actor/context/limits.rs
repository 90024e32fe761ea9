//! The limits on the timers, tasks and streams of an actor, which are settings.

use std::future::pending;

use greenroom::prelude::*;

use crate::support::*;

/// Returns a command that logs how many timers and tasks the actor can have.
fn log_limits(harness: &Harness) -> Command {
    let harness = harness.clone();
    exec_sync(move |ctx| {
        let timers = (0..100_u64)
            .take_while(|key| ctx.set_timer(*key, secs(60), Command::Log(0)).is_ok())
            .count();
        let tasks = (0..100)
            .take_while(|_| ctx.spawn_task(pending()).is_ok())
            .count();

        harness.log(format!("{timers} timers, {tasks} tasks"));
        Ok(())
    })
}

#[tokio::test(start_paused = true)]
async fn limits_of_an_actor_replace_those_of_its_system() {
    let system = System::builder("limits").max_timers(3).max_tasks(4).build();
    let harness = Harness::default();
    let plain = system.spawn("plain", harness.factory(&spec("plain")));
    let own = system.spawn("own", harness.factory(&spec("own")));

    for actor in [plain.await, own.max_timers(5).max_tasks(2).await] {
        actor.unwrap().tell(log_limits(&harness)).await.unwrap();
        sleep(ms(1)).await;
    }

    assert_eq!(
        harness.take_matching(&["tasks"]),
        ["3 timers, 4 tasks", "5 timers, 2 tasks"]
    );
}
