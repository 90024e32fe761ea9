//! A saga without an orchestrator: a warehouse, a bank and a carrier each run their own step on
//! their own node, and learn the progress of the others.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example choreography
//! ```
//!
//! A copy needs `greenroom` with the feature `cluster`, `tokio` with `macros` and
//! `rt-multi-thread`, `futures` and `tempfile`.

use std::error::Error;
use std::io;
use std::net::TcpListener;

use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaOutcome, StepContext, StepError, StepGraphError};

/// Each node, and the step that it runs.
const SERVICES: [(&str, &str); 3] = [
    ("warehouse", "reserve"),
    ("bank", "pay"),
    ("carrier", "ship"),
];

/// Every node has the whole definition. Its input is the price in cents.
fn order(node: &'static str) -> Result<SagaDefinition<u64>, StepGraphError> {
    let act = |action: &'static str| {
        async move |step: StepContext<u64>| {
            let is_refused = action == "pay" && *step.input() > 10_000;
            let result = if is_refused { "refused" } else { "done" };
            println!("  {node}: {action} {}: {result}", step.id());

            if is_refused {
                return Err(StepError::confirmed_refusal("insufficient funds"));
            }
            Ok(())
        }
    };

    SagaDefinition::builder("order")
        .compensatable("reserve", [], act("reserve"), act("release"))
        .compensatable("pay", ["reserve"], act("pay"), act("refund"))
        .retriable("ship", ["pay"], act("ship"))
        .build()
}

/// Returns a free loopback address for each node. A real cluster has fixed addresses.
fn free_addresses(names: [&str; 3]) -> io::Result<Vec<(&str, String)>> {
    // The listeners stay open until the end, so that no port is chosen twice.
    let mut listeners = Vec::new();
    let mut addresses = Vec::new();
    for name in names {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        addresses.push((name, listener.local_addr()?.to_string()));
        listeners.push(listener);
    }

    Ok(addresses)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let voters = free_addresses(SERVICES.map(|(name, _)| name))?;
    let systems = SERVICES.map(|(name, _)| System::new(name));

    // The services start concurrently, because each waits for a majority of the voters.
    let starts = systems
        .iter()
        .zip(SERVICES)
        .map(async |(system, (name, step))| {
            // Systems with different names form one cluster only under an explicit name.
            let cluster = Cluster::builder()
                .cluster_name("shop")
                .node_name(name)
                .voters(voters.clone())
                .data_dir(directory.path().join(name))
                .start(system)
                .await?;
            let service = cluster
                .choreography("orders", order(name)?, &[step])
                .await?;
            Ok::<_, Box<dyn Error>>(service)
        });
    let services = futures::future::try_join_all(starts).await?;

    // Any service can start a saga.
    for (service, id, cents, expected) in [
        (&services[0], "book", 1_500, SagaOutcome::Completed),
        (&services[2], "piano", 900_000, SagaOutcome::Compensated),
    ] {
        let outcome = service.run(id, cents).await?;
        println!("{id}: {outcome:?}");
        if outcome != expected {
            return Err(format!("expected {expected:?}").into());
        }
    }

    futures::future::try_join_all(systems.iter().map(System::shutdown)).await?;
    Ok(())
}
