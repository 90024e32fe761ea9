//! A system is freed completely once its last handle is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom::{ShutdownPhase, SlowSubscriber};

use crate::support::*;

/// Returns a system whose root supervision strategy owns a clone of `held`.
fn system_holding(held: &Arc<()>) -> System {
    let held = Arc::clone(held);
    let strategy = Strategy::one_for_one().on_failure(move |_| {
        let _ = &held;
        OnFailure::Restart
    });
    System::builder("released").supervision(strategy).build()
}

#[test]
fn unused_system_is_freed() {
    let held = Arc::new(());
    let system = system_holding(&held);
    assert_eq!(Arc::strong_count(&held), 2);
    drop(system);
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn system_is_freed_when_runtime_drops_with_pending_timer() {
    let held = Arc::new(());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("runtime builds");

    runtime.block_on(async {
        let system = system_holding(&held);
        let harness = Harness::default();
        let a = harness.spawn(&system, &spec("a")).await;

        let command = exec(|ctx| {
            ctx.set_timer("t", secs(100), Command::Log(1))
                .expect("timer is set");
            Box::pin(async { Ok(()) })
        });
        a.tell(command).await.expect("tell succeeds");
        assert_eq!(harness.instance("a").await, 1);
    });
    assert_eq!(Arc::strong_count(&held), 2);

    drop(runtime);
    assert_eq!(Arc::strong_count(&held), 1);
}

#[tokio::test(start_paused = true)]
async fn system_with_topics_and_subscribers_is_freed() {
    let held = Arc::new(());
    let held_by_hook = Arc::new(());
    let system = system_holding(&held);
    let harness = Harness::default();
    let subscriber = system
        .spawn("one", || NoopActor)
        .await
        .expect("actor starts");

    let topic = system.topic::<u8>("news").expect("topic opens");
    topic.subscribe(&subscriber, SlowSubscriber::Miss);
    assert_eq!(topic.publish(1).await.delivered, 1);

    system.shutdown().await.expect("clean shutdown");
    assert_eq!(topic.subscriber_count(), 0);

    // This hook is registered too late to run. It is retained until the system's shared state is
    // freed.
    let ran = Arc::new(AtomicBool::new(false));
    let hook_ref = Arc::clone(&held_by_hook);
    let flag = Arc::clone(&ran);
    system.on_shutdown(ShutdownPhase::Close, "late", secs(1), move || {
        flag.store(true, Ordering::Relaxed);
        drop(hook_ref);
        std::future::ready(())
    });
    drop((system, topic, subscriber, harness));

    sleep(secs(1)).await;
    assert_eq!(Arc::strong_count(&held), 1);
    assert_eq!(Arc::strong_count(&held_by_hook), 1);
    assert!(!ran.load(Ordering::Relaxed));
}

struct NoopActor;

impl Actor for NoopActor {
    type Msg = u8;

    async fn handle(&mut self, _: u8, _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}
