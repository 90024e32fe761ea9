//! The cost of a transaction in messages and forced writes.

use std::collections::VecDeque;

use super::*;

type Operations = BTreeMap<u8, Vote>;
type Network = VecDeque<(u8, u8, Message<u8, Vote>)>;

/// Handles a participant's outputs and returns the number of forced writes.
fn drain_outputs(id: u8, participant: &mut Participant<u8, Vote>, network: &mut Network) -> usize {
    let mut forced = 0;
    while let Some(output) = participant.poll_output() {
        match output {
            ParticipantOutput::Send(to, message) => network.push_back((id, to, message)),
            ParticipantOutput::Prepare(record, vote) => {
                let transaction = record.id().clone();
                // A sole participant's record is part of its own write, so it costs nothing extra.
                let needs_sync =
                    matches!(record, ParticipantRecord::Prepared(..)) && vote == Vote::Yes;
                forced += usize::from(needs_sync);
                participant.handle(ms(0), ParticipantInput::Prepared(transaction, vote));
            }
            ParticipantOutput::Finish { record, is_forced } => {
                forced += usize::from(is_forced);
                participant.handle(ms(0), ParticipantInput::Finished(record.id().clone()));
            }
            ParticipantOutput::PreparedStateLost(transaction) => {
                panic!("participant {id} lost the prepared state of {transaction}")
            }
        }
    }

    forced
}

/// Runs a transaction with the given `votes`, and returns its decision, message count and forced
/// write count.
fn cost(presumption: Presumption, votes: &[Vote]) -> (Decision, usize, usize) {
    let config = TwoPhaseConfig {
        presumption,
        ..TwoPhaseConfig::default()
    };
    let mut coordinator =
        Coordinator::open(ms(0), 0_u8, 1, CoordinatorLog::default(), config.clone());

    let operations: Operations = (1..).zip(votes.iter().cloned()).collect();
    let mut participants: BTreeMap<u8, Participant<u8, Vote>> = operations
        .keys()
        .map(|node| {
            (
                *node,
                Participant::open(ms(0), ParticipantLog::default(), config.clone()),
            )
        })
        .collect();

    let mut messages = 0;
    let mut forced = 0;
    let mut decided = None;

    coordinator.handle(ms(0), CoordinatorInput::Begin { id: 7, operations });

    let mut network = Network::new();
    loop {
        while let Some(output) = coordinator.poll_output() {
            match output {
                CoordinatorOutput::Send(to, message) => network.push_back((0, to, message)),
                CoordinatorOutput::Persist { seq, is_forced, .. } => {
                    forced += usize::from(is_forced);
                    coordinator.handle(ms(0), CoordinatorInput::Persisted(seq));
                }
                CoordinatorOutput::PersistConditional { .. } => unreachable!("none is conditional"),
                CoordinatorOutput::Decided(id, result) => {
                    let decision = result.map_or(Decision::Abort, |()| Decision::Commit);
                    assert_eq!((id, decided.replace(decision)), (7, None));
                }
            }
        }

        for (address, participant) in &mut participants {
            forced += drain_outputs(*address, participant, &mut network);
        }

        let Some((from, to, message)) = network.pop_front() else {
            break;
        };

        messages += 1;
        match to {
            0 => coordinator.handle(ms(0), CoordinatorInput::Received(from, message)),
            to => {
                let participant = participants.get_mut(&to).expect("participant exists");
                participant.handle(ms(0), ParticipantInput::Received(from, message));
            }
        }
    }

    assert!(
        participants
            .values()
            .all(|participant| participant.in_doubt().next().is_none())
    );

    (decided.expect("transaction is decided"), messages, forced)
}

#[test]
fn message_and_forced_write_counts_match_the_formulas() {
    use Vote::Yes;

    let no = Vote::No(NoVoteReason::LockConflict);
    for count in 2..6 {
        let all_yes = vec![Yes; count];
        let committed = (Decision::Commit, 4 * count, 2 * count + 1);
        assert_eq!(cost(Presumption::Abort, &all_yes), committed);

        let committed = (Decision::Commit, 3 * count, count + 2);
        assert_eq!(cost(Presumption::Commit, &all_yes), committed);
    }

    for presumption in [Presumption::Abort, Presumption::Commit] {
        // A sole participant decides alone and logs the outcome together with its changes.
        assert_eq!(cost(presumption, &[Yes]), (Decision::Commit, 2, 0));
        assert_eq!(
            cost(presumption, std::slice::from_ref(&no)),
            (Decision::Abort, 2, 0)
        );
        assert_eq!(
            cost(presumption, &[Yes, no.clone(), Yes]).0,
            Decision::Abort
        );
    }
}
