//! The totals that must match the completed orders after any fault.

use std::error::Error;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::ActorRef;
use greenroom::remote::ReconnectingRef;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::bank::BankCalls as _;
use crate::deployment::{Deployment, WAIT_TIMEOUT};
use crate::gateway::{GatewayCalls as _, GatewayMsg, Reserved};
use crate::load::LoadStats;
use crate::wallet::INITIAL_CENTS;

/// Delay before retrying a query, which can fail while a shard is moving to another node.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The effects of all orders, as reported by the inventories, the journals and the bank.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Stock and funds reserved across all articles and customers.
    pub reserved: Reserved,
    /// Number of shipment records in the journals of the sagas.
    pub shipments: u64,
    /// Sum of the bank's payments in this run. The bank's state is not persisted.
    pub paid_cents: u64,
}

impl Totals {
    /// Returns the totals expected after the completed orders in `stats`.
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
    /// Queries the current totals, retrying for up to `WAIT_TIMEOUT`.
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
        Ok(Totals {
            reserved: gateways[0].total_reserved().timeout(WAIT_TIMEOUT).await?,
            shipments: gateways[0].shipment_count().await?,
            paid_cents: self.bank.total_paid().await?,
        })
    }

    async fn resolve_gateways(&self) -> Result<Vec<ActorRef<GatewayMsg>>, Box<dyn Error>> {
        let gateways = self.gateways.iter().map(ReconnectingRef::resolve);
        Ok(try_join_all(gateways).await?)
    }

    /// Checks that the sum of all wallets is unchanged. Polls for up to `WAIT_TIMEOUT`, because the
    /// two participants of a transfer apply its commit at different times.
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
                return Err(format!(
                    "invariant violated: wallets hold {total} cents, expected {expected}"
                )
                .into());
            }

            sleep(RETRY_DELAY).await;
        }
    }
}
