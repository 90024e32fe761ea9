//! How a log begins: its members have to know each other by their journals, and each of those is
//! made by its own node.
//!
//! The first of them, by name, begins the log once all others have said that their journals are
//! empty; the others begin with what it tells. So who has lost its journal never begins a second
//! log: somebody tells it that there is one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use greenroom::prelude::*;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{Configuration, Duty, LogId, ReplicaId, Saved};
use tokio::time::{Instant, sleep};

use super::errors::OpenError;
use super::letter::{Letter, Standing};
use super::peers::Find;
use crate::sealed::Sealed;

/// Between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(200);

/// Members that are started together find each other within this time.
const FIRST_WARNING: Duration = Duration::from_secs(5);

/// The time between further warnings about missing members.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// A replica that has nothing yet, and says so.
pub(super) struct Newcomer(pub(super) ReplicaId);

impl Actor for Newcomer {
    type Msg = Letter;

    async fn handle(&mut self, letter: Letter, _: &mut Context<Self>) -> ActorResult {
        // Whoever says anything else says it again.
        if let Letter::Introduce(reply) = letter {
            reply.send(Standing::New(Sealed(self.0.clone())));
        }
        Ok(())
    }
}

async fn introduced(find: &Find, name: NodeName) -> Result<Standing, Failure> {
    let way = find(name).await?;
    Ok(way.letters.ask(Letter::Introduce).await?)
}

/// What the journal of this replica begins with, as soon as that can be known; an error for who
/// would begin a log with an even number of voters.
pub(super) async fn found(
    log: &str,
    me: ReplicaId,
    members: &BTreeMap<NodeName, Duty>,
    find: &Find,
) -> Result<Saved<Bytes>, OpenError> {
    let others: Vec<_> = members
        .keys()
        .filter(|it| **it != me.node)
        .cloned()
        .collect();
    let mut next_warning = Instant::now() + FIRST_WARNING;
    loop {
        let standings = others.iter().map(|name| introduced(find, name.clone()));
        let standings = join_all(standings).await;
        let mut missing = Vec::new();
        let mut new = BTreeMap::from([(me.clone(), members[&me.node])]);
        for (name, standing) in others.iter().zip(standings) {
            match standing {
                Err(error) => missing.push(format!("{name} ({error})")),
                Ok(Standing::New(replica)) => drop(new.insert(replica.0, members[name])),
                Ok(Standing::Founded(log)) => {
                    let (log, founders, _) = log.0;
                    return Ok(match founders.duty(&me) {
                        Some(_) => Saved::found(log, me, founders),
                        None => Saved::join(log, me),
                    });
                }
            }
        }
        let is_first = members.keys().next() == Some(&me.node);
        if is_first && new.len() == members.len() {
            let voters = members.values().filter(|duty| duty.votes()).count();
            if voters.is_multiple_of(2) {
                return Err(OpenError::Even(voters));
            }
            let members = Configuration::new(new).expect("each name is there once, and it votes");
            return Ok(Saved::found(LogId(me.journal), me, members));
        }
        if Instant::now() >= next_warning {
            next_warning = Instant::now() + WARNING_INTERVAL;
            if missing.is_empty() {
                missing.extend(
                    others
                        .first()
                        .map(|first| format!("{first} (it creates the log; see its warnings)")),
                );
            }
            tracing::warn!(
                log, node = %me.node, waiting_for = missing.join(", "),
                "log is waiting for members: all of them must be running for its first start"
            );
        }
        sleep(PAUSE).await;
    }
}
