//! Which worker each routing strategy chooses, and when the choice is made.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use greenroom::prelude::*;
use tokio::sync::Semaphore;

/// Replies with its name, then blocks until it acquires a permit from `gate`.
struct Worker {
    gate: Arc<Semaphore>,
}

type NameRequest = Reply<String>;

impl Actor for Worker {
    type Msg = NameRequest;

    async fn handle(&mut self, reply: NameRequest, ctx: &mut Context<Self>) -> ActorResult {
        reply.send(ctx.path().name().to_owned());
        self.gate.acquire().await?.forget();
        Ok(())
    }
}

async fn spawn_least_loaded(system: &System, gate: &Arc<Semaphore>) -> Pool<NameRequest> {
    spawn_pool(system, gate, Routing::least_loaded()).await
}

async fn spawn_pool(
    system: &System,
    gate: &Arc<Semaphore>,
    routing: Routing<NameRequest>,
) -> Pool<NameRequest> {
    let gate = Arc::clone(gate);
    let factory = move || Worker {
        gate: Arc::clone(&gate),
    };
    let pool = system.pool("pool", 3, factory);
    pool.routing(routing).await.unwrap()
}

#[tokio::test]
async fn least_loaded_counts_the_current_message() {
    let system = System::new("test");
    let gate = Arc::new(Semaphore::new(0));
    let pool = spawn_least_loaded(&system, &gate).await;
    let mut names = BTreeSet::new();
    for _ in 0..3 {
        names.insert(pool.ask(|reply| reply).await.unwrap());
    }

    assert_eq!(names.len(), 3, "{names:?}");
    gate.add_permits(3);
    system.shutdown().await.unwrap();
}

#[tokio::test]
async fn least_loaded_counts_queued_messages() {
    let system = System::new("test");
    let gate = Arc::new(Semaphore::new(0));
    let pool = spawn_least_loaded(&system, &gate).await;
    for _ in 0..3 {
        pool.ask(|reply| reply).await.unwrap();
    }

    // All workers are busy, so six more asks should be spread two per worker.
    let asks: Vec<_> = (0..6).map(|_| pool.ask(|reply| reply)).collect();
    let (names, ()) = tokio::join!(join_all(asks), async { gate.add_permits(9) });
    for worker in 0..3 {
        let name = format!("worker-{worker}");
        let matching = names.iter().flatten().filter(|other| **other == name);
        assert_eq!(matching.count(), 2, "{names:?}");
    }

    system.shutdown().await.unwrap();
}

#[tokio::test]
async fn worker_is_chosen_when_ask_is_polled_not_when_created() {
    let system = System::new("test");
    let gate = Arc::new(Semaphore::new(3));
    let pool = spawn_least_loaded(&system, &gate).await;
    let asks: Vec<_> = (0..3).map(|_| pool.ask(|reply| reply)).collect();
    let names = join_all(asks).await;
    let names: BTreeSet<_> = names.into_iter().flatten().collect();
    assert_eq!(names.len(), 3, "{names:?}");

    system.shutdown().await.unwrap();
}

/// Sends `times` sequential asks and returns the name of the worker that handled each.
async fn worker_names(system: &System, routing: Routing<NameRequest>, times: usize) -> Vec<String> {
    let gate = Arc::new(Semaphore::new(times));
    let pool = spawn_pool(system, &gate, routing).await;
    let mut names = Vec::new();
    for _ in 0..times {
        names.push(pool.ask(|reply| reply).await.unwrap());
    }

    names
}

#[tokio::test]
async fn round_robin_cycles_through_workers() {
    let system = System::new("test");
    let names = worker_names(&system, Routing::round_robin(), 9).await;
    assert_eq!(names[..3].iter().collect::<BTreeSet<_>>().len(), 3);
    assert_eq!(names[3..], names[..6], "{names:?}");
    system.shutdown().await.unwrap();
}

#[tokio::test]
async fn random_routing_is_uniform_and_not_cyclic() {
    let system = System::builder("test").seed([7; 32]).build();
    let names = worker_names(&system, Routing::random(), 300).await;
    for worker in 0..3 {
        let name = format!("worker-{worker}");
        let count = names.iter().filter(|other| **other == name).count();
        assert!((70..=130).contains(&count), "{name}: {count}");
    }

    assert_ne!(names[3..], names[..297]);
    system.shutdown().await.unwrap();
}
