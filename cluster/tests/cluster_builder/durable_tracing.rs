//! The trace context of a caller reaches the handler of a durable entity on any node.

use std::rc::Rc;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::testkit::run_cluster;
use greenroom_protocols::journal::MemoryStorage;
use tracing::{Instrument, Level, Span, info_span};

use crate::shop::VOTERS;

struct Probe;

#[entity(name = "probes", state = u8)]
impl Probe {
    #[message]
    fn span_id(&self) -> Option<u64> {
        Span::current().id().map(|id| id.into_u64())
    }
}

thread_local! {
    /// The span that was last linked to a caller on another node.
    static LINKED: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

#[test]
fn handler_runs_in_a_span_that_is_linked_to_its_remote_caller() {
    // With only one dispatcher, `tracing` lets another test's thread disable a callsite for all.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let subscriber = tracing_subscriber::fmt().with_max_level(Level::TRACE);
    let _guard = tracing::subscriber::set_default(subscriber.with_writer(std::io::sink).finish());
    run_cluster(1, async |test| {
        let start = async |name: &'static str| {
            test.set_dns(&format!("{name}:7000"), &[name]);
            let start = test.start(name, async move |system, node| {
                let node = node.trace_propagation(
                    |_| Some(format!("00-{:032x}-{:016x}-01", 1, 2)),
                    |span, _| LINKED.set(span.id().map(|id| id.into_u64())),
                );
                let builder = Cluster::builder()
                    .node_name(name)
                    .voters(VOTERS.map(|it| (it, format!("{it}:7000"))))
                    .storage(MemoryStorage::default(), MemoryStorage::default());
                let cluster = builder.configure_node(|_| node).start(&system).await;
                let cluster = cluster.unwrap();
                let probes = match name == VOTERS[0] {
                    true => cluster.durable_client::<Probe>().await,
                    false => cluster.durable::<Probe>(|_| Probe).await,
                };
                Rc::new((probes.unwrap(), cluster))
            });
            start.await
        };
        let nodes = join_all(VOTERS.map(start)).await;
        let call = nodes[0].0.get("a").span_id();
        let span = call.instrument(info_span!("request")).await.unwrap();
        assert!(span.is_some() && span == LINKED.get(), "{span:?}");
    });
}
