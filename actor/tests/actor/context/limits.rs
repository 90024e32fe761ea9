//! The limits on the timers, tasks and streams of an actor, which are settings.

use std::future::pending;

use greenroom::prelude::*;
use greenroom::supervision::OnFailure;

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

#[tokio::test(start_paused = true)]
async fn call_without_a_result_fails_the_actor_at_its_limit_after_the_handler() {
    let calls: [(&str, ContextCall); 2] = [
        ("raise `max_timers`", |ctx| {
            ctx.send_after(secs(1), Command::Record(1))
        }),
        ("raise `max_tasks`", |ctx| {
            let myself = ctx.myself();
            ctx.pipe_ask(myself.ask(|reply| Command::Get(1, reply)), |_| {
                Command::Record(2)
            });
        }),
    ];
    for (remedy, call) in calls {
        let resume = one_for_one().on_failure(|_| OnFailure::Resume);
        let system = System::builder("limits").supervision(resume);
        let system = system.max_timers(1).max_tasks(1).build();
        let harness = Harness::default();
        let actor = harness.spawn(&system, &spec("a")).await;

        let answer = actor.ask(|reply| {
            exec_sync(move |ctx| {
                ctx.set_timer("other", secs(60), Command::Log(0))?;
                ctx.spawn_task(pending())?;
                call(ctx);
                reply.send(7);
                Ok(())
            })
        });
        assert_eq!(answer.await.expect("the handler finishes"), 7);

        sleep(secs(2)).await;
        assert_eq!(harness.instance("a").await, 2);
        assert_eq!(harness.take_matching(&[remedy]).len(), 1);
        assert_eq!(harness.handled(), [0; 0]);
    }
}
