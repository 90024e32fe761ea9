//! Adapter for greenroom: message enums, bounded mailboxes, names and supervision with restart.

use std::ops::Range;

use ::greenroom::System as Greenroom;
use ::greenroom::prelude::*;

use super::contention::{self, ActorMailbox};
use super::pipelines;
#[cfg(feature = "nodes")]
use super::remote;
#[cfg(feature = "logs")]
use super::replicated_log;
#[cfg(feature = "log-nodes")]
use super::replicated_log::kv::{self, workload::CLIENTS, workload::Operation};
use super::{
    CAPACITY, Capacity, GREENROOM, SystemKind, SystemUnderTest, always_available, block_on_tokio,
};
use crate::clock;
use crate::harness::{self, Slots};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::tally::{Counter, Tally};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: GREENROOM,
    kind: SystemKind::Actors,
    // The default mailbox capacity, which this adapter never overrides.
    capacity: || Capacity::Messages(CAPACITY),
    setup: "`tell(m).await` and `ask(f).await` with the default 5 s timeout; default system and \
            mailboxes; named, supervised, startup awaited",
    memory_actors: 1_000_000,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::Tell1To1, |load| Box::pin(tell(load, 1))),
        (Scenario::Tell4To1, |load| Box::pin(tell(load, 4))),
        (Scenario::Ask, |load| Box::pin(ask(load))),
        // Every greenroom ask has a timeout.
        (Scenario::AskUntimed, |load| Box::pin(ask(load))),
        (Scenario::PingPong, |load| Box::pin(ping_pong(load))),
        (Scenario::Spawn, |load| Box::pin(spawn(load))),
        (Scenario::Memory, |load| Box::pin(memory(load))),
        (Scenario::TryTell, |load| {
            Box::pin(contention::try_tell::<ActorMailbox>(load, false))
        }),
        (Scenario::TryTellFull, |load| {
            Box::pin(contention::try_tell::<ActorMailbox>(load, true))
        }),
        (Scenario::QuietActor, |load| {
            Box::pin(contention::quiet_actor::<ActorMailbox>(load))
        }),
        (Scenario::TellWithAsks, |load| {
            Box::pin(contention::tell_with_asks(load, 1))
        }),
        (Scenario::TellAfterBurst, |load| {
            Box::pin(contention::tell_with_asks(load, contention::SENDERS))
        }),
        #[cfg(feature = "nodes")]
        (Scenario::RemoteTell, |load| {
            Box::pin(remote::greenroom::tell(load))
        }),
        #[cfg(feature = "nodes")]
        (Scenario::RemoteTell1k, |load| {
            Box::pin(remote::greenroom::tell_1k(load))
        }),
        #[cfg(feature = "nodes")]
        (Scenario::RemoteAsk, |load| {
            Box::pin(remote::greenroom::ask(load, 1))
        }),
        #[cfg(feature = "nodes")]
        (Scenario::RemoteAsk64, |load| {
            Box::pin(remote::greenroom::ask_64(load))
        }),
        #[cfg(feature = "logs")]
        (Scenario::Raft1, |load| {
            Box::pin(replicated_log::greenroom::commit(load, 1))
        }),
        #[cfg(feature = "logs")]
        (Scenario::Raft64, |load| {
            Box::pin(replicated_log::greenroom::commit(load, 64))
        }),
        #[cfg(feature = "logs")]
        (Scenario::Raft1024, |load| {
            Box::pin(replicated_log::greenroom::commit(load, 1_024))
        }),
        #[cfg(feature = "logs")]
        (Scenario::RaftFsync, |load| {
            Box::pin(replicated_log::greenroom::commit_to_files(load, 1))
        }),
        #[cfg(feature = "logs")]
        (Scenario::RaftFsync64, |load| {
            Box::pin(replicated_log::greenroom::commit_to_files(load, 64))
        }),
        #[cfg(feature = "log-nodes")]
        (Scenario::RaftTls, |load| {
            Box::pin(replicated_log::multi_process::commit(load, 1))
        }),
        #[cfg(feature = "log-nodes")]
        (Scenario::RaftTls64, |load| {
            Box::pin(replicated_log::multi_process::commit(load, 64))
        }),
        #[cfg(feature = "log-nodes")]
        (Scenario::KvPut, |load| {
            Box::pin(kv::greenroom::run(load, Operation::Put, 1))
        }),
        #[cfg(feature = "log-nodes")]
        (Scenario::KvGet, |load| {
            Box::pin(kv::greenroom::run(load, Operation::Get, 1))
        }),
        #[cfg(feature = "log-nodes")]
        (Scenario::KvPutConns, |load| {
            Box::pin(kv::greenroom::run(load, Operation::Put, CLIENTS))
        }),
        #[cfg(feature = "log-nodes")]
        (Scenario::KvGetConns, |load| {
            Box::pin(kv::greenroom::run(load, Operation::Get, CLIENTS))
        }),
        #[cfg(feature = "log-nodes")]
        (Scenario::Failover, |load| {
            Box::pin(replicated_log::failover::bench_failover(load))
        }),
    ],
    single_task_only: &[],
    policies: pipelines::BENCHMARKS,
};

async fn tell(load: Load, senders: u64) -> RoundResult {
    let (tally, reports) = Tally::new(load.count());
    let system = Greenroom::new("bench");
    let sink = system.spawn("sink", move || Sink(tally.clone())).await?;
    harness::tell(load, senders, sink, reports, send_all).await
}

async fn send_all(sink: ActorRef<u64>, values: Range<u64>) -> Result<(), BoxError> {
    for value in values {
        sink.tell(value).await?;
    }
    Ok(())
}

async fn ask(load: Load) -> RoundResult {
    let system = Greenroom::new("bench");
    let adder = system.spawn("adder", Adder::default).await?;
    harness::ask(load, adder, ask_all).await
}

async fn ask_all(adder: ActorRef<Add>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = adder.ask(|reply| Add(value, reply)).await?;
    }
    Ok(sum)
}

async fn ping_pong(load: Load) -> RoundResult {
    let (tally, reports) = Tally::new(load.count() / 2);
    let system = Greenroom::new("bench");

    let player = Player {
        tally,
        total_messages: load.count(),
        peer: None,
    };
    let second_player = player.clone();
    let ping = system.spawn("ping", move || player.clone()).await?;
    let pong = system.spawn("pong", move || second_player.clone()).await?;
    ping.tell(PlayerMsg::SetPeer(pong.clone())).await?;

    pong.tell(PlayerMsg::SetPeer(ping.clone())).await?;
    let started = clock::now();
    ping.tell(PlayerMsg::Ball(0)).await?;
    reports.finish(started, load, 2).await
}

async fn spawn(load: Load) -> RoundResult {
    let system = Greenroom::new("bench");
    harness::spawn(load, |slots| populate(&system, slots)).await
}

async fn memory(load: Load) -> RoundResult {
    let system = Greenroom::new("bench");
    harness::memory(load, |slots| populate(&system, slots)).await
}

async fn populate(
    system: &Greenroom,
    mut slots: Slots<ActorRef<Add>>,
) -> Result<(Slots<ActorRef<Add>>, u64), BoxError> {
    let mut sum = 0;
    for (number, slot) in (0_u64..).zip(&mut slots) {
        let adder = system
            .spawn(format!("adder-{number}"), Adder::default)
            .await?;
        sum += adder.ask(|reply| Add(number, reply)).await?;
        *slot = Some(adder);
    }

    Ok((slots, sum))
}

struct Sink(Tally);

impl Actor for Sink {
    type Msg = u64;

    async fn handle(&mut self, value: u64, _: &mut Context<Self>) -> ActorResult {
        self.0.record(value);
        Ok(())
    }
}

#[derive(Default)]
struct Adder(Counter);

struct Add(u64, Reply<u64>);

impl Actor for Adder {
    type Msg = Add;

    async fn handle(&mut self, Add(value, reply): Add, _: &mut Context<Self>) -> ActorResult {
        reply.send(self.0.add(value));
        Ok(())
    }
}

#[derive(Clone)]
struct Player {
    tally: Tally,
    total_messages: u64,
    peer: Option<ActorRef<PlayerMsg>>,
}

enum PlayerMsg {
    SetPeer(ActorRef<Self>),
    Ball(u64),
}

impl Actor for Player {
    type Msg = PlayerMsg;

    async fn handle(&mut self, message: PlayerMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            PlayerMsg::SetPeer(peer) => self.peer = Some(peer),
            PlayerMsg::Ball(value) => {
                self.tally.record(value);
                if let Some(peer) = &self.peer
                    && value + 1 < self.total_messages
                {
                    peer.tell(PlayerMsg::Ball(value + 1)).await?;
                }
            }
        }

        Ok(())
    }
}
