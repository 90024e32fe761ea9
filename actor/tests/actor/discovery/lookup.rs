//! Lookup by path and message type.

use greenroom::LookupError;
use greenroom::prelude::*;

use super::spawn_recorder;
use crate::support::{Command, Harness};

#[tokio::test(start_paused = true)]
async fn lookup_accepts_absolute_and_relative_paths() {
    let system = System::new("lookup");
    let recorder = spawn_recorder(&system, "known").await;
    assert_eq!(
        system.lookup::<Command>("/user/known"),
        Ok(recorder.clone())
    );
    assert_eq!(system.lookup::<Command>("known"), Ok(recorder));
}

#[tokio::test(start_paused = true)]
async fn lookup_distinguishes_not_found_from_type_mismatch() {
    let system = System::new("lookup");
    let recorder = spawn_recorder(&system, "known").await;
    assert!(matches!(
        system.lookup::<Command>("known/below"),
        Err(LookupError::NotFound(path)) if path == "known/below"
    ));
    assert!(matches!(
        system.lookup::<u8>("known"),
        Err(LookupError::TypeMismatch {
            message_type: "u8",
            ..
        })
    ));

    recorder.stop();
    recorder.terminated().await;
    assert!(matches!(
        system.lookup::<Command>("known"),
        Err(LookupError::NotFound(_))
    ));
}

/// Spawns a `TestActor` as its child.
struct Parent;

impl Actor for Parent {
    type Msg = Reply<ActorRef<Command>>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.spawn("recorder", Harness::default().recorder()).await?;
        Ok(())
    }

    async fn handle(&mut self, reply: Self::Msg, ctx: &mut Context<Self>) -> ActorResult {
        reply.send(ctx.system().lookup("parent/recorder")?);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn lookup_finds_nested_actor_across_restart() {
    let system = System::new("lookup");
    let parent = system
        .spawn("parent", || Parent)
        .await
        .expect("name is unused");
    let found = system
        .lookup::<Command>("/user/parent/recorder")
        .expect("actor is found");
    assert_eq!(parent.ask(|reply| reply).await.ok(), Some(found.clone()));

    found.tell(Command::Fail).await.expect("tell succeeds");
    assert_eq!(
        system.lookup("parent/recorder"),
        Ok(found.clone()),
        "the actor should be found during its restart backoff"
    );
    assert_eq!(
        found
            .ask(Command::GetRecorded)
            .await
            .expect("actor restarts"),
        [0u32; 0]
    );
    assert_eq!(system.lookup("parent/recorder"), Ok(found));
}

#[tokio::test(start_paused = true)]
async fn invalid_paths_are_not_found() {
    let system = System::new("lookup");
    spawn_recorder(&system, "known").await;

    for path in [
        "",
        "/",
        "/user",
        "/user/",
        "//known",
        "known/",
        "/other/known",
        "know",
    ] {
        let found = system.lookup::<Command>(path);
        assert_eq!(found, Err(LookupError::NotFound(path.to_owned())), "{path}");
    }

    system.shutdown().await.expect("no actor is abandoned");
    assert!(system.lookup::<Command>("known").is_err());
}
