//! `greenroom transactions`.

use anyhow::{Result, ensure};
use clap::{Subcommand, ValueEnum};
use greenroom::unstable::admin::{InDoubtTransaction, Listing};
use reqwest::Method;

use crate::client::{Client, Connection};
use crate::output::{Output, or_dash, table};

#[derive(Subcommand)]
pub(crate) enum Transactions {
    /// List the in-doubt transactions of all participants
    List,
    /// Commit or abort a transaction at all participants where it is in doubt
    Resolve {
        /// The ID of the transaction, as listed
        id: String,
        /// The decision; one that contradicts the recorded decision is always refused
        decision: Decision,
        /// Resolve it even if no recorded decision confirms this one, which can break atomicity
        #[arg(long)]
        force: bool,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Decision {
    Commit,
    Abort,
}

impl Transactions {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        match self {
            Self::List => list(&client, output).await,
            Self::Resolve {
                id,
                decision,
                force,
            } => {
                let (decision, done) = match decision {
                    Decision::Commit => ("Commit", "committed"),
                    Decision::Abort => ("Abort", "aborted"),
                };

                let force = force.to_string();
                let query = [("id", &*id), ("decision", decision), ("force", &*force)];
                let path = ["transactions", "resolve"];
                let resolved: Listing<String> = client.call(Method::POST, &path, &query).await?;

                if !resolved.items.is_empty() {
                    let participants = resolved.items.join(", ");
                    output.print(&resolved, || format!("{done} {id} at {participants}"))?;
                }

                ensure!(
                    resolved.warnings.is_empty(),
                    "the transaction may still be in doubt elsewhere: {}; repeat the command",
                    resolved.warnings.join("; ")
                );

                Ok(())
            }
        }
    }
}

async fn list(client: &Client, output: &Output) -> Result<()> {
    let list: Listing<InDoubtTransaction> = client.get(&["transactions"]).await?;
    output.warn_all(&list.warnings);

    let header = [
        "ID",
        "PARTICIPANT",
        "NODE",
        "AGE",
        "RECORDED",
        "OTHERS",
        "LOCKS",
    ];
    output.print(&list, || table(header, list.items.iter().map(row)))
}

fn row(transaction: &InDoubtTransaction) -> [String; 7] {
    let recorded = transaction
        .recorded
        .map(|decision| format!("{decision:?}").to_lowercase());

    [
        transaction.id.clone(),
        transaction.participant.clone(),
        transaction.node.clone(),
        format!("{}s", transaction.age_seconds),
        or_dash(recorded),
        transaction.other_participants.join(","),
        transaction.locks.join(","),
    ]
}
