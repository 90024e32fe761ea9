//! Asks whose result returns as a message.

use greenroom::prelude::*;
use greenroom_resilience::Deadline;

use crate::support::*;

async fn setup() -> (System, Harness) {
    let system = System::new("asks");
    let harness = Harness::default();
    harness.spawn(&system, &spec("b")).await;

    let a = system.spawn("a", harness.factory(&spec("a")));
    a.mailbox(|mailbox| mailbox.capacity(1))
        .await
        .expect("actor starts");
    harness.take_log();
    (system, harness)
}

async fn run_in_a(system: &System, script: impl FnOnce(&mut Context<TestActor>) + Send + 'static) {
    let a: ActorRef<Command> = system.lookup("/user/a").expect("the actor exists");
    let command = exec_sync(|ctx| {
        script(ctx);
        Ok(())
    });
    a.tell(command).await.expect("tell succeeds");
    settle().await;
}

/// Returns a function that logs the result of an ask in the handler of its message.
fn log_result(harness: &Harness) -> impl FnOnce(Result<u32, AskError>) -> Command + use<> {
    let harness = harness.clone();
    move |result| {
        exec_sync(move |_| {
            harness.log(format!("{result:?} result"));
            Ok(())
        })
    }
}

#[tokio::test(start_paused = true)]
async fn piped_ask_keeps_its_place_and_returns_its_reply_or_error() {
    let (system, harness) = setup().await;
    let b = harness.actor("b");
    let [replied, refused, timed_out] = [(); 3].map(|()| log_result(&harness));
    run_in_a(&system, move |ctx| {
        ctx.pipe_ask(b.ask(|reply| Command::Get(1, reply)), replied);
        b.try_tell(Command::Record(2)).expect("tell succeeds");

        ctx.pipe_ask(b.ask(Command::GetInstance).timeout(ms(0)), refused);
        ctx.pipe_ask(b.ask(Command::RetainReply).timeout(secs(1)), timed_out);
    })
    .await;

    sleep(secs(2)).await;
    assert_eq!(harness.handled(), [1, 2]);

    let mut results = harness.take_log();
    results.sort();
    assert_eq!(
        results,
        [
            "Err(Timeout) result",
            "Err(ZeroTimeout) result",
            "Ok(1) result"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn piped_ask_to_the_own_full_mailbox_waits_for_capacity() {
    let (system, harness) = setup().await;
    let log = log_result(&harness);
    run_in_a(&system, move |ctx| {
        let myself = ctx.myself();
        myself.try_tell(Command::Record(1)).expect("tell succeeds");
        ctx.pipe_ask(myself.ask(|reply| Command::Get(2, reply)), log);
    })
    .await;

    assert_eq!(harness.take_log(), ["Ok(2) result"]);
}

#[tokio::test(start_paused = true)]
async fn piped_ask_inherits_the_deadline() {
    let (system, harness) = setup().await;
    let b = harness.actor("b");
    let log = log_result(&harness);
    run_in_a(&system, move |ctx| {
        Deadline::after(secs(1)).sync_scope(|| ctx.pipe_ask(b.ask(Command::RetainReply), log));
    })
    .await;

    sleep(secs(1)).await;
    assert_eq!(harness.take_log(), ["Err(Timeout) result"]);
}

#[tokio::test(start_paused = true)]
async fn stop_waits_for_a_piped_ask_and_a_restart_cancels_it() {
    let ends: [(ContextCall, usize); 2] = [
        (Context::drain, 1),
        (|ctx| drop(ctx.myself().try_tell(Command::Fail)), 0),
    ];
    for (end, results) in ends {
        let (system, harness) = setup().await;
        let b = harness.actor("b");
        let log = log_result(&harness);
        run_in_a(&system, move |ctx| {
            ctx.pipe_ask(b.ask(Command::RetainReply), log);
            end(ctx);
        })
        .await;

        sleep(secs(1)).await;
        harness.tell("b", Command::SendRetained(7));
        settle().await;
        assert_eq!(harness.count("Ok(7) result"), results);
    }
}
