//! Adapter for greenroom's remote actors, over TCP with mutual TLS.

use std::future::pending;
use std::ops::Range;

use ::greenroom::System as Greenroom;
use ::greenroom::prelude::*;
use ::greenroom::remote::{Node, TlsIdentity};

use super::{
    BODY_SIZE, CONCURRENT_ASKS, LatencyRecorder, ServerProcess, Total, identity, timed, total,
};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::Load;
use crate::tally::Counter;

#[derive(Default)]
struct Adder(Counter);

#[actor(remote = "compare/adder@1")]
impl Adder {
    #[message]
    fn add(&mut self, value: u64) {
        self.0.add(value);
    }

    #[message]
    fn add_text(&mut self, value: u64, _text: String) {
        self.0.add(value);
    }

    #[message]
    fn add_and_get(&mut self, value: u64) -> u64 {
        self.0.add(value)
    }

    #[message]
    fn total(&mut self) -> Total {
        total(self.0)
    }
}

pub(super) async fn serve(identity: TlsIdentity) -> Result<(), BoxError> {
    let system = Greenroom::new("server");
    let adder = system.spawn("adder", Adder::default).await?;
    let node = Node::builder("server", "127.0.0.1:0").tls(identity);
    let node = node.start(&system).await?;
    node.publish("adder", &adder);
    println!("{}", node.address());

    pending().await
}

/// Times `work` against an actor in a child process, and kills the process afterwards.
async fn with_adder<Fut: Future<Output = Result<Total, BoxError>>>(
    load: Load,
    work: impl FnOnce(ActorRef<AdderMsg>) -> Fut,
) -> RoundResult {
    let server = ServerProcess::spawn("greenroom")?;
    let system = Greenroom::new("client");
    let node = Node::builder("client", "127.0.0.1:0").tls(identity(&server));
    let node = node.start(&system).await?;
    let peer = node.connect(server.address.clone()).await?;
    let adder = peer.lookup("adder").await?;
    timed(load, work(adder)).await
}

pub(in super::super) async fn tell(load: Load) -> RoundResult {
    with_adder(load, async |adder| {
        for value in load.values() {
            adder.add(value).await?;
        }
        Ok(adder.total().await?)
    })
    .await
}

pub(in super::super) async fn tell_1k(load: Load) -> RoundResult {
    with_adder(load, async |adder| {
        let text = "x".repeat(BODY_SIZE);
        for value in load.values() {
            adder.add_text(value, text.clone()).await?;
        }
        Ok(adder.total().await?)
    })
    .await
}

async fn ask_all(
    adder: ActorRef<AdderMsg>,
    values: Range<u64>,
    latencies: LatencyRecorder,
) -> Result<(), BoxError> {
    let ask_one = async |value| Ok(adder.add_and_get(value).await.map(drop)?);
    latencies.ask_sequentially(values, ask_one).await
}

pub(in super::super) async fn ask(load: Load, concurrency: u64) -> RoundResult {
    let latencies = LatencyRecorder::new()?;
    let result = with_adder(load, async |adder| {
        let asker = |range, latencies| ask_all(adder.clone(), range, latencies);
        latencies.ask_concurrently(load, concurrency, asker).await?;
        Ok(adder.total().await?)
    });
    latencies.attach_percentiles(result.await)
}

pub(in super::super) async fn ask_64(load: Load) -> RoundResult {
    ask(load, CONCURRENT_ASKS).await
}
