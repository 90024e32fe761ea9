//! Regression scenarios from other systems, and misbehaving peers.

use super::*;

type TestParticipant = Participant<&'static str, &'static str>;

fn id(epoch: u64, number: u64) -> TransactionId<&'static str> {
    TransactionId {
        coordinator: "bank",
        epoch,
        number,
    }
}

fn prepare(epoch: u64, number: u64) -> Message<&'static str, &'static str> {
    let info = PrepareInfo {
        low_watermark: 0,
        reserved: 0,
        presumption: Presumption::Abort,
        other_participants: ["south"].into(),
    };
    Message::Prepare(id(epoch, number), info, "work")
}

/// Delivers `message` and returns the participant's actions. Operations succeed, and writes are
/// durable immediately.
fn deliver(
    participant: &mut TestParticipant,
    message: Message<&'static str, &'static str>,
) -> Vec<String> {
    participant.handle(ms(0), ParticipantInput::Received("bank", message));
    let mut actions = Vec::new();
    while let Some(output) = participant.poll_output() {
        match output {
            ParticipantOutput::Send(to, Message::Vote(_, vote)) => {
                actions.push(format!("{vote:?} to {to}"))
            }
            ParticipantOutput::Send(to, Message::Ack(_)) => actions.push(format!("Ack to {to}")),
            ParticipantOutput::Send(..) => {}
            ParticipantOutput::Prepare(record, operation) => {
                actions.push(operation.to_owned());
                participant.handle(
                    ms(0),
                    ParticipantInput::Prepared(record.id().clone(), Vote::Yes),
                );
            }
            ParticipantOutput::Finish { record, .. } => {
                actions.push("finish".to_owned());
                participant.handle(ms(0), ParticipantInput::Finished(record.id().clone()));
            }
            ParticipantOutput::PreparedStateLost(_) => actions.push("lost".to_owned()),
        }
    }

    actions
}

fn new_participant(config: TwoPhaseConfig) -> TestParticipant {
    Participant::open(ms(0), ParticipantLog::default(), config)
}

/// tikv/tikv#12615: a delayed prepare request acquired locks for a transaction that had already
/// been rolled back.
#[test]
fn prepare_arriving_after_abort_is_refused() {
    let mut participant = new_participant(TwoPhaseConfig::default());
    let abort = Message::Decision(id(1, 7), Decision::Abort);
    assert_eq!(deliver(&mut participant, abort), ["finish", "Ack to bank"]);
    assert_eq!(
        deliver(&mut participant, prepare(1, 7)),
        ["No(AlreadyFinished) to bank"]
    );
    assert_eq!(
        deliver(&mut participant, prepare(1, 8)),
        ["work", "Yes to bank"]
    );
}

/// Two coordinators have the same name, because one was paused and the other started to replace it.
#[test]
fn prepare_from_stale_coordinator_epoch_is_refused() {
    let mut participant = new_participant(TwoPhaseConfig::default());
    assert_eq!(
        deliver(&mut participant, prepare(2, 0)),
        ["work", "Yes to bank"]
    );
    assert_eq!(
        deliver(&mut participant, prepare(1, 9)),
        ["No(AlreadyFinished) to bank"]
    );

    // The decision for a prepared transaction is still applied.
    let commit = Message::Decision(id(2, 0), Decision::Commit);
    assert_eq!(deliver(&mut participant, commit), ["finish", "Ack to bank"]);
}

/// The participant's disk was replaced or restored from an old backup.
#[test]
fn commit_of_unprepared_transaction_reports_lost_state() {
    let mut participant = new_participant(TwoPhaseConfig::default());
    let commit = Message::Decision(id(1, 7), Decision::Commit);

    // No ack: the coordinator must keep the decision in case the lost state is restored.
    assert_eq!(deliver(&mut participant, commit), ["lost"]);

    // An operator has investigated and confirms the commit.
    participant.handle(
        ms(0),
        ParticipantInput::HeuristicDecision(id(1, 7), Decision::Commit),
    );

    let commit = Message::Decision(id(1, 7), Decision::Commit);
    assert_eq!(deliver(&mut participant, commit), ["finish", "Ack to bank"]);
}

#[test]
fn participant_refuses_transactions_beyond_max_in_flight() {
    let mut participant = new_participant(TwoPhaseConfig {
        max_in_flight: 2,
        ..TwoPhaseConfig::default()
    });

    for number in 0..2 {
        let actions = deliver(&mut participant, prepare(1, number));
        assert_eq!(actions, ["work", "Yes to bank"]);
    }

    assert_eq!(
        deliver(&mut participant, prepare(1, 2)),
        ["No(Overloaded) to bank"]
    );

    deliver(
        &mut participant,
        Message::Decision(id(1, 0), Decision::Commit),
    );
    assert_eq!(
        deliver(&mut participant, prepare(1, 2)),
        ["work", "Yes to bank"]
    );
}

#[test]
fn coordinator_refuses_transactions_beyond_max_in_flight() {
    let config = TwoPhaseConfig {
        max_in_flight: 1,
        ..TwoPhaseConfig::default()
    };

    let mut bank: Coordinator<&str, &str> =
        Coordinator::open(ms(0), "bank", 1, CoordinatorLog::default(), config);
    for client in 0..2 {
        let operations = [("north", "work"), ("south", "work")].into();
        let begin = CoordinatorInput::Begin {
            id: client,
            operations,
        };
        bank.handle(ms(0), begin);
    }

    let mut outputs = std::iter::from_fn(|| bank.poll_output());
    assert!(
        outputs.any(|output| output == CoordinatorOutput::Decided(1, Err(CommitError::Overloaded)))
    );
}

/// Duplicate votes, votes from non-participants and a yes after a no are all ignored.
#[test]
fn only_the_first_vote_of_each_participant_counts() {
    let config = TwoPhaseConfig::default();
    let mut bank: Coordinator<&str, &str> =
        Coordinator::open(ms(0), "bank", 1, CoordinatorLog::default(), config);

    let operations = [("north", "work"), ("south", "work")].into();
    let begin = CoordinatorInput::Begin { id: 0, operations };
    bank.handle(ms(0), begin);

    let mut vote = |from, vote| {
        let vote = Message::Vote(id(1, 0), vote);
        bank.handle(ms(0), CoordinatorInput::Received(from, vote));
        let outputs = std::iter::from_fn(|| bank.poll_output());
        let results = outputs.filter_map(|output| match output {
            CoordinatorOutput::Decided(_, result) => Some(result),
            _ => None,
        });
        results.collect::<Vec<_>>()
    };
    assert_eq!(vote("north", Vote::Yes), []);
    assert_eq!(vote("north", Vote::Yes), []);
    assert_eq!(vote("east", Vote::Yes), []);

    let refused = Err(CommitError::Refused("south", NoVoteReason::LockConflict));
    assert_eq!(
        vote("south", Vote::No(NoVoteReason::LockConflict)),
        [refused]
    );
    assert_eq!(vote("south", Vote::Yes), []);
}

/// The participant may have capacity a moment later and prepare on a resent request.
#[test]
fn overloaded_participant_is_sent_abort_under_presumed_commit() {
    let config = TwoPhaseConfig {
        presumption: Presumption::Commit,
        ..TwoPhaseConfig::default()
    };
    let mut bank: Coordinator<&str, &str> =
        Coordinator::open(ms(0), "bank", 1, CoordinatorLog::default(), config);

    let operations = [("north", "work"), ("south", "work")].into();
    let begin = CoordinatorInput::Begin { id: 0, operations };
    bank.handle(ms(0), begin);
    bank.handle(ms(0), CoordinatorInput::Persisted(1));

    let overloaded = Message::Vote(id(1, 0), Vote::No(NoVoteReason::Overloaded));
    bank.handle(ms(0), CoordinatorInput::Received("north", overloaded));
    let abort = Message::Decision(id(1, 0), Decision::Abort);
    let mut outputs = std::iter::from_fn(|| bank.poll_output());
    assert!(outputs.any(|output| output == CoordinatorOutput::Send("north", abort.clone())));
}

#[test]
fn coordinator_beyond_the_limit_is_refused_and_none_is_forgotten() {
    let mut participant = new_participant(TwoPhaseConfig {
        max_coordinators: 1,
        ..TwoPhaseConfig::default()
    });
    deliver(&mut participant, prepare(1, 7));
    deliver(
        &mut participant,
        Message::Decision(id(1, 7), Decision::Commit),
    );

    let (Message::Prepare(_, info, work), mut other) = (prepare(1, 7), id(1, 7)) else {
        unreachable!()
    };

    other.coordinator = "shop";
    let mut from_shop = |message| {
        participant.handle(ms(0), ParticipantInput::Received("shop", message));
        std::iter::from_fn(|| participant.poll_output()).collect::<Vec<_>>()
    };

    let to_shop = |message| [ParticipantOutput::Send("shop", message)];
    for _ in 0..2 {
        assert_eq!(
            from_shop(Message::Prepare(other.clone(), info.clone(), work)),
            to_shop(Message::Vote(
                other.clone(),
                Vote::No(NoVoteReason::Overloaded)
            ))
        );
        assert_eq!(
            from_shop(Message::Decision(other.clone(), Decision::Abort)),
            to_shop(Message::Ack(other.clone()))
        );
        assert_eq!(
            from_shop(Message::Inquiry(other.clone(), Presumption::Abort)),
            []
        );
    }

    assert_eq!(participant.coordinator_usage(), (1, 1));
    assert_eq!(deliver(&mut participant, prepare(1, 7)), ["Ack to bank"]);
}

#[test]
fn unanswered_transaction_ends_exactly_at_its_timeout() {
    // A sole participant may have committed, so it gets a second period to say so.
    for (participants, periods) in [(&["north", "south"][..], 1), (&["north"], 2)] {
        for timeout in [30, 1_600, 5_000].map(ms) {
            let config = TwoPhaseConfig {
                prepare_timeout: timeout,
                ..TwoPhaseConfig::default()
            };
            let mut bank = Coordinator::open(ms(0), "bank", 1, CoordinatorLog::default(), config);

            let begin = CoordinatorInput::Begin {
                id: 0,
                operations: participants.iter().map(|name| (*name, "work")).collect(),
            };
            bank.handle(ms(0), begin);

            let mut now = ms(0);
            while !std::iter::from_fn(|| bank.poll_output())
                .any(|output| matches!(output, CoordinatorOutput::Decided(..)))
            {
                now = bank.poll_timeout().expect("a timer is set");
                bank.handle_timeout(now);
            }

            assert_eq!(now, timeout * periods, "{participants:?}");
        }
    }
}

#[test]
fn participants_are_asked_in_turn_and_only_those_that_were_asked_are_told_to_abort() {
    let config = TwoPhaseConfig::default();
    let mut bank = Coordinator::open(ms(0), "bank", 1, CoordinatorLog::default(), config);
    let mut recipients = |input| {
        bank.handle(ms(0), input);
        let outputs = std::iter::from_fn(|| bank.poll_output());
        let recipients = outputs.filter_map(|output| match output {
            CoordinatorOutput::Send(to, _) => Some(to),
            _ => None,
        });
        recipients.collect::<Vec<_>>()
    };
    let yes = |from| CoordinatorInput::Received(from, Message::Vote(id(1, 0), Vote::Yes));

    let operations = ["west", "south", "north"].map(|name| (name, "work")).into();
    let begin = CoordinatorInput::Begin { id: 0, operations };
    assert_eq!(recipients(begin), ["north"]);
    assert_eq!(recipients(yes("south")), [""; 0]);
    assert_eq!(recipients(yes("north")), ["south"]);

    let abort = CoordinatorInput::AbortUndecided;
    assert_eq!(recipients(abort), ["north", "south"]);
}

#[test]
fn other_participants_are_asked_only_once_the_decision_is_overdue() {
    let config = TwoPhaseConfig::default();
    let timeout = config.prepare_timeout;
    let mut participant = new_participant(config);
    deliver(&mut participant, prepare(1, 0));

    let mut now = ms(0);
    while !std::iter::from_fn(|| participant.poll_output())
        .any(|output| matches!(output, ParticipantOutput::Send("south", _)))
    {
        now = participant.poll_timeout().expect("a timer is set");
        participant.handle_timeout(now);
    }

    assert!((timeout..timeout * 2).contains(&now), "{now:?}");
}

#[test]
fn abort_during_a_prepare_takes_effect_without_another_message() {
    let mut participant = new_participant(TwoPhaseConfig::default());
    participant.handle(ms(0), ParticipantInput::Received("bank", prepare(1, 0)));

    let abort = Message::Decision(id(1, 0), Decision::Abort);
    assert_eq!(deliver(&mut participant, abort), ["work", "finish"]);
    assert!(participant.is_idle());
}

#[test]
fn draining_participant_finishes_its_transactions_and_ignores_new_ones() {
    let mut participant = new_participant(TwoPhaseConfig::default());
    deliver(&mut participant, prepare(1, 0));
    participant.handle(ms(0), ParticipantInput::Drain);

    assert_eq!(deliver(&mut participant, prepare(1, 0)), ["Yes to bank"]);
    assert_eq!(deliver(&mut participant, prepare(1, 1)), [""; 0]);

    let commit = Message::Decision(id(1, 0), Decision::Commit);
    assert_eq!(deliver(&mut participant, commit), ["finish", "Ack to bank"]);
    assert!(participant.is_idle());
}
