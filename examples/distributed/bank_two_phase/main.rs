//! Two-phase commit of a transfer between two databases. The coordinator's process is killed before
//! and after its decision, and the total balance never changes.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example bank_two_phase
//! ```
//!
//! A worker process transfers 7 cents from `north` to `south` and receives SIGKILL. The next worker
//! process recovers the transaction:
//!
//! ```text
//! using local files
//! initial balances            north  1000   south  1000
//! killed before the decision  north  1000   south  1000
//! killed after the decision   north   993   south  1007
//! not killed                  north   986   south  1014
//! the total balance never changed
//! ```
//!
//! With `--postgres 'host=localhost user=postgres dbname=postgres'`, the example creates the
//! databases `north` and `south` on that server. They must not exist yet, and the server's
//! `max_prepared_transactions` must be at least 2.

mod accounts;
mod worker;

use std::error::Error;

use clap::Parser;
use greenroom_launcher::current_job;
use worker::CrashPoint::{AfterDecision, BeforeDecision};
use worker::{Cents, Job};

/// Kills a two-phase commit coordinator at each crash point and checks the recovery.
#[derive(Parser)]
struct Args {
    /// Use this PostgreSQL server instead of local files. The connection string must contain
    /// `dbname=postgres`.
    #[arg(long, value_name = "CONNECTION")]
    postgres: Option<String>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(job) = current_job() {
        return worker::run(&job).await;
    }

    let args = Args::parse();
    let dir = tempfile::tempdir()?;
    match args.postgres {
        Some(_) => println!("using two PostgreSQL databases"),
        None => println!("using local files"),
    }

    let job = |change, crash_point| Job {
        dir: dir.path().to_owned(),
        postgres: args.postgres.clone(),
        change,
        crash_point,
    };
    let add = |north, south, crash_point| job(Some(Cents { north, south }), crash_point);
    let transfer = |crash_point| add(-7, 7, crash_point);

    // `moved` is the total that must have moved from north to south after the step.
    for (title, worker, moved) in [
        ("initial balances", add(1_000, 1_000, None), 0),
        (
            "killed before the decision",
            transfer(Some(BeforeDecision)),
            0,
        ),
        (
            "killed after the decision",
            transfer(Some(AfterDecision)),
            7,
        ),
        ("not killed", transfer(None), 14),
    ] {
        worker.run().await?;

        // The next process recovers any transaction that is in doubt.
        let balances = job(None, None).run().await?;
        let Cents { north, south } = balances.ok_or("the recovery process was killed")?;
        println!("{title:<26}  north {north:>5}   south {south:>5}");

        if north != 1_000 - moved || south != 1_000 + moved {
            return Err(format!("expected that {moved} cents have moved in total").into());
        }
    }

    println!("the total balance never changed");
    Ok(())
}
