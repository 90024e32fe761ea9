//! Group restarts of children that call an earlier sibling while they start.

use std::collections::VecDeque;
use std::sync::Arc;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::support::*;

/// What the connection does when a consumer calls it in `started`.
#[derive(Debug, Clone, Copy)]
enum Call {
    Answers,
    /// The connection fails on the call.
    Fails,
    /// The connection fails just before the call, which stays queued.
    FailsBefore,
}

/// An actor whose `started` hook calls the connection, or spawns a child that does.
#[derive(Clone)]
struct Consumer {
    connection: ActorRef<Command>,
    calls: Arc<Mutex<VecDeque<Call>>>,
    depth: u32,
}

#[actor]
impl Consumer {
    #[started]
    async fn subscribe(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        if self.depth > 0 {
            let mut child = self.clone();
            child.depth -= 1;
            ctx.spawn("child", move || child.clone()).await?;
            return Ok(());
        }

        let call = self.calls.lock().pop_front().unwrap_or(Call::Answers);
        match call {
            Call::Answers => {}
            Call::Fails => {
                let fail = |reply: Reply<()>| {
                    exec(move |_| {
                        Box::pin(async move {
                            let _reply = reply;
                            Err(Failure::message("connection reset"))
                        })
                    })
                };
                self.connection.ask(fail).await?;
            }
            Call::FailsBefore => self.connection.try_tell(Command::Fail).expect("is open"),
        }

        self.connection.ask(Command::GetInstance).await?;
        Ok(())
    }

    #[message]
    fn fail(&mut self) -> ActorResult {
        Err(Failure::message("the stream ended"))
    }

    #[message]
    fn ping(&mut self) -> bool {
        true
    }
}

/// Spawns a connection and a consumer under `strategy`.
async fn setup(
    strategy: Strategy,
    depth: u32,
    calls: &[Call],
) -> (System, Harness, ActorRef<ConsumerMsg>) {
    let system = System::builder("groups").supervision(strategy).build();
    let harness = Harness::default();
    let consumer = Consumer {
        connection: harness.spawn(&system, &spec("connection")).await,
        calls: Arc::new(Mutex::new(calls.iter().copied().collect())),
        depth,
    };
    let consumer = system.spawn("consumer", move || consumer.clone()).await;
    (system, harness, consumer.expect("the consumer starts"))
}

#[tokio::test(start_paused = true)]
async fn dependency_that_fails_during_a_restart_is_restarted_at_once() {
    for (strategy, instance) in [(rest_for_one(), 2), (one_for_all(), 3)] {
        for call in [Call::Fails, Call::FailsBefore] {
            for depth in 0..3 {
                let calls = [Call::Answers, call];
                let (_system, harness, consumer) = setup(strategy.clone(), depth, &calls).await;
                let case = format!("{:?}, {call:?}, depth {depth}", strategy.scope());
                let start = Instant::now();
                consumer.fail().await.expect("tell succeeds");
                consumer.ping().await.expect(&case);
                assert!(start.elapsed() < ms(50), "{case}: {:?}", start.elapsed());
                assert_eq!(harness.instance("connection").await, instance, "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn first_start_that_awaits_a_failed_dependency_is_repeated() {
    for strategy in [rest_for_one(), one_for_all()] {
        for depth in 0..3 {
            let start = Instant::now();
            let (_system, harness, consumer) =
                setup(strategy.clone(), depth, &[Call::FailsBefore]).await;
            assert!(start.elapsed() < ms(50), "{:?}", start.elapsed());
            assert_eq!(harness.instance("connection").await, 2);

            // The group restart has completed, so the next one works.
            harness.tell("connection", Command::Fail);
            assert_eq!(harness.instance("connection").await, 3);

            consumer.ping().await.expect("the consumer runs");
        }
    }
}
