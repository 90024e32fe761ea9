//! The worker process, which runs the coordinator and both participants and may be killed.

use std::error::Error;
use std::path::PathBuf;

use greenroom::journal::{FileStorage, JournalStore};
use greenroom::prelude::*;
use greenroom::two_phase::{Coordinator, ParticipantKey, TwoPhaseConfig};
use greenroom_support::processes::{CrashingStorage, run_job};
use serde::{Deserialize, Serialize};

use crate::accounts::{Accounts, AdjustBalance};

/// The work for one worker process.
#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub dir: PathBuf,
    /// The PostgreSQL connection string, or `None` to use files.
    pub postgres: Option<String>,
    /// Cents to deposit into each account.
    pub deposit: i64,
    /// Cents to transfer from `north` to `south`.
    pub transfer: i64,
    /// The crash point at which the process is killed, if any.
    pub crash_point: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Balances {
    pub north: i64,
    pub south: i64,
}

/// The results that a worker process printed.
pub struct JobOutput {
    /// Whether the transfer was acknowledged as committed.
    pub is_acknowledged: bool,
    /// The final balances, or `None` if the process was killed.
    pub balances: Option<Balances>,
}

impl Job {
    /// Runs this job in a child process.
    pub async fn run(&self) -> Result<JobOutput, Box<dyn Error>> {
        let lines = run_job(self).await?.stdout_lines;
        Ok(JobOutput {
            is_acknowledged: lines.iter().any(|line| line == "committed"),
            balances: lines
                .iter()
                .find_map(|line| serde_json::from_str(line).ok()),
        })
    }
}

const NORTH: ParticipantKey<AdjustBalance> = ParticipantKey::from_static("north");
const SOUTH: ParticipantKey<AdjustBalance> = ParticipantKey::from_static("south");

async fn open_accounts(
    system: &System,
    job: &Job,
    key: &ParticipantKey<AdjustBalance>,
) -> Result<Accounts, Box<dyn Error>> {
    let name = key.name();
    match &job.postgres {
        Some(server) => Accounts::open_postgres(system, key, server).await,
        None => {
            let storage = FileStorage::open(job.dir.join(name))?;
            let journal_store =
                JournalStore::open(system, format!("{name}-journals"), storage).await?;
            Accounts::open_file(system, key, &journal_store).await
        }
    }
}

pub async fn run(job: &Job) -> Result<(), Box<dyn Error>> {
    let system = System::new("bank");
    let north = open_accounts(&system, job, &NORTH).await?;
    let south = open_accounts(&system, job, &SOUTH).await?;
    let storage = CrashingStorage::open(&job.dir.join("bank"), job.crash_point)?;
    let journal_store = JournalStore::open(&system, "journals", storage).await?;
    let coordinator = Coordinator::open(
        &system,
        "bank",
        journal_store.journal("bank"),
        TwoPhaseConfig::default(),
    )
    .await?;
    if job.deposit > 0 {
        let deposit = AdjustBalance(job.deposit);
        coordinator
            .begin()
            .enlist(&NORTH, &deposit)
            .enlist(&SOUTH, &deposit)
            .commit()
            .await?;
    }
    if job.transfer > 0 {
        let transfer = coordinator
            .begin()
            .enlist(&NORTH, &AdjustBalance(-job.transfer));
        transfer
            .enlist(&SOUTH, &AdjustBalance(job.transfer))
            .commit()
            .await?;
        println!("committed");
    }
    let balances = Balances {
        north: north.balance().await?,
        south: south.balance().await?,
    };
    println!("{}", serde_json::to_string(&balances)?);
    system.shutdown().await?;
    Ok(())
}
