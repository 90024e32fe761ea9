//! Checkers for atomic commitment: all participants of a transaction reach the same decision.

use std::fmt;

use super::Violation;
use crate::node::NodeId;

/// A node's vote or decision in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CommitEvent {
    /// The node voted yes: it is prepared, and will commit if instructed to.
    VotedYes,
    /// The node voted no: it will not commit.
    VotedNo,
    /// The node committed.
    Committed,
    /// The node aborted.
    Aborted,
}

impl CommitEvent {
    const fn is_decision(self) -> bool {
        matches!(self, Self::Committed | Self::Aborted)
    }
}

impl fmt::Display for CommitEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::VotedYes => "voted yes",
            Self::VotedNo => "voted no",
            Self::Committed => "committed",
            Self::Aborted => "aborted",
        })
    }
}

/// Checks the safety properties of one transaction, which must hold at all times and under any
/// faults. The rule numbers are those of Bernstein, Hadzilacos and Goodman:
///
/// - AC1: all nodes that decide reach the same decision.
/// - AC2: no node reverses its decision.
/// - AC3: the transaction commits only after all `participants` have voted yes.
///
/// `events` must be in the order in which they occurred. Nodes other than participants, such as a
/// coordinator, may also decide.
///
/// # Errors
///
/// Returns a [`Violation`] that names the rule and the nodes that break it.
///
/// ```
/// use greenroom_sim::NodeId;
/// use greenroom_sim::check::{CommitEvent, check_commit_safety};
///
/// let [a, b] = [1, 2].map(NodeId);
/// let events = [(a, CommitEvent::VotedYes), (a, CommitEvent::Committed)];
/// assert_eq!(
///     check_commit_safety(&[a, b], &events).unwrap_err().to_string(),
///     "AC3: node 1 committed before node 2 voted yes"
/// );
/// ```
pub fn check_commit_safety(
    participants: &[NodeId],
    events: &[(NodeId, CommitEvent)],
) -> Result<(), Violation> {
    let mut decided: Vec<(NodeId, CommitEvent)> = Vec::new();
    for (index, (node, event)) in events.iter().enumerate() {
        if !event.is_decision() {
            continue;
        }

        // Look at the node's own decisions first: a reversal (AC2) is the more specific diagnosis.
        let same_node = decided.iter().filter(|(decider, _)| decider == node);
        let mut earlier = same_node.chain(&decided);
        if let Some((decider, other)) = earlier.find(|(_, earlier_event)| earlier_event != event) {
            let rule = if decider == node { "AC2" } else { "AC1" };
            return Err(Violation(format!(
                "{rule}: conflicting decisions: {decider} {other}, and then {node} {event}"
            )));
        }

        let voted_yes = |voter: &NodeId| events[..index].contains(&(*voter, CommitEvent::VotedYes));
        if *event == CommitEvent::Committed
            && let Some(missing) = participants.iter().find(|voter| !voted_yes(voter))
        {
            return Err(Violation(format!(
                "AC3: {node} committed before {missing} voted yes"
            )));
        }

        decided.push((*node, *event));
    }

    Ok(())
}

/// Checks the liveness properties of one transaction. Call it at the end of a run, after a
/// sufficiently long period without faults.
///
/// - AC4: if all `participants` voted yes and no fault occurred at all (`is_faultless`), the
///   transaction commits.
/// - AC5: all `participants` have decided. The caller must leave out nodes that are down.
///
/// # Errors
///
/// Returns a [`Violation`] that names the rule and the node that breaks it.
pub fn check_commit_termination(
    participants: &[NodeId],
    events: &[(NodeId, CommitEvent)],
    is_faultless: bool,
) -> Result<(), Violation> {
    let has = |node: &NodeId, event| events.contains(&(*node, event));
    let all_yes = participants
        .iter()
        .all(|node| has(node, CommitEvent::VotedYes));
    let aborted = participants
        .iter()
        .find(|node| has(node, CommitEvent::Aborted));

    if all_yes
        && is_faultless
        && let Some(node) = aborted
    {
        return Err(Violation(format!(
            "AC4: {node} aborted although all participants voted yes and no fault occurred"
        )));
    }

    let is_decided =
        |node: &NodeId| has(node, CommitEvent::Committed) || has(node, CommitEvent::Aborted);
    match participants.iter().find(|node| !is_decided(node)) {
        None => Ok(()),
        Some(node) => Err(Violation(format!("AC5: {node} has not decided"))),
    }
}

#[cfg(test)]
mod tests {
    use super::CommitEvent::*;
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    #[test]
    fn each_violation_is_reported_under_its_own_rule() {
        let violated_rule = |events: &[_], is_faultless| {
            let safety = check_commit_safety(&[A, B], events);
            let error =
                safety.and_then(|()| check_commit_termination(&[A, B], events, is_faultless));
            error.map_or_else(
                |error| error.to_string()[..3].to_owned(),
                |()| "".to_owned(),
            )
        };

        let all_yes = [(A, VotedYes), (B, VotedYes)];
        let after_votes = |decisions: [(NodeId, CommitEvent); 2]| [all_yes, decisions].concat();
        assert_eq!(
            violated_rule(&after_votes([(A, Committed), (B, Committed)]), true),
            ""
        );
        assert_eq!(
            violated_rule(&after_votes([(A, Aborted), (B, Aborted)]), false),
            ""
        );
        assert_eq!(
            violated_rule(&after_votes([(A, Committed), (B, Aborted)]), false),
            "AC1"
        );
        assert_eq!(
            violated_rule(&after_votes([(A, Aborted), (A, Committed)]), false),
            "AC2"
        );
        assert_eq!(
            violated_rule(&[(A, VotedYes), (B, VotedNo), (A, Committed)], false),
            "AC3"
        );

        // B's vote comes after the commit.
        assert_eq!(
            violated_rule(&[(A, VotedYes), (A, Committed), (B, VotedYes)], false),
            "AC3"
        );
        assert_eq!(
            violated_rule(&after_votes([(A, Aborted), (B, Aborted)]), true),
            "AC4"
        );
        assert_eq!(
            violated_rule(&[(A, VotedYes), (B, VotedNo), (B, Aborted)], true),
            "AC5"
        );
    }
}
