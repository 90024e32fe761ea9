//! The worker process, which runs the coordinator and both participants and may be killed.

use std::error::Error;
use std::path::PathBuf;

use greenroom::prelude::*;
use greenroom::two_phase::{ParticipantKey, Presumption, TwoPhaseConfig};
use greenroom_launcher::{kill_self, run_job};
use serde::{Deserialize, Serialize};

use crate::accounts::{Accounts, AdjustBalance};

const NORTH: ParticipantKey<AdjustBalance> = ParticipantKey::from_static("north");
const SOUTH: ParticipantKey<AdjustBalance> = ParticipantKey::from_static("south");

/// The work for one worker process.
#[derive(Serialize, Deserialize)]
pub struct Job {
    pub dir: PathBuf,
    /// The PostgreSQL connection string, or `None` to use files.
    pub postgres: Option<String>,
    /// What one transaction adds to the balances, or `None` to only recover.
    pub change: Option<Cents>,
    pub crash_point: Option<CrashPoint>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CrashPoint {
    /// `north` has prepared its change and holds its locks, and `south` has not voted.
    BeforeDecision,
    /// The coordinator has stored its decision, which the participants may not have applied.
    AfterDecision,
}

/// An amount for each account.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Cents {
    pub north: i64,
    pub south: i64,
}

impl Job {
    /// Runs this job in a child process. Returns the balances, or `None` if it was killed.
    pub async fn run(&self) -> Result<Option<Cents>, Box<dyn Error>> {
        let Some(line) = run_job(self).await? else {
            return Ok(None);
        };
        Ok(Some(serde_json::from_str(&line)?))
    }
}

pub async fn run(job: &Job) -> Result<(), Box<dyn Error>> {
    let system = System::new("bank");

    // In this variant, `commit` returns without waiting until the participants have applied it.
    let config = TwoPhaseConfig::default().presumption(Presumption::Commit);
    let cluster = Cluster::builder()
        .data_dir(&job.dir)
        .two_phase(config)
        .start(&system)
        .await?;
    let coordinator = cluster.coordinator().await?;

    let open = async |key: &ParticipantKey<AdjustBalance>| match &job.postgres {
        Some(server) => Accounts::open_postgres(&cluster, key, server).await,
        None => Accounts::open_file(&cluster, key).await,
    };

    let north = open(&NORTH).await?;
    let south = open(&SOUTH).await?;

    if let Some(change) = job.change {
        // Participants prepare in the order of their names, so `north` has voted at the crash.
        let crashes = job.crash_point == Some(CrashPoint::BeforeDecision);
        let adjust = |cents, crashes| AdjustBalance { cents, crashes };
        coordinator
            .begin()
            .enlist(&NORTH, &adjust(change.north, false))
            .enlist(&SOUTH, &adjust(change.south, crashes))
            .commit()
            .await?;
    }

    if job.crash_point == Some(CrashPoint::AfterDecision) {
        kill_self();
    }

    let balances = Cents {
        north: north.balance().await?,
        south: south.balance().await?,
    };
    println!("{}", serde_json::to_string(&balances)?);

    system.shutdown().await?;
    Ok(())
}
