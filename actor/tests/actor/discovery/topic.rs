//! Topics: delivery to all subscribers, with a slow-subscriber policy per subscription.

use greenroom::prelude::*;
use greenroom::{PublishReport, ServiceKey, SlowSubscriber, TopicError};

/// Records numbers, and blocks on `Event::Wait` until it is notified.
struct Subscriber(Vec<u32>);

#[derive(Clone)]
enum Event {
    Number(u32),
    Wait(std::sync::Arc<tokio::sync::Notify>),
}

impl Actor for Subscriber {
    type Msg = Event;

    async fn handle(&mut self, event: Event, _ctx: &mut Context<Self>) -> ActorResult {
        match event {
            Event::Number(number) => self.0.push(number),
            Event::Wait(gate) => gate.notified().await,
        }
        Ok(())
    }
}

/// Spawns a subscriber that is blocked on `gate` and whose single mailbox slot is occupied.
async fn spawn_blocked_subscriber(
    system: &System,
    gate: &std::sync::Arc<tokio::sync::Notify>,
) -> ActorRef<Event> {
    let spawn = system.spawn("slow", || Subscriber(Vec::new()));
    let slow = spawn
        .mailbox(|m| m.capacity(1))
        .await
        .expect("name is unused");
    slow.tell(Event::Wait(gate.clone()))
        .await
        .expect("tell succeeds");
    tokio::task::yield_now().await;

    slow.tell(Event::Number(0)).await.expect("one slot is free");
    slow
}

fn counts(report: PublishReport) -> (usize, usize, usize) {
    (report.delivered, report.missed, report.removed)
}

#[tokio::test(start_paused = true)]
async fn slow_subscriber_is_skipped_removed_or_awaited_per_policy() {
    for (policy, expected) in [
        (SlowSubscriber::Miss, (1, 1, 0)),
        (SlowSubscriber::Remove, (1, 0, 1)),
        (SlowSubscriber::Wait, (2, 0, 0)),
    ] {
        let system = System::new("topics");
        let topic = system.topic::<Event>("news").expect("topic opens");
        let gate = std::sync::Arc::default();
        let slow = spawn_blocked_subscriber(&system, &gate).await;
        let fast = system.spawn("quick", || Subscriber(Vec::new())).await;
        topic.subscribe(&slow, policy);
        topic.subscribe(&fast.expect("name is unused"), SlowSubscriber::Miss);

        let publish = topic.publish(Event::Number(1));
        let open = async {
            tokio::task::yield_now().await;
            gate.notify_one();
        };
        let (report, ()) = tokio::join!(publish, open);
        assert_eq!(counts(report), expected, "{policy:?}");

        let dead_letters = system.dead_letter_counts().subscriber_full;
        assert_eq!(dead_letters, (expected.1 + expected.2) as u64, "{policy:?}");

        let remaining = if policy == SlowSubscriber::Remove {
            1
        } else {
            2
        };
        assert_eq!(topic.subscriber_count(), remaining, "{policy:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn topic_is_shared_by_name_and_drops_terminated_subscribers() {
    let system = System::new("topics");
    let topic = system.topic::<Event>("news").expect("topic opens");
    let subscriber = system.spawn("one", || Subscriber(Vec::new())).await;
    let subscriber = subscriber.expect("name is unused");
    system
        .topic("news")
        .expect("topic opens")
        .subscribe(&subscriber, SlowSubscriber::Wait);
    assert_eq!(topic.subscriber_count(), 1);

    subscriber.stop();
    subscriber.terminated().await;
    assert_eq!(topic.subscriber_count(), 0);
    assert_eq!(counts(topic.publish(Event::Number(1)).await), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn stopping_subscriber_is_removed_on_publish() {
    let system = System::new("topics");
    let topic = system.topic::<Event>("news").expect("topic opens");
    let gate = std::sync::Arc::default();
    let slow = spawn_blocked_subscriber(&system, &gate).await;
    topic.subscribe(&slow, SlowSubscriber::Wait);
    slow.stop();
    assert_eq!(counts(topic.publish(Event::Number(1)).await), (0, 0, 1));
    assert_eq!(topic.subscriber_count(), 0);
}

/// Forwards numbers to a channel in order, and fails on `Fail`.
struct Forwarder(tokio::sync::mpsc::Sender<u32>);

#[derive(Clone)]
enum ForwarderMsg {
    Number(u32),
    Fail,
}

impl Actor for Forwarder {
    type Msg = ForwarderMsg;

    async fn handle(&mut self, message: ForwarderMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            ForwarderMsg::Number(number) => self.0.try_send(number)?,
            ForwarderMsg::Fail => return Err(Failure::message("injected failure")),
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn subscription_survives_restart_and_preserves_order() {
    let system = System::new("topics");
    let topic = system.topic::<ForwarderMsg>("pages").expect("topic opens");
    let (sender, mut receiver) = tokio::sync::mpsc::channel(100);
    let subscriber = system
        .spawn("reader", move || Forwarder(sender.clone()))
        .await;
    let subscriber = subscriber.expect("name is unused");
    topic.subscribe(&subscriber, SlowSubscriber::Miss);

    for number in 0..100 {
        if number % 30 == 10 {
            assert_eq!(counts(topic.publish(ForwarderMsg::Fail).await), (1, 0, 0));
        }
        assert_eq!(
            counts(topic.publish(ForwarderMsg::Number(number)).await),
            (1, 0, 0)
        );
    }

    for number in 0..100 {
        assert_eq!(receiver.recv().await, Some(number));
    }

    assert_eq!(
        system.dead_letter_counts().total(),
        3,
        "only the `Fail` messages should be dead letters"
    );
    assert_eq!(topic.subscriber_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn subscriber_killed_while_awaited_unblocks_the_publisher() {
    let system = System::new("topics");
    let topic = system.topic::<Event>("news").expect("topic opens");
    let gate = std::sync::Arc::default();
    let slow = spawn_blocked_subscriber(&system, &gate).await;
    topic.subscribe(&slow, SlowSubscriber::Wait);

    let start = tokio::time::Instant::now();
    let publish = topic.publish(Event::Number(1));
    let kill = async {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        slow.kill();
    };
    let (report, ()) = tokio::join!(publish, kill);
    assert_eq!(counts(report), (0, 0, 1));
    assert_eq!(
        start.elapsed().as_secs(),
        1,
        "the kill should unblock `publish`"
    );
    assert_eq!(topic.subscriber_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn wait_for_full_subscriber_is_bounded_by_send_timeout() {
    let system = System::new("topics");
    let topic = system.topic::<Event>("news").expect("topic opens");
    let gate = std::sync::Arc::default();
    let slow = spawn_blocked_subscriber(&system, &gate).await;
    topic.subscribe(&slow, SlowSubscriber::Wait);

    let start = tokio::time::Instant::now();
    assert_eq!(counts(topic.publish(Event::Number(1)).await), (0, 1, 0));
    assert_eq!(start.elapsed().as_secs(), 5);
    assert_eq!(system.dead_letter_counts().subscriber_full, 1);
    assert_eq!(topic.subscriber_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn resubscribe_replaces_and_unsubscribe_cancels_subscription() {
    let system = System::new("topics");
    let topic = system.topic::<Event>("news").expect("topic opens");
    let gate = std::sync::Arc::default();
    let slow = spawn_blocked_subscriber(&system, &gate).await;
    topic.subscribe(&slow, SlowSubscriber::Wait);
    topic.subscribe(&slow, SlowSubscriber::Miss);
    assert_eq!(topic.subscriber_count(), 1, "expected one subscription");
    assert_eq!(counts(topic.publish(Event::Number(1)).await), (0, 1, 0));

    topic.unsubscribe(&slow);
    assert_eq!(counts(topic.publish(Event::Number(1)).await), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn only_topics_and_keys_in_use_count_toward_the_limit() {
    static KEY: ServiceKey<u8> = ServiceKey::new("key");
    let system = System::new("topics");
    let receptionist = system.receptionist();
    let is_full = || matches!(system.topic::<u8>("new"), Err(TopicError::TooManyNames));

    let open = |number: u32| system.topic::<u8>(&number.to_string());
    let mut topics: Vec<_> = (0..65_536).map(|number| open(number).unwrap()).collect();
    assert!(is_full());
    assert!(open(7).is_ok(), "an existing topic should still open");

    topics.pop();
    assert!(!is_full());

    for membership in ["subscriber", "registration", "listings"] {
        let actor = system
            .spawn("member", || Subscriber(Vec::new()))
            .await
            .unwrap();
        let bytes = actor.adapt(|_: u8| Event::Number(0));
        let listings = actor.adapt(|_| Event::Number(0));
        match membership {
            "subscriber" => open(70_000)
                .unwrap()
                .subscribe(&bytes, SlowSubscriber::Miss),
            "registration" => assert!(receptionist.register(&KEY, &bytes)),
            _ => assert!(receptionist.subscribe(&KEY, &listings)),
        }
        assert!(is_full(), "a {membership} should keep its name");

        actor.stop();
        crate::support::settle().await;
        assert!(!is_full(), "the last {membership} should free its name");
    }
}

#[tokio::test]
async fn publisher_yields_to_subscribers() {
    let system = System::new("topics");
    let topic = system.topic::<Event>("news").expect("topic opens");
    let subscriber = system.spawn("reader", || Subscriber(Vec::new()));
    topic.subscribe(
        &subscriber.await.expect("actor starts"),
        SlowSubscriber::Miss,
    );

    let mut delivered = 0;
    for number in 0..20_000 {
        delivered += topic.publish(Event::Number(number)).await.delivered;
    }

    assert_eq!(
        delivered, 20_000,
        "the mailbox of 1,024 should never overflow"
    );
}

/// Subscribes to the topic on every start.
#[derive(Default)]
struct Trader(u32);

enum TraderMsg {
    Quote(u32),
    GetTotal(Reply<u32>),
    Fail,
}

impl Actor for Trader {
    type Msg = TraderMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let quotes = ctx.system().topic::<u32>("quotes")?;
        Ok(quotes.subscribe_as(ctx, SlowSubscriber::Miss, TraderMsg::Quote)?)
    }

    async fn handle(&mut self, message: TraderMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            TraderMsg::Quote(quote) => self.0 += quote,
            TraderMsg::GetTotal(reply) => reply.send(self.0),
            TraderMsg::Fail => return Err(Failure::message("injected failure")),
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn subscribing_on_every_start_delivers_each_message_once() {
    let system = System::new("topics");
    let trader = system.spawn("trader", Trader::default).await;
    let trader = trader.expect("name is unused");
    let quotes = system.topic::<u32>("quotes").expect("topic opens");

    for _ in 0..1_100 {
        trader
            .tell(TraderMsg::Fail)
            .await
            .expect("actor is running");
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    }

    assert_eq!(counts(quotes.publish(7).await), (1, 0, 0));
    assert_eq!(
        trader.ask(TraderMsg::GetTotal).await.expect("ask succeeds"),
        7
    );
}
