//! Adapters convert a message only after reserving a mailbox slot, and return it unconverted if the
//! send fails.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{AdapterError, DeadLetterReason};

use crate::support::settle;

/// Creates adapters to itself and records texts.
#[derive(Default)]
struct Recorder {
    texts: Vec<String>,
}

enum Msg {
    Text(String),
    Count(Reply<u32>),
    GetTexts(Reply<Vec<String>>),
    Block,
    Adapter(Convert, Reply<Result<ActorRef<u32>, AdapterError>>),
    AskAdapter(Reply<ActorRef<Reply<u32>>>),
    Adapters(usize, Reply<Option<Vec<ActorRef<u32>>>>),
}

type Convert = fn(u32) -> Msg;

impl Actor for Recorder {
    type Msg = Msg;

    async fn handle(&mut self, msg: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            Msg::Text(text) => self.texts.push(text),
            Msg::Count(reply) => reply.send(self.texts.len() as u32),
            Msg::GetTexts(reply) => reply.send(self.texts.clone()),
            Msg::Block => tokio::time::sleep(Duration::from_secs(1)).await,
            Msg::Adapter(convert, reply) => reply.send(ctx.adapt(convert)),
            Msg::AskAdapter(reply) => reply.send(ctx.adapt(Msg::Count)?),
            Msg::Adapters(count, reply) => {
                let adapters = (0..count).map(|_| ctx.adapt(|n: u32| Msg::Text(n.to_string())));
                reply.send(adapters.collect::<Result<_, _>>().ok());
            }
        }

        Ok(())
    }
}

fn text(number: u32) -> Msg {
    Msg::Text(format!("n{number}"))
}

fn panic_on_13(number: u32) -> Msg {
    assert_ne!(number, 13, "injected panic");
    text(number)
}

async fn spawn_recorder(overflow: Overflow) -> (System, ActorRef<Msg>) {
    let system = System::new("adapters");
    let spawn = system.spawn("recorder", Recorder::default);
    let spawn = spawn.mailbox(move |m| m.capacity(1).overflow(overflow));
    let actor = spawn.await.unwrap();
    (system, actor)
}

async fn adapter(actor: &ActorRef<Msg>, convert: Convert) -> ActorRef<u32> {
    let response = actor.ask(|reply| Msg::Adapter(convert, reply)).await;
    response.unwrap().unwrap()
}

/// Blocks the actor and fills its mailbox.
async fn fill(actor: &ActorRef<Msg>) {
    actor.try_tell(Msg::Block).unwrap();
    settle().await;
    actor.try_tell(Msg::Text("fill".to_owned())).unwrap();
}

#[tokio::test(start_paused = true)]
async fn adapted_message_arrives_converted() {
    let (_system, actor) = spawn_recorder(Overflow::Wait).await;
    let adapter = adapter(&actor, text).await;
    adapter.tell(1).await.unwrap();
    adapter.try_tell(2).unwrap_err();
    assert_eq!(actor.ask(Msg::GetTexts).await.unwrap(), ["n1"]);
    assert_eq!(adapter.path(), actor.path());
    assert_ne!(adapter.id(), actor.id());
}

#[tokio::test(start_paused = true)]
async fn full_mailbox_returns_the_unconverted_message() {
    let (_system, actor) = spawn_recorder(Overflow::Wait).await;
    let adapter = adapter(&actor, text).await;
    fill(&actor).await;
    assert!(matches!(adapter.try_tell(7), Err(TrySendError::Full(7))));

    let sent = adapter.tell(8).timeout(Duration::from_millis(10)).await;
    assert!(matches!(sent, Err(SendError::Timeout(8))));

    let (sent, ()) = tokio::join!(adapter.tell(9), async { settle().await });
    assert!(sent.is_ok());
    assert_eq!(actor.ask(Msg::GetTexts).await.unwrap(), ["fill", "n9"]);
}

#[tokio::test(start_paused = true)]
async fn stopped_actor_returns_the_unconverted_message() {
    let (_system, actor) = spawn_recorder(Overflow::Wait).await;
    let adapter = adapter(&actor, |_| panic!("conversion must not run")).await;
    actor.kill();
    actor.terminated().await;
    assert!(matches!(adapter.try_tell(7), Err(TrySendError::Stopped(7))));
    assert!(matches!(adapter.tell(8).await, Err(SendError::Stopped(8))));
    assert!(adapter.is_stopped());
}

#[tokio::test(start_paused = true)]
async fn panicking_conversion_loses_the_message_and_frees_the_slot() {
    let (system, actor) = spawn_recorder(Overflow::Wait).await;
    let mut dead_letters = system.dead_letters(4);
    let adapter = adapter(&actor, panic_on_13).await;
    assert!(matches!(adapter.tell(13).await, Err(SendError::Lost)));
    assert!(matches!(adapter.try_tell(13), Err(TrySendError::Lost)));
    assert_eq!(system.dead_letter_counts().lost, 2);

    let dead_letter = dead_letters.try_recv().unwrap();
    assert!(matches!(dead_letter.reason, DeadLetterReason::Lost));
    assert_eq!(
        (dead_letter.variant, &dead_letter.target),
        ("u32", &actor.path())
    );

    adapter.try_tell(1).unwrap();
    assert_eq!(actor.ask(Msg::GetTexts).await.unwrap(), ["n1"]);
}

#[tokio::test(start_paused = true)]
async fn drop_newest_dead_letters_the_unconverted_message() {
    let (system, actor) = spawn_recorder(Overflow::DropNewest).await;
    let mut dead_letters = system.dead_letters(4);
    let adapter = adapter(&actor, text).await;
    fill(&actor).await;
    assert!(adapter.tell(7).await.is_ok());

    let dead_letter = dead_letters.try_recv().unwrap();
    assert!(matches!(dead_letter.reason, DeadLetterReason::Overflow));
    assert!(matches!(dead_letter.take_message(), Some(Msg::Text(text)) if text == "n7"));
}

#[tokio::test(start_paused = true)]
async fn full_mailbox_that_drops_messages_coalesces_adapted_ones() {
    for overflow in [Overflow::DropNewest, Overflow::DropOldest] {
        let system = System::new("adapters");
        let key = |msg: &Msg| matches!(msg, Msg::Text(_)).then_some(0_u64);
        let spawn = system.spawn("recorder", Recorder::default);
        let spawn = spawn.mailbox(move |m| m.capacity(1).overflow(overflow).coalesce(key));
        let actor = spawn.await.unwrap();
        fill(&actor).await;
        actor.adapt(text).try_tell(7).unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(actor.ask(Msg::GetTexts).await.unwrap(), ["n7"]);
    }
}

#[tokio::test(start_paused = true)]
async fn adapter_of_rejecting_mailbox_refuses_immediately() {
    let (_system, actor) = spawn_recorder(Overflow::Reject).await;
    let adapter = adapter(&actor, text).await;
    fill(&actor).await;
    assert!(matches!(adapter.tell(7).await, Err(SendError::Full(7))));
}

#[tokio::test(start_paused = true)]
async fn adapter_forwards_asks_and_their_errors() {
    let (_system, actor) = spawn_recorder(Overflow::Wait).await;
    let adapter = actor.ask(Msg::AskAdapter).await.unwrap();
    assert!(matches!(adapter.ask(|reply| reply).await, Ok(0)));

    actor.kill();
    actor.terminated().await;
    let response = adapter.ask(|reply| reply).await;
    assert!(matches!(response, Err(AskError::Stopped)));
}

#[tokio::test(start_paused = true)]
async fn ask_returns_stopped_when_its_conversion_kills_the_actor() {
    let (system, actor) = spawn_recorder(Overflow::Wait).await;
    let owner = system
        .spawn("front", move || KillingAdapter(actor.clone()))
        .await
        .unwrap();
    let adapter = owner.ask(KillingAdapterMsg::Adapter).await.unwrap();
    let response = adapter.ask(|reply| reply).await;
    assert!(matches!(response, Err(AskError::Stopped)), "{response:?}");
    assert_eq!(system.dead_letter_counts().lost, 1);
}

/// Creates an adapter whose conversion kills the actor. A stop would honor the reserved slot.
struct KillingAdapter(#[expect(dead_code, reason = "only holds the reference")] ActorRef<Msg>);

enum KillingAdapterMsg {
    Adapter(Reply<ActorRef<Reply<u32>>>),
    Unhandled(#[expect(dead_code, reason = "never handled")] Reply<u32>),
}

impl Actor for KillingAdapter {
    type Msg = KillingAdapterMsg;

    async fn handle(&mut self, msg: KillingAdapterMsg, ctx: &mut Context<Self>) -> ActorResult {
        if let KillingAdapterMsg::Adapter(reply) = msg {
            let myself = ctx.myself();
            reply.send(ctx.adapt(move |inner| {
                myself.kill();
                KillingAdapterMsg::Unhandled(inner)
            })?);
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn adapters_are_bounded_and_freed_with_their_last_reference() {
    let (_system, actor) = spawn_recorder(Overflow::Wait).await;
    let ask = |count| actor.ask(move |reply| Msg::Adapters(count, reply));
    let adapters = ask(1_024).await.unwrap().expect("1,024 is the limit");
    assert!(ask(1).await.unwrap().is_none());

    let clone = adapters[0].clone();
    drop(adapters);
    let again = ask(1_023).await.unwrap();
    assert!(again.is_some());
    assert!(ask(1).await.unwrap().is_none(), "the clone holds one slot");

    drop(clone);
    assert!(ask(1).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn self_send_through_adapter_to_full_mailbox_returns_self_full() {
    let system = System::new("narrow");
    let spawn = system
        .spawn("narrow", || SelfFiller)
        .mailbox(|m| m.capacity(1));
    let actor = spawn.await.unwrap();
    assert!(actor.ask(Some).await.unwrap());
}

/// Fills its own mailbox through an adapter.
struct SelfFiller;

impl Actor for SelfFiller {
    type Msg = Option<Reply<bool>>;

    async fn handle(&mut self, msg: Self::Msg, ctx: &mut Context<Self>) -> ActorResult {
        if let Some(reply) = msg {
            let adapter = ctx.adapt(|()| None)?;
            while adapter.try_tell(()).is_ok() {}
            let sent = adapter.tell(()).await;
            reply.send(matches!(sent, Err(SendError::SelfFull(()))));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn reference_adapted_from_outside_sends_asks_and_watches() {
    let system = System::new("adapters");
    let spawn = system.spawn("recorder", Recorder::default);
    let recorder = spawn.mailbox(|m| m.capacity(1)).await.unwrap();
    let texts = recorder.adapt(Msg::Text);
    let numbers = texts.adapt(|number: u32| number.to_string());
    texts.tell("a".to_owned()).await.unwrap();
    numbers.tell(1).await.unwrap();

    let count = recorder.adapt(Msg::Count);
    assert_eq!(count.ask(|reply| reply).await.unwrap(), 2);

    assert!(recorder.tell(Msg::Block).await.is_ok());
    settle().await;
    numbers.try_tell(2).unwrap();

    let refused = numbers.try_tell(3);
    assert!(matches!(refused, Err(TrySendError::Full(3))), "{refused:?}");
    assert_eq!(recorder.ask(Msg::GetTexts).await.unwrap(), ["a", "1", "2"]);

    assert_eq!(numbers, numbers.clone());
    assert_ne!(texts, recorder.adapt(Msg::Text));

    recorder.stop();
    assert!(matches!(numbers.terminated().await, StopReason::Stopped));
}
