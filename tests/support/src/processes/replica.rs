//! How a node begins to keep a log.

use std::error::Error;
use std::time::Duration;

use greenroom::System;
use greenroom::remote::{Node, NodeBuilder};
use greenroom_protocols::journal::{Journal, Journals, RedbStorage};
use greenroom_protocols::log::{Application, Duty, Log, Settings};
use redb::{Database, DatabaseError};
use tokio::time::{Instant, sleep};

use super::seat::Seat;

/// Longer than a node takes to end.
const PATIENCE: Duration = Duration::from_secs(30);

/// A node that has begun, and where it writes.
pub struct Begun {
    pub system: System,
    pub node: Node,
    /// Those of its logs.
    pub settings: Settings,
    journals: Journals,
}

impl Begun {
    /// Starts the node of this seat, and prints where it listens. Its journals are in a file, which
    /// a killed node finds again.
    pub async fn at(seat: &Seat) -> Result<Self, Box<dyn Error>> {
        Self::with(seat, seat.bind()).await
    }

    /// As [`at`](Self::at), with settings of its own.
    pub async fn with(seat: &Seat, node: NodeBuilder) -> Result<Self, Box<dyn Error>> {
        let system = System::new(seat.name());
        let node = node.start(&system).await?;
        println!("{}", node.address());
        let file = format!("{}.redb", seat.name());
        // The node of an earlier run may be about to end, and have it open.
        let begun = Instant::now();
        let storage = loop {
            match Database::create(&file) {
                Err(DatabaseError::DatabaseAlreadyOpen) if begun.elapsed() < PATIENCE => {
                    sleep(PATIENCE / 100).await;
                }
                database => break RedbStorage::with(database?)?,
            }
        };
        let journals = Journals::open(&system, "journals", storage).await?;
        Ok(Self {
            system,
            node,
            settings: Settings::default(),
            journals,
        })
    }

    /// Opens its replica of a log that these keep.
    pub async fn log<A: Application>(
        &self,
        members: impl IntoIterator<Item = String>,
        name: &str,
    ) -> Result<Log<A>, Box<dyn Error>> {
        let mut log = Log::of(&self.node, name).settings(self.settings.clone());
        for name in members {
            log = log.member(name.parse()?, Duty::Voter, name);
        }
        let journal = self.journal(name);
        Ok(log.start(&self.system, journal).await?)
    }

    pub fn journal(&self, name: &str) -> Journal {
        self.journals.journal(name)
    }
}

/// Starts the node of this seat with a replica of the one log that all of them keep.
pub async fn replica<A: Application>(
    seat: &Seat,
) -> Result<(System, Node, Log<A>), Box<dyn Error>> {
    let begun = Begun::at(seat).await?;
    let log = begun.log(seat.all(), "example").await?;
    Ok((begun.system, begun.node, log))
}
