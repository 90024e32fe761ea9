//! Each node's wallet, a participant in two-phase commit. Transfers between wallets are atomic.

use greenroom::prelude::*;
use greenroom::two_phase::{ParticipantKey, TableOperation, TableTransaction};
use serde::{Deserialize, Serialize};

/// The initial balance of each wallet.
pub const INITIAL_CENTS: i64 = 100_000;

const BALANCE_KEY: &str = "cents";

/// Adds a number of cents to a wallet. A negative number is a withdrawal.
#[derive(Serialize, Deserialize)]
pub struct AdjustBalance(pub i64);

impl TableOperation for AdjustBalance {
    type Row = i64;

    fn execute(&self, wallet: &mut TableTransaction<'_, i64>) -> ActorResult {
        let Self(change) = self;
        let cents = wallet.get(BALANCE_KEY)?.unwrap_or(INITIAL_CENTS) + change;
        if cents < 0 {
            return Err(Failure::message("insufficient wallet balance"));
        }

        wallet.put(BALANCE_KEY, cents)?;
        Ok(())
    }
}

/// Returns the key that identifies the wallet of `node` in transactions.
pub fn participant_key(node: &str) -> ParticipantKey<AdjustBalance> {
    ParticipantKey::new(format!("wallet-{node}"))
}
