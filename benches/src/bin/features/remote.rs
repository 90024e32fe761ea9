//! Messages to a second node in the same process, over TLS on the loopback interface.

use futures::StreamExt;
use greenroom::SlowSubscriber;
use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteStream};
use greenroom_benches::{BoxError, check_eq};

use crate::by_hand::{Sum, SumCalls, SumMsg};
use crate::codec::{Reading, bytes, readings};
use crate::harness::{Case, Prepared, Side};

pub const CASES: &[Case] = &[
    Case {
        name: "remote_bytes",
        sizes: [1_000, 1_000_000],
        unit: "bytes",
        baseline: "a `String` of that size",
        prepare: |system, size| Box::pin(remote_bytes(system, size)),
    },
    Case {
        name: "remote_floats",
        sizes: [1_000, 400_000],
        unit: "bytes",
        baseline: "a `String` of that size",
        prepare: |system, size| Box::pin(remote_floats(system, size)),
    },
    Case {
        name: "remote_structs",
        sizes: [1, 1_000],
        unit: "structs",
        baseline: "JSON in a `String`",
        prepare: |system, size| Box::pin(remote_structs(system, size)),
    },
    Case {
        name: "remote_stream",
        sizes: [10, 10_000],
        unit: "items",
        baseline: "remote tells",
        prepare: |system, size| Box::pin(remote_stream(system, size)),
    },
    Case {
        name: "remote_topic",
        sizes: [10, 10_000],
        unit: "messages",
        baseline: "remote tells",
        prepare: |system, size| Box::pin(remote_topic(system, size)),
    },
];

struct Store;

#[actor(remote = "features/store@1")]
impl Store {
    #[message]
    fn text(&mut self, text: String) -> u64 {
        text.len() as u64
    }

    #[message]
    fn bytes(&mut self, bytes: Vec<u8>) -> u64 {
        bytes.len() as u64
    }

    #[message]
    fn floats(&mut self, floats: Vec<f32>) -> u64 {
        floats.len() as u64
    }

    #[message]
    fn readings(&mut self, readings: Vec<Reading>) -> u64 {
        readings.len() as u64
    }

    #[message]
    fn json(&mut self, text: String) -> Option<u64> {
        let readings: Vec<Reading> = serde_json::from_str(&text).ok()?;
        Some(readings.len() as u64)
    }

    #[message]
    fn numbers(&mut self, count: u64) -> RemoteStream<u64> {
        RemoteStream::new(futures::stream::iter(0..count))
    }
}

/// The actors of the other node, which runs until the runtime ends.
#[derive(Clone)]
struct Server {
    store: ActorRef<StoreMsg>,
    sum: ActorRef<SumMsg>,
    client: Node,
    node: Node,
    system: System,
}

async fn connect(client: &System) -> Result<Server, BoxError> {
    let system = System::new("server");
    let node = Node::builder("server", "127.0.0.1:0")
        .start(&system)
        .await?;
    node.publish("store", &system.spawn_value(Store).await?);
    node.publish("sum", &system.spawn("sum", Sum::default).await?);

    let client = Node::builder("client", "127.0.0.1:0").start(client).await?;
    let peer = client.connect(node.address()).await?;
    Ok(Server {
        store: peer.lookup("store").await?,
        sum: peer.lookup("sum").await?,
        client,
        node,
        system,
    })
}

/// Returns a side that sends copies of `value`, and expects `len` in reply.
fn copies<T: Clone + Send + Sync + 'static>(
    server: &Server,
    value: T,
    len: u64,
    message: fn(T, Reply<u64>) -> StoreMsg,
) -> Side {
    Side::new(server.clone(), move |server, count| {
        let value = value.clone();
        async move {
            for _ in 0..count {
                let ask = server.store.ask(|reply| message(value.clone(), reply));
                check_eq("length", ask.await?, len)?;
            }
            Ok(())
        }
    })
}

fn texts(server: &Server, len: u64) -> Side {
    copies(server, "x".repeat(len as usize), len, StoreMsg::Text)
}

fn tells(server: Server, size: u64) -> Side {
    let side = Side::new(server, move |server, count| async move {
        for _ in 0..count {
            for _ in 0..size {
                server.sum.add(1).await?;
            }
            check_eq("tells", server.sum.take().await?, size)?;
        }
        Ok(())
    });
    side.per(size)
}

async fn remote_bytes(system: System, size: u64) -> Prepared {
    let server = connect(&system).await?;
    Ok([
        copies(&server, bytes(size), size, StoreMsg::Bytes),
        texts(&server, size),
    ])
}

async fn remote_floats(system: System, size: u64) -> Prepared {
    let server = connect(&system).await?;
    let len = size / 4;
    let floats = (0..len).map(|index| index as f32 / 7.0).collect();
    Ok([
        copies(&server, floats, len, StoreMsg::Floats),
        texts(&server, size),
    ])
}

async fn remote_structs(system: System, size: u64) -> Prepared {
    let server = connect(&system).await?;
    let ours = copies(&server, readings(size), size, StoreMsg::Readings);

    let baseline = Side::new(
        (server, readings(size)),
        move |(server, readings), count| async move {
            for _ in 0..count {
                // The other side gives a copy away too.
                let text = serde_json::to_string(&readings.clone())?;
                check_eq("length", server.store.json(text).await?.unwrap_or(0), size)?;
            }
            Ok(())
        },
    );
    Ok([ours, baseline])
}

async fn remote_stream(system: System, size: u64) -> Prepared {
    let server = connect(&system).await?;
    let ours = Side::new(server.clone(), move |server, count| async move {
        for _ in 0..count {
            let items = server.store.numbers(size).await?.count().await;
            check_eq("items", items as u64, size)?;
        }
        Ok(())
    });
    Ok([ours.per(size), tells(server, size)])
}

async fn remote_topic(system: System, size: u64) -> Prepared {
    let server = connect(&system).await?;
    let sender = system.topic::<u64>("numbers")?;
    let received = server.system.topic::<u64>("numbers")?;
    server
        .node
        .share_topic(&received, SlowSubscriber::Wait)
        .await?;
    server
        .client
        .share_topic(&sender, SlowSubscriber::Wait)
        .await?;

    let sum = server.system.spawn_value(Sum::default()).await?;
    received.subscribe(&sum.adapt(SumMsg::Add), SlowSubscriber::Wait);

    let ours = Side::new((sender, sum), move |(topic, sum), count| async move {
        for _ in 0..count {
            for _ in 0..size {
                check_eq("peers", topic.publish(1).await.delivered as u64, 1)?;
            }
        }

        // A topic tells its publisher nothing about the other node.
        let mut total = 0;
        while total < count * size {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            total += sum.take().await?;
        }
        check_eq("deliveries", total, count * size)
    });
    Ok([ours.per(size), tells(server, size)])
}
