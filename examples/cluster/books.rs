//! [`Books`]: what has to add up, whatever goes wrong.

use std::error::Error;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::ActorRef;
use greenroom::remote::PeerRef;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::bank::BankCalls as _;
use crate::desk::{DeskCalls as _, DeskMsg, Taken};
use crate::fleet::{Fleet, PATIENCE};
use crate::load::Done;
use crate::till::CENTS;

/// How often is asked again who does not answer: what he has may be on its way to another node.
const PAUSE: Duration = Duration::from_millis(500);

/// What has become of all orders, as those tell who had to do with them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Books {
    /// Of articles and customers.
    pub taken: Taken,
    /// That the nodes have written for orders that were sent.
    pub slips: u64,
    /// Cents that the bank has paid, since this program was started.
    pub paid: u64,
}

impl Books {
    /// What they have to be after these orders.
    pub const fn after(self, done: &Done) -> Self {
        Self {
            taken: Taken {
                pieces: self.taken.pieces + done.taken.pieces,
                cents: self.taken.cents + done.taken.cents,
            },
            slips: self.slips + done.sent,
            paid: self.paid + done.taken.cents,
        }
    }
}

impl Fleet {
    /// Asks all, until they have answered.
    pub async fn books(&self) -> Result<Books, Box<dyn Error>> {
        let begun = Instant::now();
        loop {
            match self.ask_all().await {
                Err(_) if begun.elapsed() < PATIENCE => sleep(PAUSE).await,
                answer => return answer,
            }
        }
    }

    async fn ask_all(&self) -> Result<Books, Box<dyn Error>> {
        let desks = self.desks().await?;
        let slips = desks.iter().map(|desk| desk.slips().into_future());
        Ok(Books {
            taken: desks[0].taken().timeout(PATIENCE).await?,
            slips: try_join_all(slips).await?.iter().sum(),
            paid: self.bank.paid().await?,
        })
    }

    async fn desks(&self) -> Result<Vec<ActorRef<DeskMsg>>, Box<dyn Error>> {
        let desks = self.ways.iter().map(PeerRef::resolve);
        Ok(try_join_all(desks).await?)
    }

    /// Money moves between tills as a whole or not at all, if not always at once.
    pub async fn check_tills(&self) -> Result<(), Box<dyn Error>> {
        let all = CENTS * self.ways.len() as i64;
        let begun = Instant::now();
        loop {
            let desks = self.desks().await?;
            let tills = desks.iter().map(|desk| desk.till().into_future());
            let sum: i64 = try_join_all(tills).await?.iter().sum();
            if sum == all {
                return Ok(());
            }
            if begun.elapsed() > PATIENCE {
                return Err(format!("there are {sum} cents in the tills, and not {all}").into());
            }
            sleep(PAUSE).await;
        }
    }
}
