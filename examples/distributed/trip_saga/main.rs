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
//! It then kills the orchestrator with SIGKILL before and after each of its disk writes, and a new
//! process recovers the saga.

mod chart;
mod orchestrator;
mod service;

use std::collections::BTreeMap;
use std::error::Error;

use clap::Parser;
use greenroom_support::processes::{current_job, describe_crash_point};
use greenroom_support::script::{ScenarioArgs, ScenarioRunner};
use orchestrator::Job;
use service::{Fault, ServiceNode};

/// Books a trip as a saga, with optional fault injection.
#[derive(Parser)]
struct Args {
    /// Inject a fault into a service: `refuse`, `slow`, or `drop-reply`, which loses its first
    /// reply.
    #[arg(long = "fault", value_name = "SERVICE=FAULT", value_parser = service::parse_fault)]
    faults: Vec<(String, Fault)>,
    #[command(flatten)]
    scenario: ScenarioArgs,
}

const SERVICES: [&str; 4] = ["hotel", "flight", "car", "payment"];

type Faults = BTreeMap<String, Fault>;

/// Books a trip in a child process. If the process reaches `crash_point`, it is killed and a second
/// process recovers the saga. Returns whether the first process was killed.
async fn book(
    title: &str,
    faults: &Faults,
    crash_point: Option<u64>,
) -> Result<bool, Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    for name in SERVICES {
        nodes.push(ServiceNode::start(name, faults.get(name).copied()).await?);
    }
    let job = Job {
        dir: dir.path().to_owned(),
        services: nodes.iter().map(ServiceNode::name_and_address).collect(),
        crash_point,
    };
    let first_outcome = job.run().await?;
    let outcome = match &first_outcome {
        Some(outcome) => outcome.clone(),
        None => {
            let recovery_job = Job {
                crash_point: None,
                ..job
            };
            recovery_job
                .run()
                .await?
                .ok_or("the recovery process was killed unexpectedly")?
        }
    };
    let was_killed = first_outcome.is_none();
    if was_killed || crash_point.is_none() {
        println!("{title}: {outcome}");
    }
    let timelines: Vec<_> = nodes.iter().map(ServiceNode::timeline).collect();
    if crash_point.is_none() {
        chart::print(&timelines);
    }
    for timeline in &timelines {
        timeline.check(outcome == "completed")?;
    }
    Ok(was_killed)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(job) = current_job() {
        return orchestrator::run(&job).await;
    }
    let args = Args::parse();
    let mut script = ScenarioRunner::new(args.scenario);
    while script.next_round() {
        scenario(&args).await?;
    }
    Ok(())
}

async fn scenario(args: &Args) -> Result<(), Box<dyn Error>> {
    if !args.faults.is_empty() {
        let faults = args.faults.iter().cloned().collect();
        return book("trip", &faults, None).await.map(drop);
    }
    book("trip", &Faults::new(), None).await?;
    let refused = Faults::from([("payment".to_owned(), Fault::Refuse)]);
    book("trip with refused payment", &refused, None).await?;
    for (title, faults) in [
        ("trip", &Faults::new()),
        ("trip with refused payment", &refused),
    ] {
        for point in 0.. {
            let title = format!(
                "{title}, orchestrator killed {}",
                describe_crash_point(point)
            );
            if !book(&title, faults, Some(point)).await? {
                println!("tested {point} crash points");
                break;
            }
        }
    }
    println!("every trip was either completed or fully compensated");
    Ok(())
}
