//! An actor's first start, and cleanup after a failed start.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use greenroom::prelude::*;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn failed_first_start_is_returned_to_spawner_and_frees_the_name() {
    for bad in [
        StartBehavior::Fails,
        StartBehavior::Panics,
        StartBehavior::FactoryPanics,
    ] {
        let system = System::new("spawn");
        let harness = Harness::default();
        let fails_once = spec("a").start_behaviors(&[bad]);
        let refused = system.spawn("a", harness.factory(&fails_once)).await;
        let Err(SpawnError::Failed(failure)) = refused else {
            panic!("{bad:?}: {refused:?}")
        };

        let is_panic = matches!(bad, StartBehavior::Panics | StartBehavior::FactoryPanics);
        assert_eq!(failure.is_panic(), is_panic);
        assert!(
            failure.to_string().contains("a b"),
            "the failure should keep its message: {failure}"
        );
        assert_eq!(
            harness.take_matching(&["ended", "is up"]),
            [""; 0],
            "`started` should not complete and `stopped` should not run"
        );

        harness.spawn(&system, &fails_once).await;
        assert_eq!(
            harness.instance("a").await,
            1,
            "the name should be reusable immediately: {bad:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn spawn_returns_after_started_hook() {
    let system = System::new("spawn");
    let harness = Harness::default();
    let slow = spec("a").start_behaviors(&[StartBehavior::Delayed(secs(2))]);
    let mut spawn = Box::pin(system.spawn("a", harness.factory(&slow)).into_future());
    assert!(is_pending(&mut spawn).await);

    sleep(secs(1)).await;
    assert!(is_pending(&mut spawn).await);
    assert_eq!(harness.count("a starts"), 1);

    spawn.await.expect("actor starts");
    assert_eq!(harness.count("a is up"), 1);
}

#[tokio::test(start_paused = true)]
async fn dropped_spawn_leaves_no_actor() {
    let system = System::new("spawn");
    let harness = Harness::default();
    let slow = spec("a").child(spec("b").start_behaviors(&[StartBehavior::Delayed(secs(60))]));
    let mut spawn = Box::pin(system.spawn("a", harness.factory(&slow)).into_future());
    assert!(is_pending(&mut spawn).await);

    sleep(secs(1)).await;
    assert_eq!(harness.count("b starts"), 1);

    drop(spawn);
    sleep(ms(10)).await;
    assert_eq!(
        harness.take_matching(&["dropped"]),
        ["b dropped", "a dropped"]
    );

    harness.spawn(&system, &spec("a")).await;
    assert_eq!(
        harness.instance("a").await,
        1,
        "the name should be reusable"
    );

    system.shutdown().await.expect("no actor is abandoned");
}

#[tokio::test(start_paused = true)]
async fn unpolled_spawn_does_nothing() {
    let system = System::new("spawn");
    let harness = Harness::default();
    drop(system.spawn("a", harness.factory(&spec("a"))));
    sleep(ms(10)).await;
    assert_eq!(harness.take_log(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn kill_during_first_start_fails_the_spawn() {
    struct HangsOnStart(Option<tokio::sync::oneshot::Sender<ActorRef<()>>>);
    impl Actor for HangsOnStart {
        type Msg = ();
        async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
            let ref_tx = self.0.take().expect("actor starts only once");
            ref_tx.send(ctx.myself()).expect("receiver is open");
            std::future::pending().await
        }
        async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
            Ok(())
        }
    }

    let system = System::new("spawn");
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let mut sender = Some(sender);
    let starting = system.clone();
    let spawn = tokio::spawn(async move {
        starting
            .spawn("slow", move || HangsOnStart(sender.take()))
            .await
    });

    let slow = receiver.await.expect("actor sends its ref");
    slow.kill();
    let refused = spawn.await.expect("no panic");
    assert!(matches!(refused, Err(SpawnError::Stopped)), "{refused:?}");
    assert!(slow.is_stopped());
}

#[tokio::test(start_paused = true)]
async fn child_start_failure_is_returned_to_the_parent() {
    let system = System::new("spawn");
    let harness = Harness::default();
    let bad = spec("boss")
        .child(spec("a"))
        .child(spec("b").start_behaviors(&[StartBehavior::Fails]));
    let refused = system.spawn("boss", harness.factory(&bad)).await;
    assert!(matches!(refused, Err(SpawnError::Failed(_))), "{refused:?}");
    assert!(
        harness.actor("a").is_stopped(),
        "the child spawned earlier should be stopped"
    );

    let _boss = harness.spawn(&system, &bad).await;
    assert_eq!(harness.instance("b").await, 1);
}

#[tokio::test(start_paused = true)]
async fn message_sent_from_started_is_handled_first() {
    struct SendsOnStart(Harness);
    impl Actor for SendsOnStart {
        type Msg = u32;
        async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
            ctx.myself().try_tell(1)?;
            Ok(())
        }
        async fn handle(&mut self, number: u32, _: &mut Context<Self>) -> ActorResult {
            self.0.log(number.to_string());
            Ok(())
        }
    }

    let system = System::new("spawn");
    let harness = Harness::default();
    let harness_clone = harness.clone();
    let actor = system
        .spawn("eager", move || SendsOnStart(harness_clone.clone()))
        .await;
    actor
        .expect("actor starts")
        .tell(2)
        .await
        .expect("tell succeeds");

    sleep(ms(1)).await;
    assert_eq!(harness.take_log(), ["1", "2"]);
}

#[test]
fn spawn_without_runtime_fails_with_no_runtime() {
    let system = System::new("spawn");
    let harness = Harness::default();
    let spawn = system.spawn("a", harness.factory(&spec("a"))).into_future();
    let refused = futures::executor::block_on(spawn);
    assert!(matches!(refused, Err(SpawnError::NoRuntime)), "{refused:?}");
}

#[test]
fn spawn_without_time_driver_fails_with_no_runtime() {
    let system = System::new("spawn");
    let harness = Harness::default();
    let spawn = system.spawn("a", harness.factory(&spec("a"))).into_future();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("runtime builds");
    let refused = runtime.block_on(spawn);
    assert!(matches!(refused, Err(SpawnError::NoRuntime)), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn reference_and_mailbox_survive_a_restart() {
    let system = System::new("spawn");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    let id = a.id();

    for number in 0..3 {
        harness.tell("a", Command::Log(number));
        harness.tell(
            "a",
            if number == 1 {
                Command::Panic
            } else {
                Command::Fail
            },
        );
    }

    sleep(secs(3)).await;
    assert_eq!(a.ask(Command::GetInstance).await.expect("actor replies"), 4);
    assert_eq!(a.id(), id);
    assert_eq!(
        harness.take_matching(&["a 0", "a 1", "a 2"]),
        ["a 0", "a 1", "a 2"]
    );
}

#[tokio::test(start_paused = true)]
async fn factory_is_dropped_with_its_actor() {
    struct Flag(Arc<AtomicBool>);
    impl Drop for Flag {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    let system = System::new("spawn");
    let harness = Harness::default();
    let dropped = Arc::new(AtomicBool::new(false));
    let flag = Flag(Arc::clone(&dropped));
    let mut inner_factory = harness.factory(&spec("a"));
    let factory = move || {
        let _ = &flag;
        inner_factory()
    };

    let a = system.spawn("a", factory).await.expect("actor starts");
    a.stop();
    a.terminated().await;
    sleep(ms(1)).await;
    assert!(
        dropped.load(Ordering::SeqCst),
        "the factory should be dropped even though a ref remains: {a:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn start_returns_at_once_and_messages_outlast_failed_starts() {
    use StartBehavior::{FactoryPanics, Fails, Panics};

    for failures in [&[][..], &[Fails], &[Panics], &[FactoryPanics, Fails]] {
        let system = System::new("spawn");
        let harness = Harness::default();
        let factory = harness.factory(&spec("a").start_behaviors(failures));
        let actor = system.spawn("a", factory).start().unwrap();
        assert_eq!(harness.take_log(), [""; 0]);

        let taken = system.spawn("a", harness.factory(&spec("a"))).start();
        assert!(matches!(taken, Err(SpawnError::NameTaken(_))), "{taken:?}");

        actor.ask(Command::GetInstance).await.unwrap();
        let snapshot = system.inspect();
        let info = snapshot.find("/user/a").unwrap();
        assert_eq!(info.failed as usize, failures.len());
        assert_eq!(info.restarts, u32::from(!failures.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_start_of_a_value_reaches_its_watchers_and_senders() {
    let system = System::new("spawn");
    let harness = Harness::default();
    let value = harness.factory(&spec("a").start_behaviors(&[StartBehavior::Fails]))();
    let actor = system.spawn_value(value).start().unwrap();
    assert!(actor.ask(Command::GetInstance).await.is_err());
    assert!(matches!(actor.terminated().await, StopReason::Failed(_)));
    assert_eq!(system.dead_letter_counts().total(), 1);
}

#[tokio::test(start_paused = true)]
async fn start_works_on_any_thread_once_the_system_has_a_runtime() {
    let harness = Harness::default();
    let start_on_thread = |system: &System| {
        let start = || system.spawn("a", harness.factory(&spec("a"))).start();
        std::thread::scope(|scope| scope.spawn(start).join().unwrap())
    };

    let created_outside = std::thread::spawn(|| System::new("outside"))
        .join()
        .unwrap();
    assert!(matches!(
        start_on_thread(&created_outside),
        Err(SpawnError::NoRuntime)
    ));
    harness.spawn(&created_outside, &spec("first")).await;

    for system in [created_outside, System::new("inside")] {
        let actor = start_on_thread(&system).unwrap();
        assert_eq!(actor.ask(Command::GetInstance).await.unwrap(), 1);
    }
}
