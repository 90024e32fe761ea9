//! The futures that a user's crate compiles. Their nesting counts toward its recursion limit.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use greenroom::cluster::backup::{force_new_cluster, restore};
use greenroom::crdt::GCounter;
use greenroom::durable::Projection;
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::replicated_log::KeyValue;
use greenroom::saga::Sagas;
use greenroom::two_phase::{Transaction, TransactionalTable};
use greenroom_cluster::{Cluster, ClusterExt};

use crate::components::transactions::Deposit;

struct Counter;

#[entity(name = "counters", state = u64)]
impl Counter {
    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() += amount;
    }
}

struct Idle;

#[actor(remote = "test/idle@1")]
impl Idle {
    #[message]
    fn ping(&mut self) {}
}

/// Defines a chain of functions, each of which awaits the next.
macro_rules! stack {
    ($first:ident $second:ident $($rest:ident)*) => {
        async fn $first(cluster: Cluster) {
            $second(cluster).await;
        }
        stack!($second $($rest)*);
    };
    ($last:ident) => {};
}

stack!(f1 f2 f3 f4 f5 f6 f7 f8 f9 f10 f11 f12 f13 f14 f15 f16 call_all);

/// Stands for an argument whose value does not matter.
fn any<T>() -> T {
    unreachable!("the futures are never polled")
}

async fn call_all(cluster: Cluster) {
    call_common(&cluster, any(), any()).await;
    call_components(&cluster).await;
    call_recovery(&cluster).await;
    pass_closures_that_own_a_client(&cluster, any());
}

async fn call_components(cluster: &Cluster) {
    drop(cluster.sharded_actors("idle", |_: &u32, _| Idle).await);
    drop(cluster.sharded_client::<u32, IdleMsg>("idle").await);
    drop(cluster.singleton("idle", |_| Idle).await);
    drop(cluster.durable_client::<Counter>().await);
    drop(cluster.project::<Counter>(any()).await);
    drop(cluster.saga_client::<(), ()>("sagas").await);
    drop(cluster.choreography::<(), ()>("sagas", any(), &[]).await);
    drop(any::<Transaction<'_>>().commit().await);

    let table = any::<Arc<TransactionalTable<Deposit>>>();
    drop(cluster.participant(any(), table).await);
    drop(cluster.consistent_log::<KeyValue>("log").await);
    drop(cluster.paxos::<u64>("register").await);
    drop(cluster.pbft::<KeyValue>("group", any()).await);
    drop(cluster.replicator::<u64, GCounter>("crdts", any()).await);

    drop(
        cluster
            .cache("cache", any(), |key: u64| ready(Ok(key)))
            .await,
    );
    drop(cluster.rate_limiter("limiter", any()).await);
}

fn pass_closures_that_own_a_client(cluster: &Cluster, client: &Arc<str>) {
    async fn call<T>(_client: &str) -> Result<T, Failure> {
        any()
    }

    let [feed, cache, pool, keyed] = [(); 4].map(|()| Arc::clone(client));
    let system = cluster.system();
    drop(Projection::<Counter>::at_least_once(
        "feed",
        async move |_| call(&feed).await,
    ));
    drop(cluster.cache("cache", any(), async move |_: u64| {
        call::<u64>(&cache).await
    }));

    drop(system.pool_async("pool", 1, async move || call::<Idle>(&pool).await));
    drop(system.keyed_actors_async("keyed", async move |_: u64| call::<Idle>(&keyed).await));
}

async fn call_recovery(cluster: &Cluster) {
    drop(cluster.backup(any(), tokio::io::sink()).await);
    drop(restore(std::io::empty(), "data", any(), 1).await);
    drop(force_new_cluster("data", 1).await);
}

async fn call_common(cluster: &Cluster, system: System, sagas: Sagas<()>) {
    drop(Cluster::builder().start(&system).await);
    drop(Node::builder("ann", "127.0.0.1:0").start(&system).await);
    drop(cluster.log::<KeyValue>("log").await);
    drop(cluster.sagas::<(), ()>("sagas", any()).await);
    drop(cluster.coordinator().await);
    drop(cluster.lock("lock").await);
    drop(cluster.election().await);
    drop(cluster.readiness().await);
    drop(cluster.inspect().await);

    if let Ok(counters) = cluster.durable(|_| Counter).await {
        drop(counters.get("ann").add(1).timeout(Duration::ZERO).await);
        drop(counters.keys(None, 1).await);
    }

    drop(sagas.start("id", ()).await);
    drop(sagas.run("id", ()).await);
    drop(system.shutdown_on_signal().await);
}

/// The size makes the compiler lay out all the futures, which is what can exceed the limit.
#[test]
fn entry_points_compile_below_a_deep_stack_of_async_functions() {
    fn size<F: Future + Send>(_: fn(Cluster) -> F) -> usize {
        size_of::<F>()
    }
    let size = size(f1);
    assert!(size < 32 << 10, "the future takes {size} bytes");
}
