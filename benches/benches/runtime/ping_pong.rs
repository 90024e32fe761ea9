//! Ping-pong: two actors exchange messages, with one message in flight at a time.

use std::time::Duration;

use criterion::{Criterion, Throughput};
use greenroom::prelude::*;
use greenroom_benches::{BenchRuntime, BoxError, Count, check_eq, clock};

/// Must be even, so that the last message goes to the actor that started the round.
const MESSAGES_PER_ROUND: u64 = 50_000;

/// Limit for detecting a hung round. A round normally takes milliseconds, longer in debug builds.
const ROUND_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn bench(criterion: &mut Criterion) {
    let runtime = BenchRuntime::new();
    let mut group = criterion.benchmark_group("ping_pong");
    group.throughput(Throughput::Elements(MESSAGES_PER_ROUND));
    group.bench_function("2_actors", |bencher| {
        bencher.iter_custom(|rounds| runtime.run(measure_ping_pong(rounds)));
    });
    group.finish();
}

async fn measure_ping_pong(rounds: u64) -> Result<Duration, BoxError> {
    let system = System::new("ping-pong");
    let ping = system.spawn("ping", Player::default).await?;
    let pong = system.spawn("pong", Player::default).await?;
    ping.tell(PlayerMsg::SetPeer(pong.clone())).await?;
    pong.tell(PlayerMsg::SetPeer(ping.clone())).await?;

    let expected = Count::from_range(0..MESSAGES_PER_ROUND);
    let mut elapsed = Duration::ZERO;
    for _ in 0..rounds {
        let started = clock::now();
        ping.ask(PlayerMsg::Start).timeout(ROUND_TIMEOUT).await?;
        elapsed += clock::now().duration_since(started);

        let ping_count = ping.ask(PlayerMsg::Take).await?;
        let pong_count = pong.ask(PlayerMsg::Take).await?;
        ping_count.merge(pong_count).verify(expected)?;

        check_eq(
            "messages received by one player",
            ping_count.messages(),
            MESSAGES_PER_ROUND / 2,
        )?;
    }

    system.shutdown().await?;
    Ok(elapsed)
}

enum PlayerMsg {
    SetPeer(ActorRef<Self>),
    /// Starts a round. The reply is sent when the last ball arrives.
    Start(Reply<()>),
    /// A ball, with the number of balls still to be sent.
    Ball(u64),
    Take(Reply<Count>),
}

#[derive(Default)]
struct Player {
    peer: Option<ActorRef<PlayerMsg>>,
    on_finish: Option<Reply<()>>,
    received: Count,
}

impl Player {
    async fn send_ball(&self, remaining: u64) -> ActorResult {
        let peer = self.peer.as_ref();
        let peer = peer.ok_or_else(|| Failure::message("no peer is set"))?;
        peer.tell(PlayerMsg::Ball(remaining)).await?;
        Ok(())
    }
}

impl Actor for Player {
    type Msg = PlayerMsg;

    async fn handle(&mut self, message: PlayerMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            PlayerMsg::SetPeer(peer) => self.peer = Some(peer),
            PlayerMsg::Start(reply) => {
                self.on_finish = Some(reply);
                self.send_ball(MESSAGES_PER_ROUND - 1).await?;
            }
            PlayerMsg::Ball(remaining) => {
                self.received.add(remaining);
                if remaining > 0 {
                    self.send_ball(remaining - 1).await?;
                } else {
                    let on_finish = self.on_finish.take();
                    let on_finish =
                        on_finish.ok_or_else(|| Failure::message("wrong player got last ball"))?;
                    on_finish.send(());
                }
            }
            PlayerMsg::Take(reply) => reply.send(std::mem::take(&mut self.received)),
        }

        Ok(())
    }
}
