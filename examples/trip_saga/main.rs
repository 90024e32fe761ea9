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
mod planner;
mod service;

use std::collections::BTreeMap;
use std::error::Error;

use clap::Parser;
use greenroom_support::processes::{job, moment};
use planner::Job;
use service::{Fault, Place};

/// Books a trip, with these faults.
#[derive(Parser)]
struct Args {
    /// What a service does wrong: `SERVICE=refuses`, `=slow`, or `=silent`, if its first answer is
    /// lost.
    #[arg(long = "fault", value_name = "SERVICE=FAULT", value_parser = service::fault)]
    faults: Vec<(String, Fault)>,
    /// As every example has it: there is nothing here that waits for people.
    #[arg(long)]
    headless: bool,
}

const SERVICES: [&str; 4] = ["hotel", "flight", "car", "payment"];

type Faults = BTreeMap<String, Fault>;

/// Books a trip, by a process that is killed at this point, if it gets there, and another one that
/// goes on for it. False if nothing was killed.
async fn book(title: &str, faults: &Faults, death: Option<u64>) -> Result<bool, Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let mut places = Vec::new();
    for name in SERVICES {
        places.push(Place::open(name, faults.get(name).copied()).await?);
    }
    let job = Job {
        folder: folder.path().to_owned(),
        services: places.iter().map(Place::address).collect(),
        death,
    };
    let first = job.run().await?;
    let end = match &first {
        Some(end) => end.clone(),
        None => {
            let next = Job { death: None, ..job };
            next.run().await?.ok_or("a process has died by itself")?
        }
    };
    let was_killed = first.is_none();
    if was_killed || death.is_none() {
        println!("{title}: {end}");
    }
    let diaries: Vec<_> = places.iter().map(Place::diary).collect();
    if death.is_none() {
        chart::print(&diaries);
    }
    for diary in &diaries {
        diary.check(end == "completed")?;
    }
    Ok(was_killed)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(job) = job() {
        return planner::run(&job).await;
    }
    let args = Args::parse();
    if !args.faults.is_empty() {
        let faults = args.faults.into_iter().collect();
        return book("a trip", &faults, None).await.map(drop);
    }
    book("a trip", &Faults::new(), None).await?;
    let refused = Faults::from([("payment".to_owned(), Fault::Refuses)]);
    book("a trip, and the payment refuses", &refused, None).await?;
    for (title, faults) in [
        ("a trip", &Faults::new()),
        ("one that is refused", &refused),
    ] {
        for point in 0.. {
            let title = format!("{title}, its planner killed {}", moment(point));
            if !book(&title, faults, Some(point)).await? {
                println!("it was killed at each of {point} points");
                break;
            }
        }
    }
    println!("each trip was booked as a whole, or nothing is left of it");
    Ok(())
}
