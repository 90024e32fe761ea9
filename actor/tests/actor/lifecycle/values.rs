//! Actors that are spawned from a value instead of a factory.

use greenroom::prelude::*;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn name_is_generated_unless_it_is_set() {
    let (system, harness) = (System::new("values"), Harness::default());
    let mut create = harness.factory(&spec("a"));
    let first = system.spawn_value(create()).await.unwrap();
    let second = system.spawn_value(create()).await.unwrap();
    assert!(first.path().name().starts_with('$'), "{first:?}");
    assert_ne!(first.path(), second.path());

    let named = system.spawn_value(create()).name("x").await.unwrap();
    assert_eq!(named.path().as_str(), "/user/x");
    assert_eq!(named.ask(Command::GetInstance).await.unwrap(), 3);
    let taken = system.spawn_value(create()).name("x").await;
    assert!(matches!(taken, Err(SpawnError::NameTaken(_))), "{taken:?}");
}

#[tokio::test(start_paused = true)]
async fn actor_terminates_when_it_would_need_another_instance() {
    let passivate = exec(|ctx| {
        ctx.passivate();
        Box::pin(async { Ok(()) })
    });
    for (command, reason) in [(Command::Panic, "panic"), (passivate, "from a value")] {
        let (system, harness) = (System::new("values"), Harness::default());
        let sibling = harness.spawn(&system, &spec("sibling")).await;
        let value = harness.factory(&spec("a"))();
        let actor = system.spawn_value(value).await.unwrap();
        assert!(actor.tell(command).await.is_ok());
        sleep(secs(1)).await;
        assert!(actor.ask(Command::GetInstance).await.is_err());
        let stopped = format!("{:?}", actor.terminated().await).to_lowercase();
        assert!(stopped.contains(reason), "{stopped}");
        assert_eq!(sibling.ask(Command::GetInstance).await.unwrap(), 1);
    }
}
