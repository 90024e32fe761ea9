//! Adapter for kameo's remote actors, which use libp2p and a distributed hash table for lookup.

use std::future::pending;
use std::ops::Range;
use std::time::Duration;

use ::kameo::Actor;
use ::kameo::RemoteActor;
use ::kameo::actor::{RemoteActorRef, Spawn as _};
use ::kameo::message::{Context, Message};
use ::kameo::remote::{Behaviour, messaging};
use ::kameo::remote_message;
use futures::StreamExt as _;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, Swarm, SwarmBuilder, noise, tcp, yamux};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{BODY_SIZE, CONCURRENT_ASKS, LatencyRecorder, ServerProcess, Total, timed, total};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::systems::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};
use crate::tally::Counter;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "kameo_remote",
    kind: SystemKind::Remote,
    capacity: || Capacity::Messages(64),
    setup: "libp2p over TCP with noise and yamux; `tell(..).send_ack().await`, which \
            waits for each acknowledgment; at most 50,000 tells",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::RemoteTell, |load| {
            Box::pin(tell(load.capped_at(50_000)))
        }),
        (Scenario::RemoteTell1k, |load| {
            Box::pin(tell_1k(load.capped_at(50_000)))
        }),
        (Scenario::RemoteAsk, |load| Box::pin(ask(load, 1))),
        (Scenario::RemoteAsk64, |load| {
            Box::pin(ask(load, CONCURRENT_ASKS))
        }),
    ],
    single_task_only: &[],
    policies: &[],
};

#[derive(Actor, RemoteActor, Default)]
struct Adder(Counter);

#[derive(Serialize, Deserialize)]
struct Add(u64);

#[derive(Serialize, Deserialize)]
struct AddText(u64, String);

#[derive(Serialize, Deserialize)]
struct AddAndGet(u64);

#[derive(Serialize, Deserialize)]
struct GetTotal;

#[remote_message]
impl Message<Add> for Adder {
    type Reply = ();

    async fn handle(&mut self, Add(value): Add, _: &mut Context<Self, ()>) {
        self.0.add(value);
    }
}

#[remote_message]
impl Message<AddText> for Adder {
    type Reply = ();

    async fn handle(&mut self, AddText(value, _): AddText, _: &mut Context<Self, ()>) {
        self.0.add(value);
    }
}

#[remote_message]
impl Message<AddAndGet> for Adder {
    type Reply = u64;

    async fn handle(&mut self, AddAndGet(value): AddAndGet, _: &mut Context<Self, u64>) -> u64 {
        self.0.add(value)
    }
}

#[remote_message]
impl Message<GetTotal> for Adder {
    type Reply = Total;

    async fn handle(&mut self, _: GetTotal, _: &mut Context<Self, Total>) -> Total {
        total(self.0)
    }
}

/// Starts a libp2p swarm and returns it with its listen address.
async fn start_swarm() -> Result<(Swarm<Behaviour>, Multiaddr), BoxError> {
    let (tcp, noise) = (tcp::Config::default().nodelay(true), noise::Config::new);
    let mut swarm = SwarmBuilder::with_new_identity()
        .with_tokio()
        .with_tcp(tcp, noise, yamux::Config::default)?
        .with_behaviour(|key| {
            Behaviour::new(key.public().to_peer_id(), messaging::Config::default())
        })?
        .with_swarm_config(|config| config.with_idle_connection_timeout(Duration::from_secs(600)))
        .build();
    swarm.behaviour().try_init_global()?;
    swarm.listen_on("/ip4/127.0.0.1/tcp/0".parse()?)?;
    loop {
        if let SwarmEvent::NewListenAddr { address, .. } = swarm.select_next_some().await {
            // Without an external address, the node queries the DHT but does not answer queries.
            swarm.add_external_address(address.clone());
            let address = address.with_p2p(*swarm.local_peer_id());
            return Ok((
                swarm,
                address.map_err(|address| format!("{address} has a different peer id"))?,
            ));
        }
    }
}

fn spawn_swarm_loop(mut swarm: Swarm<Behaviour>) {
    tokio::spawn(async move {
        loop {
            let event = swarm.select_next_some().await;
            if let SwarmEvent::ConnectionEstablished {
                peer_id, endpoint, ..
            } = event
            {
                swarm.add_peer_address(peer_id, endpoint.get_remote_address().clone());
            }
        }
    });
}

pub(super) async fn serve() -> Result<(), BoxError> {
    let (swarm, address) = start_swarm().await?;
    spawn_swarm_loop(swarm);
    let adder = Adder::spawn(Adder::default());
    println!("{address}");
    // Registration can fail until a peer has connected.
    while adder.register("adder").await.is_err() {
        sleep(Duration::from_millis(50)).await;
    }
    pending().await
}

async fn with_adder<Fut: Future<Output = Result<(), BoxError>>>(
    load: Load,
    work: impl FnOnce(RemoteActorRef<Adder>) -> Fut,
) -> RoundResult {
    let server = ServerProcess::spawn("kameo_remote")?;
    let (mut swarm, _) = start_swarm().await?;
    let address: Multiaddr = server.address.parse()?;
    swarm.dial(address)?;
    spawn_swarm_loop(swarm);
    let adder = loop {
        if let Ok(Some(adder)) = RemoteActorRef::<Adder>::lookup("adder").await {
            break adder;
        }
        sleep(Duration::from_millis(10)).await;
    };
    timed(load, async {
        work(adder.clone()).await?;
        Ok(adder.ask(&GetTotal).await?)
    })
    .await
}

async fn tell(load: Load) -> RoundResult {
    with_adder(load, async |adder| {
        for value in load.values() {
            adder.tell(&Add(value)).send_ack().await?;
        }
        Ok(())
    })
    .await
}

async fn tell_1k(load: Load) -> RoundResult {
    with_adder(load, async |adder| {
        let text = "x".repeat(BODY_SIZE);
        for value in load.values() {
            adder.tell(&AddText(value, text.clone())).send_ack().await?;
        }
        Ok(())
    })
    .await
}

async fn ask_all(
    adder: RemoteActorRef<Adder>,
    values: Range<u64>,
    latencies: LatencyRecorder,
) -> Result<(), BoxError> {
    let ask_one = async |value| Ok(adder.ask(&AddAndGet(value)).await.map(drop)?);
    latencies.ask_sequentially(values, ask_one).await
}

async fn ask(load: Load, concurrency: u64) -> RoundResult {
    let latencies = LatencyRecorder::new()?;
    let result = with_adder(load, async |adder| {
        let asker = |range, latencies| ask_all(adder.clone(), range, latencies);
        latencies.ask_concurrently(load, concurrency, asker).await
    });
    latencies.attach_percentiles(result.await)
}
