//! `greenroom status`.

use anyhow::{Result, bail};
use clap::Args;
use greenroom::unstable::admin::{NodeStatus, PauseReason, Role};
use tokio::time::{Instant, sleep};

use crate::client::{Connection, POLL_INTERVAL, Unauthorized, on_node};
use crate::output::{Output, or_dash, table};

#[derive(Args)]
pub(crate) struct Status {
    /// The node [default: the endpoint]
    node: Option<String>,
    /// Wait until the node responds and is ready, and fail after --timeout
    #[arg(long)]
    wait: bool,
}

impl Status {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let path = on_node(self.node.as_deref(), "status");
        let deadline = Instant::now() + connection.timeout;
        let spinner = output.progress(String::new(), None);

        let status = loop {
            let problem = match client.get::<NodeStatus>(&path).await {
                result if !self.wait => break result?,
                Ok(status) if status.not_ready.is_empty() => break status,
                Ok(status) => status.not_ready.join("; "),
                Err(error) if error.is::<Unauthorized>() => return Err(error),
                Err(error) => error.to_string(),
            };

            if Instant::now() >= deadline {
                bail!("the node did not become ready in time: {problem}");
            }

            spinner.set_message(problem);
            sleep(POLL_INTERVAL).await;
        };
        drop(spinner);

        output.print(&status, || describe(&status))
    }
}

/// Returns the state of a node that responds.
pub(crate) fn state(status: &NodeStatus) -> &'static str {
    if status.is_draining {
        "drained"
    } else if !status.not_ready.is_empty() {
        "not ready"
    } else if status.pause.is_some() {
        "ready, but paused"
    } else {
        "ready"
    }
}

const fn describe_pause(reason: PauseReason) -> &'static str {
    match reason {
        PauseReason::Operator => {
            "an operator has paused the timers, tasks and sagas until `greenroom tasks resume`"
        }
        PauseReason::Restore => {
            "the timers, tasks and sagas are paused after a restore; check `greenroom in-doubt`, \
             and then run `greenroom tasks resume`"
        }
    }
}

fn describe(status: &NodeStatus) -> String {
    let node = &status.node;
    let cluster = &status.cluster;
    let state = state(status);

    let mut lines = vec![format!("{node} of cluster {cluster:?} is {state}")];
    lines.extend(status.not_ready.iter().map(|reason| format!("- {reason}")));
    lines.extend(status.pause.map(|reason| describe_pause(reason).to_owned()));
    lines.push(format!(
        "shards: {} on this node, {} without an owner\n",
        status.shards, status.unassigned_shards
    ));

    let logs = status.logs.iter().map(|(name, log)| {
        let names = |has_role: fn(&Role) -> bool| {
            let names: Vec<_> = log
                .members
                .iter()
                .filter(|(_, role)| has_role(role))
                .map(|(name, _)| name.as_str())
                .collect();
            or_dash((!names.is_empty()).then(|| names.join(",")))
        };

        [
            name.clone(),
            or_dash(log.leader.as_ref()),
            log.term.to_string(),
            or_dash(log.is_embedded.then_some(log.commit_index)),
            names(|role| *role == Role::Voter),
            names(|role| *role != Role::Voter),
        ]
    });

    let header = ["LOG", "LEADER", "TERM", "COMMIT", "VOTERS", "LEARNERS"];
    lines.push(table(header, logs));

    let has_log = |name| status.logs.get(name).is_some_and(|log| log.is_embedded);
    if has_log("greenroom.shards") && !has_log("greenroom.events") {
        lines.push("without PostgreSQL, only the voters store entities and sagas".to_owned());
    }

    if !status.singletons.is_empty() {
        let singletons = status
            .singletons
            .iter()
            .map(|(name, node)| [name.clone(), or_dash(node.as_ref())]);
        lines.extend([String::new(), table(["SINGLETON", "NODE"], singletons)]);
    }

    lines.join("\n")
}
