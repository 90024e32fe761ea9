//! `greenroom verify`.

use anyhow::{Result, ensure};
use clap::Args;
use greenroom::unstable::admin::{LogVerification, MemberStatus};
use indicatif::HumanBytes;
use reqwest::Method;
use tokio::time::sleep;

use crate::client::{Client, Connection, POLL_INTERVAL};
use crate::output::{Output, table};

#[derive(Args)]
pub(crate) struct Verify {
    /// Verify only this node [default: all running nodes, one at a time]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

/// Verifies the replicas of `node`, for as long as that takes.
async fn verify(client: &Client, node: &str) -> Result<Vec<LogVerification>> {
    let path = ["nodes", node, "verification"];
    let mut logs: Vec<LogVerification> = client.call(Method::POST, &path, &[]).await?;
    while logs
        .iter()
        .any(|log| log.bytes.is_none() && log.error.is_none())
    {
        sleep(POLL_INTERVAL).await;
        logs = client.get(&path).await?;
        ensure!(!logs.is_empty(), "{node} was restarted; repeat the command");
    }

    Ok(logs)
}

impl Verify {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let mut nodes = Vec::from_iter(self.node);
        if nodes.is_empty() {
            for member in client.get::<Vec<MemberStatus>>(&["members"]).await? {
                // A node that has a replica must answer, or its data would go unchecked.
                let can_skip = member.status.is_none() && member.roles.is_empty();
                match member.address {
                    Some(_) if can_skip => output.warn(&format!("{} is unreachable", member.name)),
                    Some(_) => nodes.push(member.name),
                    None => output.warn(&format!("{} is not running", member.name)),
                }
            }
        }

        let mut logs = Vec::new();
        let bar = output.progress(String::new(), None);
        for node in nodes {
            bar.set_message(format!("verifying {node}"));
            logs.extend(verify(&client, &node).await?);
        }
        drop(bar);

        let row = |log: &LogVerification| {
            let intact = || match log.bytes.unwrap_or_default() {
                0 => "no tables to check".to_owned(),
                bytes => format!("intact ({})", HumanBytes(bytes)),
            };
            let result = log.error.clone().unwrap_or_else(intact);
            [log.node.clone(), log.log.clone(), result]
        };

        output.print(&logs, || {
            table(["NODE", "LOG", "RESULT"], logs.iter().map(row))
        })?;

        let failed = logs.iter().filter(|log| log.error.is_some()).count();
        ensure!(
            failed == 0,
            "{failed} of {} replicas failed the verification; if another voter is intact, repeat \
             the command to see the end of the repair, and otherwise restore a backup",
            logs.len()
        );

        Ok(())
    }
}
