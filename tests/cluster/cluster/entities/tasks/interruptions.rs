//! Deployments let attempts finish, and an attempt that is lost all the same counts.

use futures::future::join_all;
use greenroom::durable::TaskState;
use greenroom::testkit::ClusterFault::{Crash, Stop};

use super::Action::{Cancel, RunOnce, RunUnlimited};
use super::*;

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn deployment_lets_attempts_finish_while_their_entities_answer() {
    for nodes in [1, 3] {
        run(nodes, 1, async |rig| {
            // More than can run at once, so some wait for another node.
            join_all((0..30).map(|key| rig.act(key, [(key, RunOnce(20))]))).await;
            sleep(SECOND).await;

            let read = async {
                sleep(3 * SECOND).await;
                let app = rig.sim.node(nodes - 1).await;
                for key in 0..30 {
                    app.workers
                        .get(&key)
                        .outcomes()
                        .timeout(SECOND)
                        .await
                        .unwrap();
                }
            };
            tokio::join!(biased; rig.deploy(), read);
            // The tasks that have waited take longer than `settle` allows.
            sleep(30 * SECOND).await;
            rig.sim.settle().await;

            for key in 0..30 {
                assert_eq!(
                    rig.outcomes(key).await,
                    [(key.to_string(), Ok("ok".into()))]
                );
                assert_eq!(rig.attempts(&key.to_string()), 1);
            }
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn rebalancing_lets_attempts_finish() {
    run(3, 1, async |rig| {
        rig.sim.inject(Stop(2));
        sleep(30 * SECOND).await;
        join_all((0..30).map(|key| rig.act(key, [(key, RunOnce(20))]))).await;
        sleep(SECOND).await;

        // The node that returns takes a third of the shards.
        rig.sim.heal(&Stop(2));
        rig.sim.settle().await;

        for key in 0..30 {
            assert_eq!(
                rig.outcomes(key).await,
                [(key.to_string(), Ok("ok".into()))]
            );
            assert_eq!(rig.attempts(&key.to_string()), 1);
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn one_attempt_means_at_most_once_and_waiting_tasks_keep_theirs() {
    for (fault, error) in [(Crash(0), "was lost"), (Stop(0), "has interrupted")] {
        run(1, 1, async |rig| {
            // The ninth waits for a slot.
            let seconds = |number| if number < 8 { 50 } else { 1 };
            rig.act(0, (0..9).map(|number| (number, RunOnce(seconds(number)))))
                .await;
            sleep(SECOND).await;
            rig.sim.inject_for(fault.clone(), 20 * SECOND).await;

            let lost = (0..8).map(|number| format!("{number}: failed too often: the node {error}"));
            let expected: Vec<_> = lost.chain(["8: ok".to_owned()]).collect();
            rig.expect(&Vec::from_iter(expected.iter().map(String::as_str)))
                .await;
            assert!((0..9).all(|number| rig.attempts(&number.to_string()) == 1));
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn task_that_ends_its_process_is_isolated_and_parked_for_an_operator() {
    run(1, 1, async |rig| {
        let names = ["a", "b", "fatal", "z"];
        let text = |name| match name {
            "fatal" => "hang hang hang hang hang ok",
            _ => "hang hang slow",
        };
        rig.act(0, names.map(|name| (name, RunUnlimited(text(name).into()))))
            .await;

        for crash in 0..5 {
            let expected = if crash < 2 { &names[..] } else { &["fatal"] };
            while !expected
                .iter()
                .all(|name| rig.world.lock().running.contains(*name))
            {
                sleep(SECOND / 10).await;
            }

            sleep(SECOND / 2).await;
            assert_eq!(rig.world.lock().running.len(), expected.len());
            rig.sim.inject_for(Crash(0), SECOND).await;
        }
        rig.expect(&["a: hang", "b: hang", "z: hang"]).await;

        let runtime = &rig.sim.node(0).await.runtime;
        let failing = runtime.failing_tasks(9).await.unwrap();
        let listed = failing.iter().map(|task| (&*task.name, task.state));
        assert_eq!(Vec::from_iter(listed), [("fatal", TaskState::Parked)]);
        assert_eq!(rig.attempts("fatal"), 5);

        assert_eq!(runtime.retry_task(&failing[0].id).await, Ok(true));
        rig.expect(&["a: ", "b: ", "fatal: hang", "z: "]).await;
        assert_eq!(runtime.cancel_task(&failing[0].id).await, Ok(false));
    });
}

#[test]
fn suspects_leave_their_slots_to_other_tasks() {
    run(1, 1, async |rig| {
        let suspects = (0..8).map(|number| (number, RunUnlimited("hang".into())));
        rig.act(1, suspects).await;
        for _ in 0..2 {
            sleep(10 * SECOND).await;
            rig.sim.inject_for(Crash(0), SECOND).await;
        }

        sleep(10 * SECOND).await;
        rig.act(0, [("new", RunOnce(0))]).await;
        sleep(3 * SECOND).await;
        assert_eq!(rig.attempts("new"), 1);
        assert_eq!(rig.world.lock().running.len(), 1);

        rig.act(1, (0..8).map(|number| (number, Cancel))).await;
    });
}
