//! The idle timeout.

use greenroom::prelude::*;
use tokio::time::{Instant, sleep_until};

use crate::support::*;

/// Gives an actor an idle timeout of 10 s, and sends it each command at its second. Returns the
/// seconds at which the timeout has expired.
async fn expiries(commands: Vec<(u64, Command)>) -> Vec<u32> {
    let system = System::new("idle");
    let harness = Harness::default();
    harness.spawn(&system, &spec("a")).await;

    let start = Instant::now();
    let set = exec_sync(move |ctx| {
        let record = move || Command::Record(start.elapsed().as_secs() as u32);
        ctx.set_idle_timeout(secs(10), record);
        Ok(())
    });
    harness.tell("a", set);

    for (second, command) in commands {
        sleep_until(start + secs(second)).await;
        harness.tell("a", command);
    }

    sleep(secs(100)).await;
    harness.handled()
}

fn call(script: ContextCall) -> Command {
    exec_sync(move |ctx| {
        script(ctx);
        Ok(())
    })
}

#[tokio::test(start_paused = true)]
async fn idle_timeout_expires_once_after_each_last_message() {
    let message = || Command::Log(0);
    let heartbeat = call(|ctx| {
        ctx.set_interval("beat", secs(3), || Command::Log(0))
            .unwrap();
        ctx.send_after(secs(7), Command::Log(0));
    });
    let task = call(|ctx| {
        ctx.pipe_to_self(sleep(secs(5)), |_| Command::Log(0))
            .unwrap();
    });
    let slow_stop = call(|ctx| {
        ctx.set_idle_timeout(secs(1), || Command::Record(0));
        ctx.pipe_to_self(sleep(secs(3)), |_| Command::Log(0))
            .unwrap();
        ctx.drain();
    });
    let shorten = call(|ctx| ctx.set_idle_timeout(secs(1), || Command::Record(0)));

    let cases = [
        ("silence", vec![], vec![10]),
        ("messages", vec![(4, message()), (13, message())], vec![23]),
        ("a second silence", vec![(35, message())], vec![10, 45]),
        (
            "a slow handler",
            vec![(1, Command::Work(secs(30)))],
            vec![41],
        ),
        ("own ticks", vec![(1, heartbeat)], vec![11]),
        ("a task's result", vec![(1, task)], vec![16]),
        ("replaced", vec![(1, shorten)], vec![0]),
        (
            "canceled",
            vec![(1, call(Context::cancel_idle_timeout))],
            vec![],
        ),
        ("a restart", vec![(1, Command::Fail)], vec![]),
        ("a stop", vec![(1, slow_stop)], vec![]),
    ];
    for (name, commands, expected) in cases {
        assert_eq!(expiries(commands).await, expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn idle_timeout_does_not_overtake_a_message_that_waits_behind_a_tick() {
    let slow_tick = call(|ctx| ctx.send_after(secs(9), Command::Work(secs(5))));
    let commands = vec![(0, slow_tick), (12, Command::Log(0))];
    assert_eq!(expiries(commands).await, [24]);

    // The tick and the timeout are due in the same round.
    let slow_tick = call(|ctx| ctx.send_after(secs(10), Command::Work(secs(5))));
    let commands = vec![(0, slow_tick), (12, Command::Log(0))];
    assert_eq!(expiries(commands).await, [25]);
}
