//! The rarer ways in which `started` subscribes. `random_restarts` covers the common ones.

use std::sync::Arc;

use greenroom::prelude::*;
use greenroom::{ServiceKey, SlowSubscriber, Topic};

use crate::support::{secs, sleep};

type Script = dyn Fn(u32, &mut Context<Scripted>) -> ActorResult + Send + Sync;

/// Runs its script in `started`, with the number of the instance.
struct Scripted {
    instance: u32,
    script: Arc<Script>,
}

#[actor]
impl Scripted {
    #[started]
    fn start(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        (self.script)(self.instance, ctx)
    }

    #[message]
    fn receive(&mut self, _number: u32) {}

    #[message]
    fn follow(&mut self, name: &'static str, ctx: &mut Context<Self>) -> ActorResult {
        follow(name, ctx)
    }

    #[message]
    fn fail(&mut self) -> ActorResult {
        Err(Failure::message("injected failure"))
    }
}

fn topic(system: &System, name: &str) -> Topic<u32> {
    system.topic(name).expect("the topic opens")
}

fn follow(name: &str, ctx: &mut Context<Scripted>) -> ActorResult {
    let topic = topic(&ctx.system(), name);
    Ok(topic.subscribe_as(ctx, SlowSubscriber::Miss, ScriptedMsg::Receive)?)
}

async fn spawn(
    system: &System,
    name: &str,
    script: impl Fn(u32, &mut Context<Scripted>) -> ActorResult + Send + Sync + 'static,
) -> ActorRef<ScriptedMsg> {
    let script: Arc<Script> = Arc::new(script);
    let mut instance = 0;
    let factory = move || {
        instance += 1;
        let script = Arc::clone(&script);
        Scripted { instance, script }
    };
    system.spawn(name, factory).await.expect("the actor starts")
}

async fn restart(actor: &ActorRef<ScriptedMsg>) {
    actor.fail().await.expect("tell succeeds");
    sleep(secs(60)).await;
}

#[tokio::test(start_paused = true)]
async fn adapters_of_another_actor_are_replaced_in_their_place() {
    static KEY: ServiceKey<u32> = ServiceKey::new("key");
    let system = System::new("restarts");
    let receptionist = system.receptionist();
    let owner = spawn(&system, "owner", |_, _| Ok(())).await;
    let [kept, later] = [(); 2].map(|()| owner.adapt(ScriptedMsg::Receive));

    let repeated = kept.clone();
    let maker = spawn(&system, "maker", move |_, ctx| {
        let fresh = owner.adapt(ScriptedMsg::Receive);
        for adapter in [&repeated, &fresh, &repeated] {
            assert!(ctx.system().receptionist().register(&KEY, adapter));
        }
        Ok(())
    })
    .await;
    assert!(receptionist.register(&KEY, &later));

    for _ in 0..3 {
        let before = receptionist.find(&KEY);
        restart(&maker).await;

        let after = receptionist.find(&KEY);
        assert_eq!(after, [kept.clone(), after[1].clone(), later.clone()]);
        assert_ne!(after[1], before[1]);
    }
}

#[tokio::test(start_paused = true)]
async fn subscription_that_a_handler_has_made_again_survives() {
    let system = System::new("restarts");
    let actor = spawn(&system, "a", |instance, ctx| {
        follow(&instance.to_string(), ctx)
    })
    .await;
    actor.follow("1").await.expect("tell succeeds");
    restart(&actor).await;
    restart(&actor).await;

    let counts = ["1", "2", "3"].map(|name| topic(&system, name).subscriber_count());
    assert_eq!(counts, [1, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn failing_starts_keep_the_last_good_subscription_and_pile_up_none() {
    let system = System::new("restarts");
    let actor = spawn(&system, "a", |instance, ctx| {
        follow(&instance.to_string(), ctx)?;
        match instance {
            1 => Ok(()),
            _ => Err(Failure::message("a bad start")),
        }
    })
    .await;
    restart(&actor).await;

    let is_followed = |number: &u32| topic(&system, &number.to_string()).subscriber_count() > 0;
    let followed: Vec<_> = (1..1_000).filter(is_followed).collect();
    assert!(
        matches!(followed[..], [1, last] if last > 3),
        "{followed:?}"
    );
}
