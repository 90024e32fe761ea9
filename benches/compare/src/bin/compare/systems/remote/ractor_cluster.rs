//! Adapter for ractor_cluster, which exposes process groups to connected nodes over plain TCP.

use std::future::pending;
use std::net::TcpListener;
use std::ops::Range;
use std::time::Duration;

use ::ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call_t, pg};
use ::ractor_cluster::{NodeServer, NodeServerMessage, RactorClusterMessage, client_connect};
use tokio::time::sleep;

use super::{BODY_SIZE, CONCURRENT_ASKS, LatencyRecorder, ServerProcess, Total, timed, total};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::systems::{
    CALL_TIMEOUT, Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio,
};
use crate::tally::Counter;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "ractor_cluster",
    kind: SystemKind::Remote,
    capacity: || Capacity::Unbounded,
    setup: "`cast`, which never waits; `call_t!` with 5 s; plain TCP with a cookie",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::RemoteTell, |load| Box::pin(tell(load))),
        (Scenario::RemoteTell1k, |load| Box::pin(tell_1k(load))),
        (Scenario::RemoteAsk, |load| Box::pin(ask(load, 1))),
        (Scenario::RemoteAsk64, |load| {
            Box::pin(ask(load, CONCURRENT_ASKS))
        }),
    ],
    single_task_only: &[],
    policies: &[],
};

/// The process group in which the client finds the actor.
const GROUP: &str = "adders";

#[derive(RactorClusterMessage)]
enum AdderMsg {
    Add(u64),
    AddText(u64, String),
    #[rpc]
    AddAndGet(u64, RpcReplyPort<u64>),
    #[rpc]
    GetCount(RpcReplyPort<u64>),
    #[rpc]
    GetSum(RpcReplyPort<u64>),
}

struct Adder;

impl Actor for Adder {
    type Msg = AdderMsg;
    type State = Counter;
    type Arguments = ();

    async fn pre_start(
        &self,
        _: ActorRef<AdderMsg>,
        (): (),
    ) -> Result<Counter, ActorProcessingErr> {
        Ok(Counter::default())
    }

    async fn handle(
        &self,
        _: ActorRef<AdderMsg>,
        message: AdderMsg,
        counter: &mut Counter,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AdderMsg::Add(value) | AdderMsg::AddText(value, _) => {
                counter.add(value);
            }
            AdderMsg::AddAndGet(value, reply) => reply.send(counter.add(value))?,
            AdderMsg::GetCount(reply) => reply.send(total(*counter).0)?,
            AdderMsg::GetSum(reply) => reply.send(total(*counter).1)?,
        }

        Ok(())
    }
}

async fn start_node(name: &str, port: u16) -> Result<ActorRef<NodeServerMessage>, BoxError> {
    let cookie = "cookie".to_owned();
    let host = "localhost".to_owned();
    let server = NodeServer::new(port, cookie, name.to_owned(), host, None, None);
    let (server, _) = Actor::spawn(None, server, ()).await?;
    Ok(server)
}

pub(super) async fn serve() -> Result<(), BoxError> {
    let (adder, _) = Actor::spawn(None, Adder, ()).await?;
    pg::join(GROUP.to_owned(), vec![adder.get_cell()]);

    // `NodeServer` does not report an ephemeral port, so pick one that is currently free.
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let _server = start_node("server", port).await?;
    println!("127.0.0.1:{port}");
    pending().await
}

async fn with_adder<Fut: Future<Output = Result<(), BoxError>>>(
    load: Load,
    work: impl FnOnce(ActorRef<AdderMsg>) -> Fut,
) -> RoundResult {
    let remote = ServerProcess::spawn("ractor_cluster")?;
    let server = start_node("client", 0).await?;
    while client_connect(&server, &*remote.address).await.is_err() {
        // The server is not listening yet.
        sleep(Duration::from_millis(10)).await;
    }

    let group = GROUP.to_owned();
    let adder: ActorRef<AdderMsg> = loop {
        if let Some(member) = pg::get_members(&group).pop() {
            break member.into();
        }
        sleep(Duration::from_millis(10)).await;
    };

    let timeout_ms = CALL_TIMEOUT.as_millis() as u64 * 100;
    timed(load, async {
        work(adder.clone()).await?;
        let messages = call_t!(adder, AdderMsg::GetCount, timeout_ms)?;
        Ok((messages, call_t!(adder, AdderMsg::GetSum, timeout_ms)?)) as Result<Total, BoxError>
    })
    .await
}

async fn tell(load: Load) -> RoundResult {
    with_adder(load, async |adder| {
        for value in load.values() {
            adder.cast(AdderMsg::Add(value))?;
        }
        Ok(())
    })
    .await
}

async fn tell_1k(load: Load) -> RoundResult {
    with_adder(load, async |adder| {
        let text = "x".repeat(BODY_SIZE);
        for value in load.values() {
            adder.cast(AdderMsg::AddText(value, text.clone()))?;
        }
        Ok(())
    })
    .await
}

async fn ask_all(
    adder: ActorRef<AdderMsg>,
    values: Range<u64>,
    latencies: LatencyRecorder,
) -> Result<(), BoxError> {
    let ask_one = async |value| {
        call_t!(
            adder,
            AdderMsg::AddAndGet,
            CALL_TIMEOUT.as_millis() as u64,
            value
        )?;
        Ok(())
    };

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
