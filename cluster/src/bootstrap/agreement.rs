//! Agreement on the first voters: single-decree Paxos (Lamport, 2001) with unanimous quorums.
//!
//! The nodes are not known in advance, so there is no majority to count. Each proposer instead
//! needs every node of its own group.

use std::collections::BTreeSet;

use futures::future::join_all;
use greenroom_protocols::replicated_log::NodeName;
use serde::{Deserialize, Serialize};

pub(super) type Voters = BTreeSet<NodeName>;

/// The number of an attempt, and the proposer that makes it unique.
pub(super) type Ballot = (u64, NodeName);

/// A request from a proposer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Proposal {
    Prepare(Ballot),
    Accept(Ballot, Voters),
}

/// A node's part in the agreement. It must be durable before it is sent to a proposer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Acceptor {
    promised: Option<Ballot>,
    accepted: Option<(Ballot, Voters)>,
}

impl Acceptor {
    /// Returns the number of the highest attempt that this node has seen.
    pub(super) fn round(&self) -> u64 {
        self.promised.as_ref().map_or(0, |(round, _)| *round)
    }

    /// Returns the state after granting `proposal`, or `None` to refuse it.
    pub(super) fn grant(&self, proposal: Proposal) -> Option<Self> {
        let mut next = self.clone();
        match proposal {
            Proposal::Prepare(ballot) if Some(&ballot) > self.promised.as_ref() => {
                next.promised = Some(ballot);
            }
            Proposal::Accept(ballot, voters) if Some(&ballot) == self.promised.as_ref() => {
                next.accepted = Some((ballot, voters));
            }
            Proposal::Prepare(_) | Proposal::Accept(..) => return None,
        }

        Some(next)
    }
}

/// Proposes `voters` to `group` through `ask`. Returns the chosen voters, which are those of an
/// earlier attempt if that may have succeeded, or `None` if a node refuses or does not answer.
pub(super) async fn propose<N, F: Future<Output = Option<Acceptor>>>(
    group: &[N],
    ballot: Ballot,
    voters: Voters,
    ask: impl Fn(&N, Proposal) -> F,
) -> Option<Voters> {
    let ask_all = |proposal: Proposal| {
        let answers: Vec<F> = group
            .iter()
            .map(|node| ask(node, proposal.clone()))
            .collect();
        join_all(answers)
    };

    let mut latest = None;
    for promise in ask_all(Proposal::Prepare(ballot.clone())).await {
        latest = latest.max(promise?.accepted);
    }

    let voters = latest.map_or(voters, |(_, earlier)| earlier);
    let answers = ask_all(Proposal::Accept(ballot, voters.clone())).await;
    answers.iter().all(Option::is_some).then_some(voters)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::time::Duration;

    use greenroom::testkit::{self, for_seeds};
    use tokio::time::sleep;

    use super::*;

    /// Each of four proposers has its own acceptor and one that it shares with each other proposer.
    #[test]
    fn groups_that_overlap_in_one_node_choose_the_same_voters() {
        for_seeds(0..300, |seed| {
            testkit::run(seed, async |system| {
                let acceptors = &RefCell::new(vec![Acceptor::default(); 16]);
                let random = &|bound: u64| system.random() % bound;
                let ask = |&node: &usize, proposal| async move {
                    sleep(Duration::from_millis(random(20))).await;
                    let next = acceptors.borrow()[node].grant(proposal);
                    let next = next.filter(|_| random(20) > 0)?;
                    acceptors.borrow_mut()[node] = next.clone();
                    sleep(Duration::from_millis(random(20))).await;

                    (random(20) > 0).then_some(next)
                };

                let proposers = (0..4).map(async |id: usize| {
                    let name: NodeName = format!("n{id}").parse().unwrap();
                    let group = [0, 1, 2, 3].map(|other| 4 * id.min(other) + id.max(other));
                    loop {
                        let rounds = group.map(|node| acceptors.borrow()[node].round());
                        let ballot = (rounds.into_iter().max().unwrap() + 1, name.clone());
                        let own = Voters::from([name.clone()]);
                        if let Some(chosen) = propose(&group, ballot, own, ask).await {
                            return chosen;
                        }

                        sleep(Duration::from_millis(random(200))).await;
                    }
                });

                let chosen: BTreeSet<_> = join_all(proposers).await.into_iter().collect();
                assert_eq!(chosen.len(), 1, "expected one choice, got {chosen:?}");
            });
        });
    }
}
