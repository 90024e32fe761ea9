//! Freeing an actor whose handler hangs: by a limit on its time, or by telling it to restart.

use std::future::pending;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType};
use greenroom::testkit::run_cluster;
use tokio::time::Instant;

use crate::support::*;

/// What ends a handler that hangs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remedy {
    Timeout,
    Restart,
}

/// Starts a handler that hangs, and returns the result of its ask.
fn hang(actor: &ActorRef<Command>) -> tokio::task::JoinHandle<Result<u32, AskError>> {
    let actor = actor.clone();
    let block = |reply| Command::Block(0, HandlerAction::Reply, reply);
    tokio::spawn(async move { actor.ask(block).await })
}

#[tokio::test(start_paused = true)]
async fn hung_handler_loses_only_its_own_message_and_that_is_counted() {
    for remedy in [Remedy::Timeout, Remedy::Restart] {
        // A canceled handler may have left its state half updated, so this must not resume it.
        let strategy = one_for_one().on_failure(|_| OnFailure::Resume);
        let system = System::builder("stuck").supervision(strategy).build();
        let harness = Harness::default();
        let spawn = system.spawn("a", harness.factory(&spec("a")));
        let actor = match remedy {
            Remedy::Timeout => spawn.handler_timeout(secs(2)).await.unwrap(),
            Remedy::Restart => spawn.await.unwrap(),
        };

        let stash = exec_sync(|ctx| {
            ctx.stash(Command::Record(1)).ok().ok_or("stash is full")?;
            Ok(())
        });
        actor.tell(stash).await.unwrap();
        let start = Instant::now();
        let running = hang(&actor);
        settle().await;
        actor.tell(Command::Record(2)).await.unwrap();
        harness.take_log();

        if remedy == Remedy::Restart {
            sleep(ms(1_999)).await;
            actor.restart_instance();
        }

        let error = running.await.unwrap().unwrap_err();
        assert_eq!(start.elapsed(), secs(2), "{remedy:?}");
        assert_eq!(actor.ask(Command::GetRecorded).await.unwrap(), [1, 2]);
        assert_eq!(harness.take_log(), ["a dropped", "a starts", "a is up"]);

        let counts = system.dead_letter_counts();
        let snapshot = system.inspect();
        let info = snapshot.find("/user/a").unwrap();
        assert_eq!((counts.total(), info.restarts), (1, 1), "{remedy:?}");
        match (remedy, error) {
            (Remedy::Timeout, AskError::Failed(failure)) => {
                let text = "the handler `Block` did not finish within its `handler_timeout` of 2s";
                assert_eq!(failure.to_string(), text);
                assert_eq!((counts.failed, info.failed), (1, 1));
            }
            (Remedy::Restart, AskError::Killed) => assert_eq!((counts.killed, info.failed), (1, 0)),
            other => panic!("the ask has the wrong error: {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_actor_finishes_its_queue_and_the_shutdown_reports_the_loss() {
    for remedy in [Remedy::Timeout, Remedy::Restart] {
        for queued in [vec![], vec![1]] {
            let system = System::new("stuck");
            let harness = Harness::default();
            let spawn = system.spawn("a", harness.recorder());
            let actor = spawn.handler_timeout(secs(2)).await.unwrap();
            actor.tell(Command::Wait).await.unwrap();
            for number in &queued {
                actor.tell(Command::Record(*number)).await.unwrap();
            }

            system.stop();
            sleep(secs(1)).await;
            if remedy == Remedy::Restart {
                actor.restart_instance();
            }

            let error = system.shutdown().await.unwrap_err().to_string();
            assert!(error.contains("/user/a"), "{remedy:?}: {error}");
            assert_eq!(harness.handled(), queued, "{remedy:?}");
            assert_eq!(system.dead_letter_counts().total(), 1, "{remedy:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn limit_applies_to_each_handler_separately_and_to_no_other_hook() {
    let system = System::new("stuck");
    let harness = Harness::default();
    let slow_hooks = spec("a")
        .start_behaviors(&[StartBehavior::Delayed(secs(60))])
        .stop_delay(secs(3));
    let spawn = system.spawn("a", harness.factory(&slow_hooks));
    let actor = spawn.handler_timeout(secs(1)).await.unwrap();

    // The timer of each handler fires during the next one.
    let start = Instant::now();
    for _ in 0..3 {
        actor.tell(Command::Work(ms(900))).await.unwrap();
    }
    assert!(matches!(hang(&actor).await, Ok(Err(AskError::Failed(_)))));
    assert_eq!(start.elapsed(), ms(3_700));
    assert_eq!(harness.count("a worked"), 3);

    sleep(secs(60)).await;
    system.shutdown().await.unwrap();
    assert_eq!(harness.count("a ended"), 1);
}

#[tokio::test(start_paused = true)]
async fn workers_and_keyed_actors_can_have_a_limit() {
    let system = System::new("stuck");
    let harness = Harness::default();
    let for_pool = harness.clone();
    let pool = system.pool("pool", 1, move || for_pool.recorder()());
    let pool = pool.handler_timeout(secs(1)).await.unwrap();
    let keyed = system.keyed_actors("keyed", move |_: &u32| harness.recorder()());
    let keyed = keyed.handler_timeout(secs(1)).await.unwrap();
    let keyed = keyed.get(&7).unwrap();

    pool.tell(Command::Wait).await.unwrap();
    keyed.tell(Command::Wait).await.unwrap();
    assert_eq!(pool.ask(|reply| Command::Get(1, reply)).await.unwrap(), 1);
    assert_eq!(keyed.ask(|reply| Command::Get(2, reply)).await.unwrap(), 2);
    assert_eq!(system.dead_letter_counts().failed, 2);
}

#[tokio::test(start_paused = true)]
async fn requested_restart_is_no_failure_but_includes_dependent_siblings() {
    let system = System::new("stuck");
    let harness = Harness::default();
    let strategy = rest_for_one()
        .intensity(0, secs(60))
        .on_failure(|_| OnFailure::Stop);
    let tree = ["a", "b", "c"]
        .into_iter()
        .fold(spec("top").strategy(strategy), |top, name| {
            top.child(spec(name))
        });
    harness.spawn(&system, &tree).await;

    let start = Instant::now();
    for instance in 2..5 {
        harness.actor("b").restart_instance();
        assert_eq!(harness.instance("b").await, instance);
        assert_eq!(harness.instance("c").await, instance);
    }

    assert_eq!(start.elapsed(), ms(0), "there should be no backoff");
    assert_eq!(harness.instance("a").await, 1);
    assert_eq!(harness.instance("top").await, 1);
    assert_eq!(harness.count("b ended"), 3, "an idle actor runs its hooks");
    assert_eq!(harness.count("top observes b restarted: 1"), 3);
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn restart_frees_a_hung_start_and_spares_an_actor_that_could_not_return() {
    let system = System::new("stuck");
    let harness = Harness::default();
    let hung = spec("hung").start_behaviors(&[StartBehavior::Delayed(secs(3_600))]);
    let hung = system.spawn("hung", harness.factory(&hung)).start();
    let temporary = spec("temporary").restart(RestartType::Temporary);
    let temporary = harness.spawn(&system, &temporary).await;
    let for_keys = harness.clone();
    let keyed = system.keyed_actors("keyed", move |_: &u32| for_keys.factory(&spec("key"))());
    let passivated = keyed.await.unwrap().get(&7).unwrap();
    settle().await;

    for (actor, instance) in [(hung.unwrap(), 2), (temporary, 1), (passivated, 1)] {
        actor.restart_instance();
        settle().await;
        assert_eq!(actor.ask(Command::GetInstance).await.unwrap(), instance);
    }
    assert_eq!(harness.count("key starts"), 1);
}

/// A stream is polled between the check for requests and the receive, so it can do there what
/// another thread does only by chance.
#[tokio::test(start_paused = true)]
async fn message_sent_after_a_restart_request_reaches_the_new_instance() {
    // An actor that has been idle takes a shortcut to its first message.
    for was_idle in [false, true] {
        let system = System::new("stuck");
        let harness = Harness::default();
        let actor = harness.spawn(&system, &spec("a")).await;

        let myself = actor.clone();
        let stream = futures::stream::once(async move {
            if was_idle {
                sleep(ms(10)).await;
            }
            myself.restart_instance();
            myself.try_tell(Command::Record(1)).unwrap();
            pending::<()>().await;
        });
        let attach = exec_sync(|ctx| {
            ctx.attach_stream(stream, |_| Command::Log(0))?;
            Ok(())
        });
        // After a single message, it would go idle without looking at its mailbox again.
        actor.try_tell(Command::Log(0)).unwrap();
        actor.try_tell(attach).unwrap();

        sleep(secs(1)).await;
        assert_eq!(actor.ask(Command::GetInstance).await.unwrap(), 2);
        let recorded = actor.ask(Command::GetRecorded).await.unwrap();
        assert_eq!(recorded, [1], "was idle: {was_idle}");
    }
}

struct Room;

#[actor(remote = "test/room@1")]
impl Room {
    #[message]
    async fn save(&mut self) {
        pending::<()>().await;
    }

    #[message]
    fn ping(&mut self) -> bool {
        true
    }
}

#[test]
fn only_trusted_peer_can_restart_a_remote_actor() {
    for (trusted, is_freed) in [("one", true), ("three", false)] {
        run_cluster(1, async |cluster| {
            let start = move |system: System, node: greenroom::remote::NodeBuilder| async move {
                let node = node.trusted_peers(move |name| name == trusted);
                let node = node.start(&system).await.unwrap();
                node.publish("room", &system.spawn("room", || Room).await.unwrap());
                node
            };
            let one = cluster.start("one", start).await;
            let _two = cluster.start("two", start).await;
            let peer = one.connect("two").await.unwrap();
            let room: ActorRef<RoomMsg> = peer.lookup("room").await.unwrap();

            room.save().await.unwrap();
            sleep(secs(1)).await;
            room.restart_instance();
            assert_eq!(room.ping().await.is_ok(), is_freed);

            // A shutdown would report the handler that still hangs.
            cluster.kill("two");
        });
    }
}
