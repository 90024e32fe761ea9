//! Actor names and paths.

use greenroom::prelude::*;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn names_are_unique_only_among_siblings() {
    let system = System::new("names");
    let harness = Harness::default();
    let nested = spec("a").child(spec("x").child(spec("a")));
    let outer = system
        .spawn("a", harness.factory(&nested))
        .await
        .expect("actor starts");
    let duplicate = system.spawn("a", harness.factory(&nested)).await;
    assert!(
        matches!(&duplicate, Err(SpawnError::NameTaken(name)) if name == "a"),
        "{duplicate:?}"
    );
    assert_eq!(outer.path().as_str(), "/user/a");
    assert_eq!(harness.actor("x").path().as_str(), "/user/a/x");
    assert_eq!(harness.actor("a").path().as_str(), "/user/a/x/a");
    assert_eq!(harness.actor("a").path().name(), "a");
}

#[tokio::test(start_paused = true)]
async fn invalid_name_or_mailbox_config_fails_the_spawn() {
    let system = System::new("names");
    let harness = Harness::default();
    for name in ["", "/", "a/b", "/a", "a\0b"] {
        let factory = || harness.factory(&spec("a"));
        for refused in [
            system.spawn(name, factory()).await,
            system.spawn_blocking_actor(name, factory()).await,
        ] {
            assert!(
                matches!(&refused, Err(SpawnError::InvalidName(invalid)) if invalid == name),
                "{refused:?}"
            );
        }
    }

    let zero = system
        .spawn("a", harness.factory(&spec("a")))
        .mailbox(|m| m.capacity(0));
    assert!(matches!(zero.await, Err(SpawnError::Config(_))));

    let panics = system
        .spawn("a", harness.factory(&spec("a")))
        .mailbox(|_| panic!("injected config panic"));
    assert!(matches!(panics.await, Err(SpawnError::Failed(_))));
    assert_eq!(harness.take_log(), [""; 0], "no instance should be created");

    harness.spawn(&system, &spec("a")).await;
}

#[tokio::test(start_paused = true)]
async fn name_stays_reserved_while_actor_restarts_or_stops() {
    let system = System::new("names");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a").stop_delay(secs(1))).await;
    a.try_tell(Command::Panic).expect("tell succeeds");
    sleep(ms(1)).await;

    let duplicate = system.spawn("a", harness.factory(&spec("a"))).await;
    assert!(
        matches!(duplicate, Err(SpawnError::NameTaken(_))),
        "{duplicate:?}"
    );

    sleep(secs(1)).await;
    a.stop();
    sleep(ms(1)).await;

    let duplicate = system.spawn("a", harness.factory(&spec("a"))).await;
    assert!(
        matches!(duplicate, Err(SpawnError::NameTaken(_))),
        "{duplicate:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn name_is_free_once_termination_is_signalled() {
    let system = System::new("names");
    let harness = Harness::default();
    let mut last = None;
    for round in 0..500 {
        let a = harness.spawn(&system, &spec("a")).await;
        match round % 3 {
            0 => a.stop(),
            1 => a.kill(),
            _ => a.try_tell(Command::Finish).expect("tell succeeds"),
        }

        a.terminated().await;
        assert!(
            last.replace(a.id()) < Some(a.id()),
            "later actors should have larger ids"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn child_names_are_free_when_parent_restarts() {
    let strategy = one_for_one().intensity(10_000, secs(1));
    let system = System::builder("names")
        .supervision(strategy.clone())
        .build();
    let harness = Harness::default();

    let parent = ["a", "b", "c", "d", "e", "f"]
        .into_iter()
        .fold(spec("boss").strategy(strategy), |parent, name| {
            parent.child(spec(name))
        });

    let parent = harness.spawn(&system, &parent).await;
    for round in 1..60 {
        for name in ["a", "c", "e"] {
            let _ = harness.actor(name).try_tell(Command::Fail);
        }

        parent.tell(Command::Fail).await.expect("tell succeeds");
        let instance = parent
            .ask(Command::GetInstance)
            .await
            .expect("actor replies");
        assert_eq!(instance, round + 1, "every restart should succeed");
    }

    system.shutdown().await.expect("clean shutdown");
}
