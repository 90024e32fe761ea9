//! Adapter for ractor: message enums, an unbounded mailbox and supervision events.

use std::ops::Range;

use ::ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort, call, call_t};

use super::{
    CALL_TIMEOUT, Capacity, MEMORY_ACTORS, SystemKind, SystemUnderTest, always_available,
    block_on_tokio,
};
use crate::clock;
use crate::harness::{self, Slots};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::tally::{Counter, Tally};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "ractor",
    kind: SystemKind::Actors,
    capacity: || Capacity::Unbounded,
    setup: "`cast`, its only tell, which never waits; `call_t!` with 5 s; named, \
            linked to a parent",
    memory_actors: MEMORY_ACTORS,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::Tell1To1, |load| Box::pin(tell(load, 1))),
        (Scenario::Tell4To1, |load| Box::pin(tell(load, 4))),
        (Scenario::Ask, |load| Box::pin(ask(load, ask_all))),
        (Scenario::AskUntimed, |load| {
            Box::pin(ask(load, ask_all_untimed))
        }),
        (Scenario::PingPong, |load| Box::pin(ping_pong(load))),
        (Scenario::Spawn, |load| Box::pin(spawn(load))),
        (Scenario::Memory, |load| Box::pin(memory(load))),
    ],
    single_task_only: &[],
    policies: &[],
};

async fn tell(load: Load, senders: u64) -> RoundResult {
    let (tally, reports) = Tally::new(load.count());
    let parent = spawn_parent().await?;
    let (sink, _) =
        Actor::spawn_linked(Some("sink".to_owned()), Sink, tally, parent.get_cell()).await?;
    harness::tell(load, senders, sink, reports, send_all).await
}

async fn send_all(sink: ActorRef<u64>, values: Range<u64>) -> Result<(), BoxError> {
    for value in values {
        sink.cast(value)?;
    }
    Ok(())
}

async fn ask<Fut: Future<Output = Result<u64, BoxError>>>(
    load: Load,
    query: fn(ActorRef<Add>, Range<u64>) -> Fut,
) -> RoundResult {
    let parent = spawn_parent().await?;
    let adder = spawn_adder("adder".to_owned(), parent.get_cell()).await?;
    harness::ask(load, adder, query).await
}

async fn ask_all(adder: ActorRef<Add>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = call_t!(adder, Add, CALL_TIMEOUT.as_millis() as u64, value)?;
    }
    Ok(sum)
}

async fn ask_all_untimed(adder: ActorRef<Add>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = call!(adder, Add, value)?;
    }
    Ok(sum)
}

async fn ping_pong(load: Load) -> RoundResult {
    let (tally, reports) = Tally::new(load.count() / 2);
    let parent = spawn_parent().await?.get_cell();
    let arguments = (tally, load.count());
    let (ping, _) = Actor::spawn_linked(
        Some("ping".to_owned()),
        Player,
        arguments.clone(),
        parent.clone(),
    )
    .await?;

    let (pong, _) = Actor::spawn_linked(Some("pong".to_owned()), Player, arguments, parent).await?;
    ping.cast(PlayerMsg::SetPeer(pong.clone()))?;
    pong.cast(PlayerMsg::SetPeer(ping.clone()))?;

    let started = clock::now();
    ping.cast(PlayerMsg::Ball(0))?;
    reports.finish(started, load, 2).await
}

async fn spawn(load: Load) -> RoundResult {
    let parent = spawn_parent().await?;
    harness::spawn(load, |slots| populate(parent.get_cell(), slots)).await
}

async fn memory(load: Load) -> RoundResult {
    let parent = spawn_parent().await?;
    harness::memory(load, |slots| populate(parent.get_cell(), slots)).await
}

async fn populate(
    parent: ActorCell,
    mut slots: Slots<ActorRef<Add>>,
) -> Result<(Slots<ActorRef<Add>>, u64), BoxError> {
    let mut sum = 0;
    for (number, slot) in (0..).zip(&mut slots) {
        let adder = spawn_adder(format!("adder-{number}"), parent.clone()).await?;
        sum += call_t!(adder, Add, CALL_TIMEOUT.as_millis() as u64, number)?;
        *slot = Some(adder);
    }

    Ok((slots, sum))
}

async fn spawn_parent() -> Result<ActorRef<()>, BoxError> {
    Ok(Actor::spawn(Some("parent".to_owned()), Parent, ()).await?.0)
}

async fn spawn_adder(name: String, parent: ActorCell) -> Result<ActorRef<Add>, BoxError> {
    Ok(Actor::spawn_linked(Some(name), Adder, (), parent).await?.0)
}

struct Parent;

impl Actor for Parent {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}

struct Sink;

impl Actor for Sink {
    type Msg = u64;
    type State = Tally;
    type Arguments = Tally;

    async fn pre_start(&self, _: ActorRef<u64>, tally: Tally) -> Result<Tally, ActorProcessingErr> {
        Ok(tally)
    }

    async fn handle(
        &self,
        _: ActorRef<u64>,
        value: u64,
        tally: &mut Tally,
    ) -> Result<(), ActorProcessingErr> {
        tally.record(value);
        Ok(())
    }
}

struct Adder;

struct Add(u64, RpcReplyPort<u64>);

// With ractor_cluster enabled, local-only message types must implement `Message` explicitly.
#[cfg(feature = "nodes")]
impl ::ractor::Message for Add {}

#[cfg(feature = "nodes")]
impl ::ractor::Message for PlayerMsg {}

impl Actor for Adder {
    type Msg = Add;
    type State = Counter;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Add>, (): ()) -> Result<Counter, ActorProcessingErr> {
        Ok(Counter::default())
    }

    async fn handle(
        &self,
        _: ActorRef<Add>,
        Add(value, reply): Add,
        counter: &mut Counter,
    ) -> Result<(), ActorProcessingErr> {
        reply.send(counter.add(value))?;
        Ok(())
    }
}

struct Player;

enum PlayerMsg {
    SetPeer(ActorRef<Self>),
    Ball(u64),
}

struct PlayerState {
    tally: Tally,
    total_messages: u64,
    peer: Option<ActorRef<PlayerMsg>>,
}

impl Actor for Player {
    type Msg = PlayerMsg;
    type State = PlayerState;
    type Arguments = (Tally, u64);

    async fn pre_start(
        &self,
        _: ActorRef<PlayerMsg>,
        (tally, total_messages): (Tally, u64),
    ) -> Result<PlayerState, ActorProcessingErr> {
        Ok(PlayerState {
            tally,
            total_messages,
            peer: None,
        })
    }

    async fn handle(
        &self,
        _: ActorRef<PlayerMsg>,
        message: PlayerMsg,
        state: &mut PlayerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            PlayerMsg::SetPeer(peer) => state.peer = Some(peer),
            PlayerMsg::Ball(value) => {
                state.tally.record(value);
                if let Some(peer) = &state.peer
                    && value + 1 < state.total_messages
                {
                    peer.cast(PlayerMsg::Ball(value + 1))?;
                }
            }
        }

        Ok(())
    }
}
