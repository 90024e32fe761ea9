//! [`Books`]: what has to add up, whatever goes wrong.

use std::error::Error;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::ActorRef;
use greenroom::remote::PeerRef;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::bank::BankCalls as _;
use crate::deployment::{Deployment, WAIT_TIMEOUT};
use crate::gateway::{GatewayCalls as _, GatewayMsg, Reserved};
use crate::load::LoadStats;
use crate::wallet::INITIAL_CENTS;

/// How often is asked again who does not answer: what he has may be on its way to another node.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// What has become of all orders, as those tell who had to do with them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Of articles and customers.
    pub reserved: Reserved,
    /// That the nodes have written for orders that were sent.
    pub shipments: u64,
    /// Cents that the bank has paid, since this program was started.
    pub paid_cents: u64,
}

impl Totals {
    /// What they have to be after these orders.
    pub const fn expected_after(self, stats: &LoadStats) -> Self {
        Self {
            reserved: Reserved {
                quantity: self.reserved.quantity + stats.reserved.quantity,
                cents: self.reserved.cents + stats.reserved.cents,
            },
            shipments: self.shipments + stats.completed,
            paid_cents: self.paid_cents + stats.reserved.cents,
        }
    }
}

impl Deployment {
    /// Asks all, until they have answered.
    pub async fn totals(&self) -> Result<Totals, Box<dyn Error>> {
        let start = Instant::now();
        loop {
            match self.query_totals().await {
                Err(_) if start.elapsed() < WAIT_TIMEOUT => sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    }

    async fn query_totals(&self) -> Result<Totals, Box<dyn Error>> {
        let gateways = self.resolve_gateways().await?;
        let shipments = gateways
            .iter()
            .map(|gateway| gateway.shipment_count().into_future());
        Ok(Totals {
            reserved: gateways[0].total_reserved().timeout(WAIT_TIMEOUT).await?,
            shipments: try_join_all(shipments).await?.iter().sum(),
            paid_cents: self.bank.total_paid().await?,
        })
    }

    async fn resolve_gateways(&self) -> Result<Vec<ActorRef<GatewayMsg>>, Box<dyn Error>> {
        let gateways = self.gateways.iter().map(PeerRef::resolve);
        Ok(try_join_all(gateways).await?)
    }

    /// Money moves between tills as a whole or not at all, if not always at once.
    pub async fn check_wallets(&self) -> Result<(), Box<dyn Error>> {
        let expected = INITIAL_CENTS * self.gateways.len() as i64;
        let start = Instant::now();
        loop {
            let gateways = self.resolve_gateways().await?;
            let balances = gateways
                .iter()
                .map(|gateway| gateway.wallet_balance().into_future());
            let total: i64 = try_join_all(balances).await?.iter().sum();
            if total == expected {
                return Ok(());
            }
            if start.elapsed() > WAIT_TIMEOUT {
                return Err(
                    format!("there are {total} cents in the tills, and not {expected}").into(),
                );
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
