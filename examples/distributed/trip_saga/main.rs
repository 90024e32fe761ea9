//! A trip: a hotel, a flight, a car, and then the payment, each at a node of its own. Either all of
//! it is booked, or nothing is left of it, also when who books it is killed.
//!
//! ```sh
//! cargo run --release --example trip_saga
//! cargo run --release --example trip_saga -- --fault car=refuses --fault flight=silent
//! ```
//!
//! It prints what each service did when, with `█` for what was done and `░` for what was undone:
//!
//! ```text
//! a trip, and the payment refuses: compensated
//!   hotel    ███████████                                      ░░░░░░░░░░░  reserved, cancelled
//!   flight               ███████████              ░░░░░░░░░░░              reserved, cancelled
//!   car                  ███████████              ░░░░░░░░░░░              reserved, cancelled
//!   payment                           ███████████                          refused
//! ```
//!
//! Then who books it is killed before and after each of its writes to the disk, by a real SIGKILL,
//! and another process goes on.

mod chart;
mod orchestrator;
mod service;

use std::collections::BTreeMap;
use std::error::Error;

use clap::Parser;
use greenroom_support::processes::{current_job, describe_crash_point};
use orchestrator::Job;
use service::{Fault, ServiceNode};

/// Books a trip, with these faults.
#[derive(Parser)]
struct Args {
    /// What a service does wrong: `SERVICE=refuses`, `=slow`, or `=silent`, if its first answer is
    /// lost.
    #[arg(long = "fault", value_name = "SERVICE=FAULT", value_parser = service::parse_fault)]
    faults: Vec<(String, Fault)>,
    /// As every example has it: there is nothing here that waits for people.
    #[arg(long)]
    headless: bool,
}

const SERVICES: [&str; 4] = ["hotel", "flight", "car", "payment"];

type Faults = BTreeMap<String, Fault>;

/// Books a trip, by a process that is killed at this point, if it gets there, and another one that
/// goes on for it. False if nothing was killed.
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
                .ok_or("a process has died by itself")?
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
    if !args.faults.is_empty() {
        let faults = args.faults.into_iter().collect();
        return book("a trip", &faults, None).await.map(drop);
    }
    book("a trip", &Faults::new(), None).await?;
    let refused = Faults::from([("payment".to_owned(), Fault::Refuse)]);
    book("a trip, and the payment refuses", &refused, None).await?;
    for (title, faults) in [
        ("a trip", &Faults::new()),
        ("one that is refused", &refused),
    ] {
        for point in 0.. {
            let title = format!(
                "{title}, its planner killed {}",
                describe_crash_point(point)
            );
            if !book(&title, faults, Some(point)).await? {
                println!("it was killed at each of {point} points");
                break;
            }
        }
    }
    println!("each trip was booked as a whole, or nothing is left of it");
    Ok(())
}
