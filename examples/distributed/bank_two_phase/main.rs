//! Two-phase commit of a transfer between two databases. The coordinator's process is killed before
//! and after each of its writes, and the total balance never changes.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example bank_two_phase
//! cargo run --release -p greenroom-examples --example bank_two_phase -- --kill 3
//! ```
//!
//! The example starts a PostgreSQL server with two databases. It uses two files instead if
//! PostgreSQL is not installed or `--files` is given. A worker process transfers 7 cents from
//! `north` to `south` and receives SIGKILL before or after one of the coordinator's disk writes.
//! The next worker process recovers the transaction:
//!
//! ```text
//! using two PostgreSQL databases
//! initial balances          north  1000   south  1000   total 2000
//! killed before write 1     north  1000   south  1000   total 2000
//! ...
//! killed after write 2      north   993   south  1007   total 2000
//! ...
//! not killed                north   ...
//! tested 6 crash points; the total balance never changed
//! ```

mod accounts;
mod worker;

use std::error::Error;

use clap::Parser;
use greenroom_support::postgres::Server;
use greenroom_support::processes::{current_job, describe_crash_point};
use greenroom_support::script::{ScenarioArgs, ScenarioRunner};
use worker::{Balances, Job};

/// Kills a two-phase commit coordinator at each crash point and checks the recovery.
#[derive(Parser)]
struct Args {
    /// Use two files even if PostgreSQL is installed.
    #[arg(long)]
    files: bool,
    /// Test only this crash point: 0 is before the first write, 1 is after it, and so on.
    #[arg(long, value_name = "POINT")]
    kill: Option<u64>,
    #[command(flatten)]
    scenario: ScenarioArgs,
}

const CENTS: i64 = 7;

fn print_balances(label: &str, balances: &Balances) {
    let Balances { north, south } = balances;
    let total = north + south;
    println!("{label:<24}  north {north:>5}   south {south:>5}   total {total}");
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(job) = current_job() {
        return worker::run(&job).await;
    }
    let args = Args::parse();
    let mut script = ScenarioRunner::new(args.scenario);
    while script.next_round() {
        scenario(&args).await?;
    }
    Ok(())
}

async fn scenario(args: &Args) -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let server = if args.files { None } else { Server::start() };
    println!(
        "{}",
        match server {
            Some(_) => "using two PostgreSQL databases",
            None => "using two files",
        }
    );
    let job = Job {
        dir: dir.path().to_owned(),
        postgres: server.as_ref().map(Server::connection_string),
        deposit: 0,
        transfer: 0,
        crash_point: None,
    };
    let initial = Job {
        deposit: 1_000,
        ..job.clone()
    }
    .run()
    .await?;
    let mut before = initial.balances.ok_or("the setup process was killed")?;
    print_balances("initial balances", &before);
    for point in args.kill.unwrap_or_default().. {
        let transfer = Job {
            transfer: CENTS,
            crash_point: Some(point),
            ..job.clone()
        };
        let output = transfer.run().await?;
        // The next process recovers any transaction that is in doubt.
        let after = job
            .run()
            .await?
            .balances
            .ok_or("the recovery process was killed unexpectedly")?;
        let moved = after.south - before.south;
        if after.north + after.south != 2_000 || ![0, CENTS].contains(&moved) {
            return Err(format!("the transfer was not atomic: {before:?} became {after:?}").into());
        }
        if output.is_acknowledged && moved != CENTS {
            return Err("an acknowledged transfer was lost".into());
        }
        if output.balances.is_some() {
            print_balances("not killed", &after);
            println!("tested {point} crash points; the total balance never changed");
            return Ok(());
        }
        print_balances(&format!("killed {}", describe_crash_point(point)), &after);
        if args.kill.is_some() {
            return Ok(());
        }
        before = after;
    }
    Ok(())
}
