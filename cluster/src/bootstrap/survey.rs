//! [`Survey`]: asks every node that can be found whether a cluster exists.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use greenroom::remote::{ConnectError, Node, Peer, RemoteMessage};
use greenroom::{ActorRef, DEFAULT_TIMEOUT, Failure, Reply};
use greenroom_protocols::replicated_log::NodeName;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::agreement::{Acceptor, Proposal, Voters};
use crate::config::ExpectedVoters;

/// The name under which each node publishes the actor that answers a [`Request`].
pub(super) const PUBLISHED_NAME: &str = "greenroom/bootstrap";

/// How long a node may take to answer, which includes a write or a linearizable read.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The most addresses in a survey. A node can have one in discovery and another one in gossip.
const MAX_ADDRESSES: usize = 4 * Node::MAX_PEERS;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Status(Reply<Status>),
    Vote(Proposal, Reply<Option<Acceptor>>),
}

impl RemoteMessage for Request {
    const NAME: &'static str = "greenroom/bootstrap@1";
}

/// What a node knows about the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Status {
    /// The node knows of no cluster.
    Undecided {
        expected: ExpectedVoters,
        round: u64,
        /// The addresses that it has from discovery and gossip.
        contacts: Vec<String>,
    },
    /// These voters were chosen, and the node waits for them to create the logs.
    Founding(Voters),
    /// The node belongs to a cluster. Lists the current voters if a quorum has confirmed them.
    Joined(Option<Voters>),
}

/// The answer of a node, and the actor that has given it.
pub(super) struct Answer {
    pub(super) actor: ActorRef<Request>,
    pub(super) status: Status,
}

/// The answers of a group of nodes.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) nodes: BTreeMap<NodeName, Answer>,
    /// The addresses at which no node has answered, with the causes.
    silent: BTreeMap<String, String>,
}

impl Survey {
    /// Follows `contacts` transitively. Ends early if a node reports a working cluster.
    pub(super) async fn run(
        node: &Node,
        local: (NodeName, Answer),
        mut contacts: Vec<String>,
    ) -> Self {
        let mut survey = Self::default();
        let mut visited = BTreeSet::new();
        let mut visits = FuturesUnordered::new();
        let mut answers = vec![local];
        loop {
            for (name, answer) in std::mem::take(&mut answers) {
                if let Status::Undecided { contacts: more, .. } = &answer.status {
                    contacts.extend_from_slice(more);
                }

                let is_final = matches!(answer.status, Status::Joined(Some(_)));
                survey.nodes.insert(name, answer);
                if is_final {
                    return survey;
                }
            }

            for address in std::mem::take(&mut contacts) {
                if visited.len() >= MAX_ADDRESSES {
                    survey
                        .silent
                        .insert(address, "too many addresses".to_owned());
                    break;
                }

                if visited.insert(address.clone()) {
                    visits.push(visit(node, address));
                }
            }

            match visits.next().await {
                Some((_, Ok(found))) => answers = found,
                Some((address, Err(cause))) => {
                    survey.silent.insert(address, cause);
                }
                None => return survey,
            }
        }
    }

    /// Returns the current voters of an existing cluster, if one was found.
    ///
    /// Fails if that cluster has no quorum. A new one must not replace it even then.
    pub(super) fn existing_voters(&self) -> Result<Option<Voters>, String> {
        let mut result = Ok(None);
        for (name, answer) in &self.nodes {
            match &answer.status {
                Status::Joined(Some(voters)) => return Ok(Some(voters.clone())),
                Status::Joined(None) => {
                    result = Err(format!(
                        "{name} belongs to a cluster that has no leader; start a majority of its \
                         voters with their data, or recover it"
                    ));
                }
                Status::Undecided { .. } | Status::Founding(_) => {}
            }
        }

        result
    }

    /// Returns the voters that a node has learned to be chosen, if any.
    pub(super) fn chosen_voters(&self) -> Option<Voters> {
        self.nodes.values().find_map(|answer| match &answer.status {
            Status::Founding(voters) => Some(voters.clone()),
            Status::Undecided { .. } | Status::Joined(_) => None,
        })
    }

    /// Checks that the group is complete and expects the same voters. Returns an unused round.
    pub(super) fn next_round(&self, ours: &ExpectedVoters) -> Result<u64, String> {
        // Whatever runs at a silent address may have formed a cluster.
        if let Some((address, cause)) = self.silent.first_key_value() {
            return Err(format!(
                "no answer from {} of the known addresses, such as {address} ({cause}); start \
                 those nodes, or remove them from discovery",
                self.silent.len()
            ));
        }

        let mut highest = 0;
        for (name, answer) in &self.nodes {
            if let Status::Undecided {
                expected, round, ..
            } = &answer.status
            {
                if expected != ours {
                    return Err(format!(
                        "`cluster.expected_voters` is {ours} here and {expected} on {name}; use \
                         the same value on all nodes"
                    ));
                }
                highest = highest.max(*round);
            }
        }

        Ok(highest.saturating_add(1))
    }
}

async fn visit(node: &Node, address: String) -> (String, Result<Vec<(NodeName, Answer)>, String>) {
    let answers = ask_all_at(node, &address).await;
    (address, answers.map_err(|failure| failure.to_string()))
}

/// Asks the nodes at `address`, other than this one. For a host name, one of its IP addresses must
/// lead to a node, because a dual-stack host may listen on only one.
async fn ask_all_at(node: &Node, address: &str) -> Result<Vec<(NodeName, Answer)>, Failure> {
    let mut peers = node.connect_all(address).await?;
    let mut answers = Vec::new();
    let mut is_local = false;
    let mut failure = None;
    while let Some(peer) = peers.next().await {
        match peer {
            Ok(peer) => answers.push(timeout(REQUEST_TIMEOUT, ask(peer)).await??),
            Err(ConnectError::Unreachable { error, .. })
                if error.kind() == io::ErrorKind::AlreadyExists =>
            {
                is_local = true;
            }
            Err(error) => failure = Some(error),
        }
    }

    match failure {
        Some(error) if answers.is_empty() && !is_local => Err(error.into()),
        _ => Ok(answers),
    }
}

async fn ask(peer: Peer) -> Result<(NodeName, Answer), Failure> {
    let actor: ActorRef<Request> = peer.lookup(PUBLISHED_NAME).await?;
    let status = actor.ask(Request::Status).timeout(DEFAULT_TIMEOUT).await?;
    Ok((peer.name().parse()?, Answer { actor, status }))
}
