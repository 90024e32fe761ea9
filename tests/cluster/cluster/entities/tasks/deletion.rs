//! What an entity has started continues after its deletion, but does not bring it back.

use greenroom::saga::SagaOutcome::{Compensated, Completed};
use greenroom::saga::SagaState;
use greenroom::testkit::ClusterFault::Crash;

use super::Action::{After, Ask, Cancel, Delete, Run, Send, StartSaga, Touch, Visit};
use super::*;
use crate::ledger::assert_error;

fn work() -> Vec<(String, Action)> {
    let to_itself = vec![("message".into(), Touch)];
    vec![
        ("task".into(), Run("slow".into())),
        ("ask".into(), Ask("ok".into())),
        ("saga".into(), StartSaga("saga".into(), 1)),
        ("send".into(), Send(0, to_itself)),
    ]
}

/// Discards the parked outcomes, and returns their number.
async fn discard_outcomes(rig: &Rig<'_>) -> usize {
    let runtime = &rig.sim.node(0).await.runtime;
    let parked = runtime.parked(10).await.expect("the store works");
    for outcome in &parked {
        assert!(outcome.error.contains("erasure"), "{outcome:?}");
        assert_eq!(runtime.discard_parked(&outcome.id).await, Ok(true));
    }
    parked.len()
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn work_runs_in_any_order_with_the_deletion_and_leaves_the_entity_deleted() {
    let delete = || vec![("delete".to_owned(), Delete)];
    let touch = || vec![("touch".to_owned(), Touch)];
    let commands = [
        vec![[work(), delete()].concat()],
        vec![[delete(), work()].concat()],
        vec![touch(), [work(), delete()].concat()],
        vec![work(), delete()],
        // The entity has no state, and only the saga can still return.
        vec![work()[2..3].to_vec(), delete()],
    ];

    for commands in commands {
        run(1, 1, async |rig| {
            for actions in &commands {
                rig.act(0, actions.clone()).await;
            }
            sleep(3 * SECOND).await;
            let parked = discard_outcomes(&rig).await;
            rig.expect(&[]).await;

            let has_task = commands.concat().iter().any(|(name, _)| name == "task");
            assert!(parked > usize::from(has_task), "{parked}");
            assert_eq!(rig.attempts("task"), usize::from(has_task));
            assert_eq!(rig.attempts("step"), 1);
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn new_entity_does_not_see_the_tasks_of_the_deleted_one_also_after_a_crash() {
    run(1, 1, async |rig| {
        rig.act(0, [("a", Run("fail old".into())), ("", Delete)])
            .await;
        rig.act(0, [("a", Run("fail fail new".into()))]).await;
        rig.sim.inject_for(Crash(0), SECOND).await;
        sleep(20 * SECOND).await;
        assert_eq!(discard_outcomes(&rig).await, 1);

        rig.expect(&["a: fail fail new"]).await;
        let tasks = rig
            .sim
            .node(0)
            .await
            .runtime
            .tasks_of("workers", "0", 9)
            .await;
        assert_eq!(tasks.unwrap().len(), 2, "both have ended");
    });
}

#[test]
fn outcome_that_is_queued_does_not_bring_back_an_entity_that_had_no_state() {
    run(1, 1, async |rig| {
        let cluster = rig.sim.cluster(0).await;
        cluster.pause_tasks().await.unwrap();
        for action in [Run("ok".into()), Cancel, Delete] {
            rig.act(0, [("a", action)]).await;
        }

        cluster.resume_tasks().await.unwrap();
        rig.expect(&[]).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn saga_finishes_without_bringing_back_the_entity_that_has_started_it() {
    // The deletion comes before the first step, the last step, or the compensation.
    let cases = [
        ("ok", Duration::ZERO, Some(Compensated)),
        ("ok", SECOND, Some(Completed)),
        ("refuse", SECOND, None),
    ];

    for (id, delay, outcome) in cases {
        run(1, 1, async |rig| {
            let visit = ("visit", Visit(id.into()));
            if delay.is_zero() {
                rig.act(0, [visit, ("", Delete)]).await;
            } else {
                rig.act(0, [visit]).await;
                sleep(delay).await;
                assert_eq!(rig.outcomes(0).await.len(), 1, "the first step has run");
                rig.act(0, [("", Delete)]).await;
            }

            sleep(10 * SECOND).await;
            assert_eq!(rig.outcomes(0).await, []);

            let visits = &rig.sim.node(0).await.visits;
            match visits.status(id).await.unwrap().unwrap() {
                SagaState::Finished(finished) => {
                    assert_eq!(Some(finished), outcome);
                    let result = visits.result(id).await.unwrap();
                    assert_eq!(result.is_ok(), finished == Completed);
                }
                SagaState::Active(saga) => {
                    assert_eq!(
                        (outcome, &*saga.failed_compensations),
                        (None, &["enter".to_owned()][..])
                    );
                    visits.force_finish(id, Compensated).await.unwrap();
                }
            }
        });
    }
}

#[test]
fn timer_after_the_deletion_is_refused() {
    run(1, 1, async |rig| {
        let actions = vec![("".into(), Delete), ("timer".into(), After(1, work()))];
        let worker = rig.sim.node(0).await.workers.get(&0);
        assert_error(worker.act(actions).await, "a timer after `delete`");
    });
}
