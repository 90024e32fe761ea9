//! Tills: each node has one, and money moves between them as a whole or not at all.

use greenroom::prelude::*;
use greenroom_protocols::two_phase::{ParticipantKey, TableOperation, TableTransaction};
use serde::{Deserialize, Serialize};

/// What is in a till at first.
pub const INITIAL_CENTS: i64 = 100_000;

const BALANCE_KEY: &str = "cents";

/// Puts so many cents into a till, or takes them out.
#[derive(Serialize, Deserialize)]
pub struct AdjustBalance(pub i64);

impl TableOperation for AdjustBalance {
    type Row = i64;

    fn execute(&self, wallet: &mut TableTransaction<'_, i64>) -> ActorResult {
        match wallet.get(BALANCE_KEY)?.unwrap_or(INITIAL_CENTS) + self.0 {
            ..0 => Err(Failure::message("there is not so much in the till")),
            cents => Ok(wallet.put(BALANCE_KEY, cents)?),
        }
    }
}

/// The till of a node, for who takes part in a transaction.
pub fn participant_key(node: &str) -> ParticipantKey<AdjustBalance> {
    ParticipantKey::new(format!("till-of-{node}"))
}
