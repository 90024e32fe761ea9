//! The receptionist: registering under a key, finding actors and subscribing to listings.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{Listing, ServiceKey};
use tokio::sync::{Notify, mpsc};

use super::spawn_recorder;
use crate::support::Command;

static RECORDERS: ServiceKey<Command> = ServiceKey::new("recorders");

/// Forwards the size of each listing to a channel.
struct Subscriber(mpsc::Sender<usize>);

impl Actor for Subscriber {
    type Msg = Listing<Command>;

    async fn handle(&mut self, listing: Listing<Command>, _ctx: &mut Context<Self>) -> ActorResult {
        self.0.try_send(listing.actors.len())?;
        Ok(())
    }
}

/// Creates adapters that panic on every message.
struct PanickingAdapter;

enum AdapterRequest {
    Adapt(Reply<ActorRef<Listing<Command>>>),
    /// Requests an adapter whose closure owns the given `Arc`.
    AdaptHolding(Arc<()>, Reply<ActorRef<Command>>),
}

impl Actor for PanickingAdapter {
    type Msg = AdapterRequest;

    async fn handle(&mut self, message: AdapterRequest, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            AdapterRequest::Adapt(reply) => {
                reply.send(ctx.adapt(|_: Listing<Command>| panic!("adapter panic"))?);
            }
            AdapterRequest::AdaptHolding(held, reply) => {
                reply.send(ctx.adapt(move |_: Command| {
                    let _ = &held;
                    panic!("adapter panic")
                })?)
            }
        }

        Ok(())
    }
}

/// Forwards the size of each listing, then blocks until it is notified.
struct GatedSubscriber(mpsc::Sender<usize>, Arc<Notify>);

impl Actor for GatedSubscriber {
    type Msg = Listing<Command>;

    async fn handle(&mut self, listing: Listing<Command>, _ctx: &mut Context<Self>) -> ActorResult {
        self.0.try_send(listing.actors.len())?;
        self.1.notified().await;
        Ok(())
    }
}

async fn spawn_subscriber(system: &System) -> (ActorRef<Listing<Command>>, mpsc::Receiver<usize>) {
    let (sender, counts) = mpsc::channel(64);
    let subscriber = system.spawn("subscriber", move || Subscriber(sender.clone()));
    (subscriber.await.expect("name is unused"), counts)
}

#[tokio::test(start_paused = true)]
async fn registration_survives_restart_and_ends_on_termination() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let a = spawn_recorder(&system, "a").await;
    let b = spawn_recorder(&system, "b").await;
    assert!(receptionist.register(&RECORDERS, &a));
    assert!(receptionist.register(&RECORDERS, &b));
    assert!(
        receptionist.register(&RECORDERS, &a),
        "should be idempotent"
    );
    assert_eq!(receptionist.find(&RECORDERS), [a.clone(), b.clone()]);

    a.tell(Command::Record(1)).await.expect("tell succeeds");
    a.tell(Command::Fail).await.expect("tell succeeds");
    assert_eq!(
        a.ask(Command::GetRecorded).await.expect("actor restarts"),
        [0u32; 0]
    );
    assert_eq!(receptionist.find(&RECORDERS), [a.clone(), b.clone()]);

    a.stop();
    a.terminated().await;
    assert_eq!(receptionist.find(&RECORDERS), std::slice::from_ref(&b));

    receptionist.deregister(&RECORDERS, &b);
    assert_eq!(receptionist.find(&RECORDERS), []);
}

#[tokio::test(start_paused = true)]
async fn termination_in_another_system_does_not_deregister_local_actor() {
    let local = System::new("here");
    let other = System::new("there");
    let receptionist = local.receptionist();
    let ours = spawn_recorder(&local, "k").await;
    let theirs = spawn_recorder(&other, "k").await;
    assert_eq!(ours.id(), theirs.id(), "ids are unique only per system");
    assert!(receptionist.register(&RECORDERS, &ours));
    assert!(receptionist.register(&RECORDERS, &theirs));

    theirs.stop();
    theirs.terminated().await;
    assert_eq!(receptionist.find(&RECORDERS), [ours]);
}

#[tokio::test(start_paused = true)]
async fn keys_with_same_name_and_different_types_are_distinct() {
    static OTHER_TYPE_KEY: ServiceKey<u8> = ServiceKey::new("recorders");
    let system = System::new("names");
    let receptionist = system.receptionist();
    assert!(receptionist.register(&RECORDERS, &spawn_recorder(&system, "a").await));
    assert_eq!(receptionist.find(&OTHER_TYPE_KEY), []);
}

#[tokio::test(start_paused = true)]
async fn subscriber_receives_current_listing_and_updates() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let (subscriber, mut counts) = spawn_subscriber(&system).await;
    assert!(receptionist.subscribe(&RECORDERS, &subscriber));
    assert_eq!(
        counts.recv().await,
        Some(0),
        "the current listing should arrive first"
    );

    let a = spawn_recorder(&system, "a").await;
    assert!(receptionist.register(&RECORDERS, &a));
    assert_eq!(counts.recv().await, Some(1));

    a.kill();
    let last = tokio::time::timeout(Duration::from_secs(1), counts.recv()).await;
    assert_eq!(last, Ok(Some(0)));
}

#[tokio::test(start_paused = true)]
async fn terminated_actor_is_not_registered() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let a = spawn_recorder(&system, "a").await;
    a.stop();
    a.terminated().await;
    assert!(receptionist.register(&RECORDERS, &a));
    assert_eq!(receptionist.find(&RECORDERS), []);
}

/// Forwards the size of each listing, and fails on a listing of two actors.
struct FailingSubscriber(mpsc::Sender<usize>);

impl Actor for FailingSubscriber {
    type Msg = Listing<Command>;

    async fn handle(&mut self, listing: Listing<Command>, _ctx: &mut Context<Self>) -> ActorResult {
        self.0.try_send(listing.actors.len())?;
        if listing.actors.len() == 2 {
            return Err(Failure::message("injected failure"));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_subscriber_receives_later_listings() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let (sender, mut counts) = mpsc::channel(16);
    let subscriber = system.spawn("failing", move || FailingSubscriber(sender.clone()));
    let subscriber = subscriber.await.expect("name is unused");
    assert!(receptionist.subscribe(&RECORDERS, &subscriber));
    assert_eq!(counts.recv().await, Some(0));

    for (name, count) in [("a", 1), ("b", 2), ("c", 3)] {
        let recorder = spawn_recorder(&system, name).await;
        assert!(receptionist.register(&RECORDERS, &recorder));
        assert_eq!(counts.recv().await, Some(count));
    }

    assert_eq!(system.dead_letter_counts().failed, 1);
}

#[tokio::test(start_paused = true)]
async fn terminated_subscriber_is_removed_without_leaking_tasks() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let (subscriber, mut counts) = spawn_subscriber(&system).await;
    assert!(receptionist.subscribe(&RECORDERS, &subscriber));
    assert_eq!(counts.recv().await, Some(0));

    subscriber.kill();
    subscriber.terminated().await;

    let tasks = || {
        tokio::runtime::Handle::current()
            .metrics()
            .num_alive_tasks()
    };
    tokio::time::sleep(Duration::from_secs(1)).await;

    let a = spawn_recorder(&system, "a").await;
    let before = tasks();
    assert!(receptionist.register(&RECORDERS, &a));

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(counts.recv().await, None, "all senders should be dropped");
    assert_eq!(tasks(), before, "the registration should add no task");
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn listing_lost_to_adapter_panic_is_not_resent() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let actor = system.spawn("adapter", || PanickingAdapter).await;
    let actor = actor.expect("name is unused");
    let adapter = actor
        .ask(AdapterRequest::Adapt)
        .await
        .expect("actor replies");
    assert!(receptionist.subscribe(&RECORDERS, &adapter));

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(system.dead_letter_counts().lost, 1);
    assert!(receptionist.register(&RECORDERS, &spawn_recorder(&system, "a").await));

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(system.dead_letter_counts().lost, 2);
}

#[tokio::test(start_paused = true)]
async fn slow_subscriber_gets_latest_listing_under_any_overflow_policy() {
    for overflow in [
        Overflow::Wait,
        Overflow::Reject,
        Overflow::DropNewest,
        Overflow::DropOldest,
    ] {
        let system = System::new("names");
        let receptionist = system.receptionist();
        let (sender, mut counts) = mpsc::channel(64);
        let gate = Arc::new(Notify::new());
        let gate_clone = Arc::clone(&gate);

        let slow = system
            .spawn("slow", move || {
                GatedSubscriber(sender.clone(), Arc::clone(&gate))
            })
            .mailbox(move |m| m.capacity(1).overflow(overflow));
        let slow = slow.await.expect("name is unused");
        assert!(receptionist.subscribe(&RECORDERS, &slow));
        assert_eq!(counts.recv().await, Some(0));

        for name in ["a", "b", "c", "d"] {
            assert!(receptionist.register(&RECORDERS, &spawn_recorder(&system, name).await));
            // Sleep past every timeout while one listing is queued and the next waits for capacity.
            tokio::time::sleep(Duration::from_secs(60)).await;
        }

        for expected in [1, 4] {
            gate_clone.notify_one();
            assert_eq!(counts.recv().await, Some(expected), "{overflow:?}");
        }

        assert_eq!(system.dead_letter_counts().total(), 0, "{overflow:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn resubscribe_replaces_and_unsubscribe_cancels_subscription() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let (subscriber, mut counts) = spawn_subscriber(&system).await;
    for _ in 0..3 {
        assert!(receptionist.subscribe(&RECORDERS, &subscriber));
        assert_eq!(
            counts.recv().await,
            Some(0),
            "each call should send a listing"
        );
    }

    let a = spawn_recorder(&system, "a").await;
    assert!(receptionist.register(&RECORDERS, &a));

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((counts.try_recv(), counts.is_empty()), (Ok(1), true));

    receptionist.unsubscribe(&RECORDERS, &subscriber);
    receptionist.deregister(&RECORDERS, &a);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(counts.is_empty());
}

#[tokio::test(start_paused = true)]
async fn reregistered_actor_is_deregistered_on_termination() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let a = spawn_recorder(&system, "a").await;
    for _ in 0..3 {
        assert!(receptionist.register(&RECORDERS, &a));
        assert!(
            receptionist.register(&RECORDERS, &a),
            "should be idempotent"
        );

        receptionist.deregister(&RECORDERS, &a);
        assert_eq!(receptionist.find(&RECORDERS), []);
    }

    assert!(receptionist.register(&RECORDERS, &a));
    a.stop();
    a.terminated().await;
    assert_eq!(receptionist.find(&RECORDERS), []);
}

#[tokio::test(start_paused = true)]
async fn deregister_releases_the_reference() {
    let system = System::new("names");
    let receptionist = system.receptionist();

    let actor = system.spawn("adapter", || PanickingAdapter).await;
    let actor = actor.expect("name is unused");
    let held = Arc::new(());
    for _ in 0..3 {
        let adapter = actor.ask(|reply| AdapterRequest::AdaptHolding(Arc::clone(&held), reply));
        let adapter = adapter.await.expect("actor replies");
        assert!(receptionist.register(&RECORDERS, &adapter));
        assert!(receptionist.register(&RECORDERS, &adapter));

        receptionist.deregister(&RECORDERS, &adapter);
        drop(adapter);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn burst_of_registrations_under_a_large_key_is_listed_once() {
    let system = System::new("names");
    let receptionist = system.receptionist();
    let recorder = spawn_recorder(&system, "a").await;
    let register =
        || assert!(receptionist.register(&RECORDERS, &recorder.adapt(|command| command)));
    for _ in 0..2_000 {
        register();
    }

    let (subscriber, mut counts) = spawn_subscriber(&system).await;
    assert!(receptionist.subscribe(&RECORDERS, &subscriber));
    assert_eq!(counts.recv().await, Some(2_000));

    for _ in 0..50 {
        register();
        tokio::task::yield_now().await;
    }

    assert_eq!(counts.recv().await, Some(2_050));
}
