//! Failures of top-level actors, restart settings of one actor, and essential actors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use greenroom::ShutdownPhase;
use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType};
use greenroom_resilience::backoff::{Backoff, Jitter};
use greenroom_support::logs::{Filter, Logs};
use tokio::time::{Instant, timeout};
use tracing::Level;

use crate::support::*;

/// An actor that cannot start while its server is down.
struct Client {
    is_down: Arc<AtomicBool>,
}

#[actor]
impl Client {
    #[started]
    fn connect(&mut self) -> ActorResult {
        self.send()
    }

    #[message]
    fn send(&mut self) -> ActorResult {
        if self.is_down.load(Ordering::Relaxed) {
            return Err("connection refused".into());
        }
        Ok(())
    }

    #[message]
    fn ping(&mut self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn top_level_actor_restarts_visibly_for_as_long_as_an_outage_lasts() {
    // The backoff doubles from 20 ms to 5 s, and its jitter takes off up to half.
    for (outage, attempts) in [(secs(1), 6..=7), (secs(3_600), 720..=1_450)] {
        let logs = Logs::capture(Filter::AtLeast(Level::WARN));
        let system = System::new("outage");
        let harness = Harness::default();
        harness.spawn(&system, &spec("bystander")).await;

        let is_down = Arc::new(AtomicBool::new(true));
        let shared = Arc::clone(&is_down);
        let factory = move || Client {
            is_down: Arc::clone(&shared),
        };
        let first = system.spawn("client", factory.clone()).await;
        assert!(matches!(first, Err(SpawnError::Failed(_))), "{first:?}");

        is_down.store(false, Ordering::Relaxed);
        let client = system.spawn("client", factory).await.unwrap();
        is_down.store(true, Ordering::Relaxed);
        client.send().await.unwrap();
        sleep(outage).await;

        let logged = logs.count(&["a child failed", "/user/client", "connection refused"]);
        assert!(attempts.contains(&logged), "{logged} in {outage:?}");
        let snapshot = system.inspect().to_string();
        assert!(snapshot.contains("after: connection refused"), "{snapshot}");

        is_down.store(false, Ordering::Relaxed);
        assert!(client.ping().timeout(ms(5_010)).await.unwrap());
        assert!(
            system
                .inspect()
                .actors
                .iter()
                .all(|actor| actor.failure.is_none())
        );
        assert_eq!(harness.instance("bystander").await, 1);
        system.shutdown().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn top_level_actor_with_its_own_settings_ends_alone_at_its_limit() {
    let system = System::new("own");
    let harness = Harness::default();
    harness.spawn(&system, &spec("bystander")).await;

    let backoff = Backoff::exponential(secs(1)..=secs(8)).jitter(Jitter::None);
    let a = system.spawn("a", harness.factory(&spec("a")));
    let a = a.intensity(2, secs(60)).backoff(backoff).await.unwrap();

    let start = Instant::now();
    for _ in 0..3 {
        a.tell(Command::Fail).await.unwrap();
    }

    assert!(matches!(a.terminated().await, StopReason::Failed(_)));
    assert_eq!(
        (harness.count("a starts"), start.elapsed().as_secs()),
        (3, 1 + 2)
    );
    assert_eq!(harness.instance("bystander").await, 1);
    system.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn intensity_of_a_child_replaces_that_of_its_supervisor() {
    for (of_supervisor, of_child, escalates) in [(0, 3, false), (10, 2, true)] {
        let system = System::new("own");
        let harness = Harness::default();
        let boss = spec("boss").strategy(one_for_all().intensity(of_supervisor, secs(60)));
        harness.spawn(&system, &boss).await;

        let factory = harness.factory(&spec("a"));
        let spawn_and_fail = exec(move |ctx| {
            Box::pin(async move {
                let a = ctx
                    .spawn("a", factory)
                    .intensity(of_child, secs(60))
                    .await?;
                for _ in 0..3 {
                    a.try_tell(Command::Fail).unwrap();
                }
                Ok(())
            })
        });
        harness.tell("boss", spawn_and_fail);

        sleep(secs(1)).await;
        assert_eq!(harness.instance("boss").await, 1 + u32::from(escalates));
    }
}

/// A way in which a failure reaches the root.
#[derive(Debug, Clone, Copy)]
enum Fatal {
    EssentialAtItsLimit,
    EssentialAndTemporary,
    Escalation,
}

#[tokio::test(start_paused = true)]
async fn failure_that_reaches_the_root_is_logged_and_shuts_down_with_hooks() {
    for (fatal, failures) in [
        (Fatal::EssentialAtItsLimit, 6),
        (Fatal::EssentialAndTemporary, 1),
        (Fatal::Escalation, 1),
    ] {
        let logs = Logs::capture(Filter::Level(Level::ERROR));
        let escalate = one_for_one().on_failure(|_| OnFailure::Escalate);
        let system = match fatal {
            Fatal::Escalation => System::builder("fatal").supervision(escalate).build(),
            _ => System::new("fatal"),
        };

        let harness = Harness::default();
        harness.spawn(&system, &spec("bystander")).await;
        for phase in [ShutdownPhase::Drain, ShutdownPhase::Close] {
            let log = harness.clone();
            let hook = async move || log.log(format!("{phase:?} ended"));
            system.on_shutdown(phase, "hook", secs(1), hook);
        }

        let a = system.spawn("a", harness.factory(&spec("a")));
        let a = match fatal {
            Fatal::EssentialAtItsLimit => a.essential(),
            Fatal::EssentialAndTemporary => a.essential().restart(RestartType::Temporary),
            Fatal::Escalation => a,
        };
        let a = a.await.unwrap();

        for _ in 0..failures {
            assert!(
                timeout(secs(1), system.failed()).await.is_err(),
                "{fatal:?}"
            );
            a.tell(Command::Fail).await.unwrap();
        }

        let failure = timeout(secs(1), system.failed()).await.unwrap();
        assert!(
            failure.to_string().ends_with("injected failure"),
            "{failure}"
        );

        sleep(secs(1)).await;
        let ended = harness.take_matching(&["Drain ended", "bystander ended", "Close ended"]);
        assert_eq!(ended, ["Drain ended", "bystander ended", "Close ended"]);
        logs.assert_count(&["injected failure"], 1);
        assert!(system.shutdown().await.unwrap_err().failure.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn essential_actor_may_stop_without_a_failure() {
    let system = System::new("essential");
    let harness = Harness::default();
    let a = system.spawn("a", harness.factory(&spec("a")));
    let a = a.essential().await.unwrap();

    a.tell(Command::Finish).await.unwrap();
    a.terminated().await;
    system.shutdown().await.unwrap();
}
