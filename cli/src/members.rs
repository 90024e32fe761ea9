//! `greenroom members`, `voter` and `transfer-leader`.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::{Args, Subcommand};
use greenroom::unstable::admin::{Changed, MemberStatus};
use reqwest::Method;

use crate::client::Connection;
use crate::output::{Output, or_dash, table};
use crate::status::state;

#[derive(Args)]
pub(crate) struct Members {
    #[command(subcommand)]
    command: Option<MembersCommand>,
}

#[derive(Subcommand)]
enum MembersCommand {
    /// List the running nodes and the members of the logs [default]
    List,
    /// Remove a stopped voter or learner from all logs
    Remove {
        /// The name of the node
        node: String,
    },
}

#[derive(Subcommand)]
pub(crate) enum Voter {
    /// Make a running learner a voter of all logs, which copies the entities and sagas to it
    Add {
        /// The name of the node
        node: String,
    },
    /// Make a voter a learner, which deletes its copy of the entities and sagas
    Remove {
        /// The name of the node
        node: String,
    },
}

#[derive(Args)]
pub(crate) struct TransferLeader {
    /// The name of the new leader
    node: String,
    /// Transfer only this log; singletons run on the leader of greenroom.locks
    #[arg(long)]
    log: Option<String>,
}

impl Members {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        if let Some(MembersCommand::Remove { node }) = &self.command {
            let goal = "not a member of any log";
            return change_members(connection, output, Method::DELETE, "members", node, goal).await;
        }

        let members: Vec<MemberStatus> = connection.client()?.get(&["members"]).await?;
        let header = ["NODE", "ADDRESS", "STATE", "ROLE", "SHARDS", "LEADERSHIPS"];
        output.print(&members, || table(header, members.iter().map(row)))
    }
}

fn row(member: &MemberStatus) -> [String; 6] {
    let status = member.status.as_ref();
    let state = match status {
        Some(status) => state(status),
        None if member.address.is_some() => "unreachable",
        None => "down",
    };

    // The roles differ between logs after an interrupted change.
    let roles: BTreeSet<_> = member.roles.values().collect();
    let roles: Vec<_> = roles.iter().map(ToString::to_string).collect();

    [
        member.name.clone(),
        or_dash(member.address.as_ref()),
        state.to_owned(),
        or_dash((!roles.is_empty()).then(|| roles.join("/"))),
        or_dash(status.map(|status| status.shards)),
        or_dash(status.map(|status| status.led_logs().count())),
    ]
}

impl Voter {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let (method, node, goal) = match &self {
            Self::Add { node } => (Method::PUT, node, "a voter"),
            Self::Remove { node } => (Method::DELETE, node, "a learner"),
        };

        change_members(connection, output, method, "voters", node, goal).await
    }
}

async fn change_members(
    connection: &Connection,
    output: &Output,
    method: Method,
    route: &str,
    node: &str,
    goal: &str,
) -> Result<()> {
    let spinner = output.progress(format!("changing the role of {node}"), None);
    let changed: Changed = connection
        .client()?
        .call(method, &[route, node], &[])
        .await?;
    drop(spinner);

    let voters = changed.voters.join(", ");
    output.print(&changed, || {
        format!(
            "{}\nthe voters are {voters}",
            describe(node, goal, &changed)
        )
    })?;

    let count = changed.voters.len();
    if count.is_multiple_of(2) {
        output.warn(&format!(
            "{count} voters tolerate no more failures than {}; add or remove another one",
            count.saturating_sub(1)
        ));
    } else if !changed.logs.is_empty() {
        output.warn("if the nodes have `cluster.voters`, check that it lists these voters");
    }

    Ok(())
}

impl TransferLeader {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let node = self.node.as_str();
        let query: Vec<_> = self.log.iter().map(|log| ("log", log.as_str())).collect();

        let spinner = output.progress(format!("transferring leadership to {node}"), None);
        let changed: Changed = client.call(Method::PUT, &["leader", node], &query).await?;
        drop(spinner);

        output.print(&changed, || describe(node, "the leader", &changed))
    }
}

fn describe(node: &str, goal: &str, changed: &Changed) -> String {
    if changed.logs.is_empty() {
        format!("{node} is {goal}; nothing changed")
    } else {
        format!("{node} is now {goal}; changed {}", changed.logs.join(", "))
    }
}
