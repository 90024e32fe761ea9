//! The process that moves money, and can be killed.

use std::error::Error;
use std::path::PathBuf;

use greenroom::prelude::*;
use greenroom_protocols::journal::{Journals, RedbStorage};
use greenroom_protocols::two_phase::{Party, Settings, Transactions};
use greenroom_support::processes::{Mortal, delegate};
use serde::{Deserialize, Serialize};

use crate::accounts::{Accounts, Change};

/// What a process is to do.
#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub folder: PathBuf,
    /// Where the server is, if there is one.
    pub postgres: Option<String>,
    /// So many cents come onto each account.
    pub deposit: i64,
    /// And so many go from the north to the south.
    pub transfer: i64,
    /// When it is killed.
    pub death: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Balances {
    pub north: i64,
    pub south: i64,
}

/// What a process has said.
pub struct Said {
    /// That the money has moved.
    pub is_acknowledged: bool,
    /// What was there at the end, unless it was killed.
    pub balances: Option<Balances>,
}

impl Job {
    /// Has another process do it.
    pub async fn run(&self) -> Result<Said, Box<dyn Error>> {
        let said = delegate(self).await?.said;
        Ok(Said {
            is_acknowledged: said.iter().any(|line| line == "moved"),
            balances: said.iter().find_map(|line| serde_json::from_str(line).ok()),
        })
    }
}

const NORTH: Party<Change> = Party::named("north");
const SOUTH: Party<Change> = Party::named("south");

async fn open(
    system: &System,
    job: &Job,
    party: &Party<Change>,
) -> Result<Accounts, Box<dyn Error>> {
    let name = party.name();
    match &job.postgres {
        Some(server) => Accounts::in_database(system, party, server).await,
        None => {
            let storage = RedbStorage::open(job.folder.join(name))?;
            let journals = Journals::open(system, format!("{name}-journals"), storage).await?;
            Accounts::in_file(system, party, &journals).await
        }
    }
}

pub async fn run(job: &Job) -> Result<(), Box<dyn Error>> {
    let system = System::new("bank");
    let north = open(&system, job, &NORTH).await?;
    let south = open(&system, job, &SOUTH).await?;
    let storage = Mortal::open(&job.folder.join("bank"), job.death)?;
    let journals = Journals::open(&system, "journals", storage).await?;
    let bank = Transactions::open(
        &system,
        "bank",
        journals.journal("bank"),
        Settings::default(),
    )
    .await?;
    if job.deposit > 0 {
        let deposit = Change(job.deposit);
        bank.begin()
            .ask(&NORTH, &deposit)
            .ask(&SOUTH, &deposit)
            .commit()
            .await?;
    }
    if job.transfer > 0 {
        let transfer = bank.begin().ask(&NORTH, &Change(-job.transfer));
        transfer.ask(&SOUTH, &Change(job.transfer)).commit().await?;
        println!("moved");
    }
    let balances = Balances {
        north: north.cents().await?,
        south: south.cents().await?,
    };
    println!("{}", serde_json::to_string(&balances)?);
    system.shutdown().await?;
    Ok(())
}
