//! Money moves between two databases, and who moves it is killed at each point: none is made or
//! lost.
//!
//! ```sh
//! cargo run --release --example bank_two_phase
//! cargo run --release --example bank_two_phase -- --kill 3
//! ```
//!
//! The databases are two of PostgreSQL, in a server that it starts for itself, or two files where
//! there is none (or with `--files`). A process moves 7 cents from the north to the south, and gets
//! a real SIGKILL before or after one of its writes to the disk. The next process finds out what
//! has become of them:
//!
//! ```text
//! two PostgreSQL databases
//! at first                  north  1000   south  1000   in all 2000
//! killed before write 1     north  1000   south  1000   in all 2000
//! ...
//! killed after write 2      north   993   south  1007   in all 2000
//! ...
//! nothing left to kill      north   ...
//! it was killed at each of 6 points, and no cent was made or lost
//! ```

mod accounts;
mod worker;

use std::error::Error;

use clap::Parser;
use greenroom_support::postgres::Server;
use greenroom_support::processes::{current_job, describe_crash_point};
use worker::{Balances, Job};

/// Each point at which the process can die, one after the other.
#[derive(Parser)]
struct Args {
    /// Keeps the money in two files, also where there is a PostgreSQL server.
    #[arg(long)]
    files: bool,
    /// Kills the process at this point alone: 0 is before its first write, 1 after it, and so on.
    #[arg(long, value_name = "POINT")]
    kill: Option<u64>,
    /// As every example has it: there is nothing here that waits for people.
    #[arg(long)]
    headless: bool,
}

const CENTS: i64 = 7;

fn print_balances(label: &str, balances: &Balances) {
    let Balances { north, south } = balances;
    let total = north + south;
    println!("{label:<24}  north {north:>5}   south {south:>5}   in all {total}");
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(job) = current_job() {
        return worker::run(&job).await;
    }
    let args = Args::parse();
    let dir = tempfile::tempdir()?;
    let server = if args.files { None } else { Server::start() };
    println!(
        "{}",
        match server {
            Some(_) => "two PostgreSQL databases",
            None => "two files",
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
    let mut before = initial.balances.ok_or("the first process has died")?;
    print_balances("at first", &before);
    for point in args.kill.unwrap_or_default().. {
        let transfer = Job {
            transfer: CENTS,
            crash_point: Some(point),
            ..job.clone()
        };
        let output = transfer.run().await?;
        // The next one finds out what became of it.
        let after = job
            .run()
            .await?
            .balances
            .ok_or("a process has died by itself")?;
        let moved = after.south - before.south;
        if after.north + after.south != 2_000 || ![0, CENTS].contains(&moved) {
            return Err(format!("{before:?} has become {after:?}").into());
        }
        if output.is_acknowledged && moved != CENTS {
            return Err("what was acknowledged is not there".into());
        }
        if output.balances.is_some() {
            print_balances("nothing left to kill", &after);
            println!("it was killed at each of {point} points, and no cent was made or lost");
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
