//! The limits of tasks, and the turns of their keys.

use futures::future::join_all;
use greenroom::durable::{CommandError, EntityRef};
use greenroom::testkit::ClusterFault::Crash;

use super::Action::{After, Cancel, Run, RunLimited, RunOnce, RunUnlimited, Send};
use super::*;

impl World {
    /// Returns the most attempts at once, of all keys and of one.
    fn peaks(&self) -> [usize; 2] {
        [false, true].map(|is_per_key| {
            let running = self.spans.iter().map(|(key, now, _)| {
                let spans = self
                    .spans
                    .iter()
                    .filter(|(other, ..)| !is_per_key || other == key);
                spans
                    .filter(|(_, start, end)| (start..end).contains(&now))
                    .count()
            });

            running.max().unwrap_or(0)
        })
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn tasks_keep_their_limits_and_end_once_under_random_faults() {
    run(3, 3, async |rig| {
        let work = async |key: u32| {
            let name = |number: u32| format!("{key}/{number:02}");
            let action = |number| match number {
                0..8 => RunLimited((number / 6).to_string()),
                _ => Run("ok".into()),
            };
            sleep(key * SECOND / 4).await;
            rig.act(key, (0..20).map(|number| (name(number), action(number))))
                .await;
            rig.act(key, [0, 5, 8, 19].map(|number| (name(number), Cancel)))
                .await;
        };

        tokio::join!(biased; rig.sim.inject_random_faults(6 * SECOND), join_all((0..16).map(work)));
        rig.sim.settle().await;

        for key in 0..16 {
            let outcomes = rig.outcomes(key).await;
            assert!(
                outcomes
                    .iter()
                    .map(|attempt| attempt.0.clone())
                    .eq((0..20).map(|number| format!("{key}/{number:02}"))),
                "{outcomes:?}"
            );

            for (name, outcome) in outcomes {
                match (outcome, rig.world.lock().attempts.get(&name)) {
                    (Err(TaskError::Cancelled { may_have_run }), attempts) => {
                        assert!(may_have_run || attempts.is_none())
                    }
                    (Ok(_), Some(attempts)) => {
                        assert!(attempts.iter().all(|attempt| attempt.1 == attempts[0].1))
                    }
                    other => panic!("{name}: {other:?}"),
                }
            }
        }

        let [total, per_key] = rig.world.lock().peaks();
        assert!(total <= 3 && per_key <= 2, "{total} {per_key}");

        // No permit has leaked.
        rig.world.lock().spans.clear();
        rig.act(
            50,
            (0..12).map(|number| (number, RunLimited((number % 2).to_string()))),
        )
        .await;
        rig.sim.settle().await;
        assert_eq!(rig.world.lock().peaks(), [3, 2]);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn quiet_key_takes_its_turn_beside_backlogs_also_after_a_takeover() {
    run(3, 1, async |rig| {
        for key in 0..8 {
            rig.act(
                key,
                (0..200).map(|number| (number, RunLimited((key % 2).to_string()))),
            )
            .await;
        }

        for node in 0..3 {
            rig.sim.inject(Crash(node));
            sleep(5 * SECOND).await;
            let name = format!("quiet {node}");
            rig.act(0, [(&name, RunLimited("quiet".into()))]).await;
            sleep(SECOND / 3).await;
            assert!(rig.world.lock().attempts.contains_key(&name));

            rig.sim.heal(&Crash(node));
            sleep(3 * SECOND).await;
        }

        assert!(
            rig.world.lock().spans.len() < 1_000,
            "the backlog has lasted"
        );

        let cancel = |key| rig.act(key, (0..200).map(|number| (number, Cancel)));
        join_all((0..8).map(cancel)).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn too_many_tasks_or_keys_are_refused_and_all_can_be_cancelled_at_once() {
    run(1, 1, async |rig| {
        let app = rig.sim.node(0).await;
        rig.act(
            0,
            (0..1_000).map(|number| (number, RunLimited((number % 5).to_string()))),
        )
        .await;
        sleep(SECOND / 20).await;

        for (key, tenant, setting) in [(0, "0", "`max_tasks`"), (1, "5", "`max_task_keys`")] {
            let result = app
                .workers
                .get(&key)
                .act(vec![("more".into(), RunLimited(tenant.into()))])
                .await;
            assert!(
                matches!(&result, Err(CommandError::Overloaded { reason, .. })
                    if reason.contains(setting)),
                "{result:?}"
            );
        }

        rig.act(0, (0..1_000).map(|number| (number, Cancel))).await;
        rig.sim.settle().await;
        assert_eq!(rig.outcomes(0).await.len(), 1_000);
    });
}

#[test]
fn key_of_a_blocked_entity_leaves_slots_for_other_keys() {
    run(1, 1, async |rig| {
        rig.act(0, (0..20).map(|number| (number, RunLimited("busy".into()))))
            .await;

        let quiet = async {
            sleep(3 * SECOND).await;
            rig.act(1, [("quiet", RunLimited("quiet".into()))]).await;
            sleep(SECOND / 2).await;
            assert_eq!(rig.outcomes(1).await.len(), 1);
        };
        tokio::join!(biased; rig.act(0, [("", Action::Block)]), quiet);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn messages_and_timers_wait_for_room_unless_they_can_never_fit() {
    run(1, 1, async |rig| {
        let tasks = |count: u32, text: &str| {
            let task = |number| (format!("{text} {number}"), RunUnlimited(text.into()));
            (0..count).map(task).collect::<Vec<_>>()
        };
        rig.act(0, tasks(1_000, "hang")).await;
        rig.act(1, [("message", Send(0, tasks(1, "a")))]).await;
        rig.act(0, [("timer", After(1, tasks(1, "b")))]).await;
        rig.act(2, [("too many", After(1, tasks(1_001, "c")))])
            .await;

        // Three failures park a message, and 20 s of waiting once counted as one.
        sleep(120 * SECOND).await;
        let runtime = &rig.sim.node(0).await.runtime;
        let parked = runtime.parked(10).await.unwrap();
        assert_eq!(parked.len(), 1, "{parked:?}");
        assert!(
            parked[0].error.contains("`max_tasks` is 1000"),
            "{parked:?}"
        );
        runtime.discard_parked(&parked[0].id).await.unwrap();

        rig.act(
            0,
            tasks(1_000, "hang")
                .into_iter()
                .map(|(name, _)| (name, Cancel)),
        )
        .await;
        rig.sim.settle().await;
        assert_eq!([rig.attempts("a 0"), rig.attempts("b 0")], [1, 1]);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn saga_step_waits_for_room_without_using_up_its_attempts() {
    let setup = async |cluster: Cluster| {
        let config = DurableConfig::default().max_tasks(1);
        let workers = cluster.durable_with(config, |_| Worker::default()).await?;

        let start = |worker: &EntityRef<Worker>, step: &StepContext<u32>| {
            worker.act(vec![(step.id().to_owned(), RunOnce(*step.input()))])
        };
        let undo = |worker: &EntityRef<Worker>, _: &StepContext<u32>| worker.act(Vec::new());
        let job = SagaDefinition::builder("job")
            .compensatable_on("start", [], &workers, |_| 0, start, undo)
            .step_config("start", StepConfig::default().max_attempts(1));
        Ok::<_, Failure>(cluster.sagas("jobs", job.build()?).await?)
    };

    Simulation::new(1, setup).run(0..1, async |sim| {
        let jobs = sim.node(0).await;
        assert_eq!(jobs.run("long", 55).await.unwrap(), Ok(()));

        let start = Instant::now();
        jobs.start("behind it", 0).await.unwrap();
        sleep(50 * SECOND).await;
        assert_eq!(jobs.result("behind it").await.unwrap(), Ok(()));
        assert!(start.elapsed() > 54 * SECOND);
    });
}
