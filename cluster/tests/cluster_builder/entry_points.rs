//! The futures that a user's crate compiles. Their nesting counts toward its recursion limit.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::replicated_log::KeyValue;
use greenroom::saga::{SagaDefinition, Sagas};
use greenroom_cluster::Cluster;

struct Counter;

#[entity(name = "counters", state = u64)]
impl Counter {
    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() += amount;
    }
}

/// Defines a chain of functions, each of which awaits the next.
macro_rules! stack {
    ($first:ident $second:ident $($rest:ident)*) => {
        async fn $first(node: Arguments) {
            $second(node).await;
        }
        stack!($second $($rest)*);
    };
    ($last:ident) => {};
}

type Arguments = (System, Cluster, SagaDefinition<(), ()>, Sagas<()>);

stack!(f1 f2 f3 f4 f5 f6 f7 f8 f9 f10 f11 f12 f13 f14 f15 f16 call_all);

async fn call_all((system, cluster, definition, sagas): Arguments) {
    drop(Cluster::builder().start(&system).await);
    drop(Node::builder("ann", "127.0.0.1:0").start(&system).await);
    drop(cluster.log::<KeyValue>("log").await);
    drop(cluster.sagas("sagas", definition).await);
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
    fn size<F: Future + Send>(_: fn(Arguments) -> F) -> usize {
        size_of::<F>()
    }
    let size = size(f1);
    assert!(size < 32 << 10, "the future takes {size} bytes");
}
