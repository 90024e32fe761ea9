//! Durable entities in PostgreSQL.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::durable::{DurableConfig, Schedule};
use greenroom::prelude::*;
use greenroom_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::shop::{Deployment, VOTERS, eventually, start, wait_until_ready};

const ENTITIES: u32 = 8;
const ROUNDS: u64 = 30;
const BURST: u64 = 300;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The numbers of the messages that an entity has sent, and received from each sender.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Ledger {
    sent: u64,
    received: BTreeMap<u32, Vec<u64>>,
    ticks: u64,
}

struct Peer;

#[entity(name = "peers", key = u32, state = Ledger)]
impl Peer {
    /// Sends `count` messages to entity 0, and sets a timer.
    #[message]
    fn publish(&self, count: u64, ctx: &mut EntityContext<Self>) -> u64 {
        for _ in 0..count {
            ctx.state_mut().sent += 1;
            ctx.send::<Self>(&0).receive(*ctx.key(), ctx.state().sent);
        }
        let name = ctx.state().sent.to_string();
        ctx.set_timer(&name, Schedule::after(Duration::from_millis(50)))
            .tick();
        ctx.state().sent
    }

    #[message]
    fn receive(&self, from: u32, number: u64, ctx: &mut EntityContext<Self>) {
        ctx.state_mut()
            .received
            .entry(from)
            .or_default()
            .push(number);
    }

    #[message]
    fn tick(&self, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().ticks += 1;
    }

    #[message]
    fn poison(&self, ctx: &mut EntityContext<Self>) {
        ctx.send::<Self>(&0).refuse();
    }

    #[message]
    fn refuse(&self) -> Result<(), String> {
        Err("always".to_owned())
    }

    #[message]
    fn ledger(&self, ctx: &mut EntityContext<Self>) -> Ledger {
        ctx.state().clone()
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn messages_arrive_once_and_in_order_despite_a_database_crash_and_a_handoff() {
    let server = Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed");
    let (url, mut deployment) = (server.connection_string(), Deployment::default());
    let nodes = join_all(VOTERS.map(|name| start(deployment.builder(name).postgres(&url)))).await;
    let config = DurableConfig {
        max_attempts: 2,
        ..DurableConfig::default()
    };
    let handles = join_all(
        nodes
            .iter()
            .map(|it| it.durable_with(config.clone(), |_| Peer)),
    )
    .await;
    let peers = handles[0].as_ref().unwrap();
    wait_until_ready(&nodes).await;
    peers
        .get(&ENTITIES)
        .poison()
        .timeout(TIMEOUT)
        .await
        .unwrap();

    let load = join_all((0..ENTITIES).map(async |key| {
        let mut expected = 0;
        for round in 0..ROUNDS {
            let count = if (key, round) == (1, 5) { BURST } else { 1 };
            expected += count;
            let sent = peers.get(&key).publish(count).timeout(TIMEOUT);
            assert_eq!(sent.await, Ok(expected), "entity {key}");
            sleep(Duration::from_millis(30)).await;
        }
        expected
    }));
    let faults = async {
        let sent = async || peers.get(&1).ledger().timeout(TIMEOUT).await.unwrap().sent;
        eventually("the burst is sent", async || sent().await > BURST).await;
        server.kill();
        server.start_process();
        _ = nodes[2].system().shutdown().await;
    };
    let (sent, ()) = join(load, faults).await;

    let ledger = async |key| peers.get(&key).ledger().timeout(TIMEOUT).await.unwrap();
    let expected: BTreeMap<_, Vec<_>> = (0..)
        .zip(sent.iter().map(|it| (1..=*it).collect()))
        .collect();
    let count = |lists: &BTreeMap<u32, Vec<u64>>| lists.values().map(Vec::len).sum::<usize>();
    eventually("all have arrived", async || {
        count(&ledger(0).await.received) >= count(&expected)
    })
    .await;
    assert_eq!(ledger(0).await.received, expected);
    for key in 0..ENTITIES {
        eventually("all timers have fired", async || {
            ledger(key).await.ticks >= ROUNDS
        })
        .await;
        assert_eq!(ledger(key).await.ticks, ROUNDS);
    }
    let runtime = nodes[1].entity_runtime().await.unwrap();
    eventually("the poison is parked", async || {
        !runtime.parked(9).await.unwrap().is_empty()
    })
    .await;
    let parked = runtime.parked(9).await.unwrap();
    assert_eq!((parked.len(), &*parked[0].from), (1, "peers/8"));
    assert_eq!(runtime.discard_parked(&parked[0].id).await, Ok(true));
    assert_eq!(runtime.parked(9).await, Ok(Vec::new()));
    join_all(nodes.iter().map(|node| node.system().shutdown())).await;
}
