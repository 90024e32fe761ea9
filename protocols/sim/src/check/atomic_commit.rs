//! Atomic commitment: whether all parts of a transaction have come to one end.

use std::fmt;

use super::Violation;
use crate::node::NodeId;

/// What a node says or does for a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CommitEvent {
    /// It can commit, and will if it is told to.
    VotedYes,
    /// It will not commit.
    VotedNo,
    /// It has committed.
    Committed,
    /// It has aborted.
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

/// Checks what holds of one transaction at any time, whatever fails. The numbers are those of
/// Bernstein, Hadzilacos and Goodman:
///
/// - AC1: all that decide decide the same.
/// - AC2: nobody takes a decision back.
/// - AC3: it is committed only after all participants have voted yes.
///
/// `ballots` are in the order in which they were cast. Others than participants can decide too, as
/// a coordinator does.
///
/// # Errors
///
/// Names the rule, and what breaks it.
///
/// ```
/// use greenroom_sim::NodeId;
/// use greenroom_sim::check::{CommitEvent, check_commit_safety};
///
/// let (a, b) = (NodeId(1), NodeId(2));
/// let ballots = [(a, CommitEvent::VotedYes), (a, CommitEvent::Committed)];
/// assert_eq!(
///     check_commit_safety(&[a, b], &ballots).unwrap_err().to_string(),
///     "AC3: node 1 has committed, and node 2 had not voted yes"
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
        // What it has said itself is the plainer contradiction.
        let same_node = decided.iter().filter(|(decider, _)| decider == node);
        let mut earlier = same_node.chain(&decided);
        if let Some((decider, other)) = earlier.find(|(_, earlier_event)| earlier_event != event) {
            let rule = if decider == node { "AC2" } else { "AC1" };
            return Err(Violation(format!(
                "{rule}: {decider} has {other}, and then {node} has {event}"
            )));
        }
        let voted_yes = |voter: &NodeId| events[..index].contains(&(*voter, CommitEvent::VotedYes));
        let missing = participants.iter().find(|voter| !voted_yes(voter));
        if let Some(missing) = missing.filter(|_| *event == CommitEvent::Committed) {
            return Err(Violation(format!(
                "AC3: {node} has committed, and {missing} had not voted yes"
            )));
        }
        decided.push((*node, *event));
    }
    Ok(())
}

/// Checks what holds of one transaction at the end, once nothing has failed for long enough.
///
/// - AC4: if all have voted yes and nothing has failed at all, it is committed: `is_faultless`.
/// - AC5: all participants that are up have decided.
///
/// # Errors
///
/// Names the rule, and what breaks it.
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
    if let Some(node) = aborted.filter(|_| all_yes && is_faultless) {
        return Err(Violation(format!(
            "AC4: {node} has aborted, though all have voted yes and nothing has failed"
        )));
    }
    let is_decided =
        |node: &&NodeId| has(node, CommitEvent::Committed) || has(node, CommitEvent::Aborted);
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
        // One that has voted too late.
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
