//! A saga that books a hotel, a flight and a car and then takes payment, each on its own node. The
//! trip is either completed or fully compensated, even if the orchestrator is killed.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example trip_saga
//! cargo run --release -p greenroom-examples --example trip_saga -- \
//!     --fault car=refuse --fault flight=drop-reply
//! ```
//!
//! The example prints a timeline for each service, with `█` for steps and `░` for compensations:
//!
//! ```text
//! trip with refused payment: compensated, because step `payment` was refused: sold out
//!   hotel    ███████████                                      ░░░░░░░░░░░  reserved, canceled
//!   flight               ███████████              ░░░░░░░░░░░              reserved, canceled
//!   car                  ███████████              ░░░░░░░░░░░              reserved, canceled
//!   payment                           ███████████                          refused
//! ```
//!
//! It then kills the orchestrator with SIGKILL before and after each call to a service, and a new
//! process recovers the saga.

mod chart;
mod orchestrator;
mod service;

use std::collections::BTreeMap;
use std::error::Error;

use clap::Parser;
use greenroom_launcher::{current_job, run_job};
use orchestrator::Job;
use service::{Fault, ServiceNode};

/// Books a trip as a saga, with optional fault injection.
#[derive(Parser)]
struct Args {
    /// Inject a fault into a service: `refuse`, `slow`, or `drop-reply`, which loses its first
    /// reply.
    #[arg(long = "fault", value_name = "SERVICE=FAULT", value_parser = service::parse_fault)]
    faults: Vec<(String, Fault)>,
}

const SERVICES: [&str; 4] = ["hotel", "flight", "car", "payment"];

type Faults = BTreeMap<String, Fault>;

/// Books a trip in a child process. If there is a `crash_point`, the process is killed there, and a
/// second one recovers the saga.
async fn book(
    title: &str,
    faults: &Faults,
    crash_point: Option<&str>,
) -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    for name in SERVICES {
        nodes.push(ServiceNode::start(name, faults.get(name).copied()).await?);
    }

    let job = |crash_point: Option<&str>| Job {
        dir: dir.path().to_owned(),
        services: nodes.iter().map(ServiceNode::name_and_address).collect(),
        crash_point: crash_point.map(str::to_owned),
    };

    if crash_point.is_some() {
        let outcome = run_job(&job(crash_point)).await?;
        if outcome.is_some() {
            return Err(format!("{title}: the crash point was not reached").into());
        }
    }

    let outcome = run_job(&job(None))
        .await?
        .ok_or("the orchestrator was killed unexpectedly")?;
    println!("{title}: {outcome}");

    let timelines: Vec<_> = nodes.iter().map(ServiceNode::timeline).collect();
    if crash_point.is_none() {
        chart::print(&timelines);
    }

    let is_booked = outcome == "completed";
    for timeline in &timelines {
        timeline.check(is_booked)?;
    }

    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(job) = current_job() {
        return orchestrator::run(&job).await;
    }

    let args = Args::parse();
    if !args.faults.is_empty() {
        let faults = args.faults.iter().cloned().collect();
        return book("trip", &faults, None).await;
    }

    book("trip", &Faults::new(), None).await?;

    let refused = Faults::from([("payment".to_owned(), Fault::Refuse)]);
    book("trip with refused payment", &refused, None).await?;

    for (action, services, faults) in [
        ("reserve", &SERVICES[..], &Faults::new()),
        ("cancel", &["flight", "car", "hotel"], &refused),
    ] {
        for service in services {
            for when in ["before", "after"] {
                let point = format!("{when} {service}.{action}");
                book(&format!("killed {point}"), faults, Some(&point)).await?;
            }
        }
    }

    println!("every trip was either completed or fully compensated");
    Ok(())
}
