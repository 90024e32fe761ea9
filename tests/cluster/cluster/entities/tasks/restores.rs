//! Idempotency keys follow from their causes, and a restore pauses all work.

use greenroom::durable::{FeedItem, Projection, ProjectionAction};

use super::Action::{
    After, Ask, Every, NextMinute, Run, RunOnce, RunThen, RunUnnamed, Send, SendSet, StartSaga,
    Touch, Visit,
};
use super::*;

impl Rig<'_> {
    /// Removes and returns the idempotency keys of all attempts of tasks so far.
    fn take_keys(&self) -> BTreeSet<String> {
        let attempts = std::mem::take(&mut self.world.lock().attempts);
        let keys = attempts.into_values().flatten().map(|(_, key)| key);
        keys.filter(|key| !key.is_empty()).collect()
    }

    async fn resume(&self) {
        let cluster = self.sim.cluster(0).await;
        cluster.resume_tasks().await.expect("there are no faults");
    }
}

/// Returns actions that start three tasks, of which two are alike.
fn tasks() -> Vec<(String, Action)> {
    let unnamed = || ("unnamed".to_owned(), RunUnnamed("ok".into()));
    vec![("named".into(), Run("ok".into())), unnamed(), unnamed()]
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn repeated_causes_get_the_same_keys_and_all_other_tasks_get_their_own() {
    run(1, 1, async |rig| {
        let send = |key| ("send".to_owned(), Send(key, tasks()));
        let set = ("set".to_owned(), SendSet(13));
        let chain = vec![send(11), set, ("timer".into(), After(5, vec![send(12)]))];
        rig.act(0, [("once", After(20, tasks()))]).await;
        rig.act(1, [("once", After(20, tasks()))]).await;
        rig.act(2, [("once", After(20, chain))]).await;
        rig.sim.settle().await;
        let backup = rig.sim.backup().await;

        let play = async || {
            let request = [vec![("request".into(), Touch)], tasks()].concat();
            rig.act(3, request).await;
            sleep(30 * SECOND).await;
            rig.take_keys()
        };
        let keys = play().await;
        assert_eq!(keys.len(), 5 * 3 + 1);

        rig.sim.restore(&backup).await;
        rig.resume().await;
        assert_eq!(play().await, keys);

        // The request ID has expired, and the timer is set again.
        rig.sim.fast_forward(100_000 * SECOND).await;
        sleep(40 * SECOND).await;
        rig.act(0, [("once", After(20, tasks()))]).await;
        let later = play().await;
        assert!(
            later.len() == 2 * 3 && later.is_disjoint(&keys),
            "{later:?}"
        );

        rig.act(4, [("periodic", Every(10, tasks()))]).await;
        sleep(35 * SECOND).await;
        assert_eq!(rig.take_keys().len(), 3 * 3, "each tick has its own");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn restore_pauses_timers_tasks_and_sagas_until_they_are_resumed() {
    run(3, 1, async |rig| {
        rig.sim.cluster(1).await.pause_tasks().await.unwrap();
        sleep(SECOND).await;

        let actions = [
            ("ask", Ask("ok".into())),
            ("once", RunOnce(0)),
            ("saga", StartSaga("saga".into(), 1)),
            ("task", Run("refuse ok".into())),
            ("timer", After(1, vec![("timer".into(), Touch)])),
        ];
        let is_paused = async || {
            sleep(10 * SECOND).await;
            let attempts = ["step", "task"].map(|name| rig.attempts(name));
            attempts == [0, 0] && rig.outcomes(0).await.len() == 1
        };
        rig.act(0, actions).await;
        assert!(is_paused().await);
        rig.deploy().await;
        assert!(is_paused().await, "a pause outlasts restarts");

        let backup = rig.sim.backup().await;
        rig.resume().await;
        sleep(3 * SECOND).await;
        let mut expected = [
            "ask: ok",
            "once: ok",
            "saga: refused",
            "task: refused",
            "timer: ",
        ];
        rig.expect(&expected).await;

        rig.take_keys();
        rig.sim.restore(&backup).await;
        assert!(is_paused().await);

        let orders = &rig.sim.node(0).await.orders;
        assert!(orders.clear_doubt("saga").await.unwrap());

        // The lost cluster may have attempted the task, so its first refusal is not final.
        rig.resume().await;
        sleep(3 * SECOND).await;
        expected[1] = "once: failed too often";
        expected[2] = "saga: failed too often";
        expected[3] = "task: refuse ok";
        rig.expect(&expected).await;
        assert_eq!(rig.attempts("once"), 0, "it runs at most once");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn periodic_timer_that_is_set_again_keeps_its_keys_and_later_work_is_not_in_doubt() {
    run(1, 1, async |rig| {
        let periodic = vec![("periodic".to_owned(), Every(10, tasks()))];
        rig.act(1, [("trial", After(5, periodic))]).await;
        let backup = rig.sim.backup().await;
        sleep(30 * SECOND).await;
        let keys = rig.take_keys();
        assert_eq!(keys.len(), 2 * 3);

        rig.sim.restore(&backup).await;
        rig.resume().await;
        sleep(25 * SECOND).await;
        assert_eq!(rig.take_keys(), keys);

        let request = [("a request", Touch), ("once", RunOnce(0))];
        rig.act(0, request).await;
        sleep(SECOND).await;
        assert_eq!(rig.attempts("once"), 1);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn saga_that_a_timer_starts_again_keeps_its_keys_and_may_have_run() {
    run(1, 1, async |rig| {
        for (key, id) in [(0, "ok"), (1, "refuse")] {
            let visit = vec![(id.to_owned(), Visit(id.into()))];
            rig.act(key, [("timer", After(10, visit))]).await;
        }
        let backup = rig.sim.backup().await;
        sleep(30 * SECOND).await;
        assert_eq!(rig.attempts("stay"), 2);
        let keys = rig.take_keys();
        assert_eq!(keys.len(), 3, "two steps, and the task of the last step");

        rig.sim.restore(&backup).await;
        rig.resume().await;
        sleep(20 * SECOND).await;
        assert!(rig.attempts("stay") > 3, "the refusal is not final");
        assert_eq!(rig.take_keys(), keys);

        let visits = &rig.sim.node(0).await.visits;
        assert!(visits.cancel("refuse").await.unwrap());
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn timer_for_a_later_time_does_not_get_the_keys_of_the_one_that_was_lost() {
    run(1, 1, async |rig| {
        let next = vec![("next".to_owned(), NextMinute(tasks()))];
        rig.act(0, [("first", After(10, next))]).await;
        let backup = rig.sim.backup().await;
        sleep(80 * SECOND).await;
        let lost = rig.take_keys();

        rig.sim.restore(&backup).await;
        rig.resume().await;
        sleep(70 * SECOND).await;
        let keys = rig.take_keys();
        assert!(keys.len() == 3 && lost.len() == 3 && keys.is_disjoint(&lost));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn doubt_outlasts_a_slow_repetition_and_ends_where_the_lost_cluster_cannot_have_got() {
    run(1, 1, async |rig| {
        let once = |name: &str| vec![(name.to_owned(), RunOnce(0))];
        let then = |text: &str, actions| vec![(String::new(), RunThen(text.into(), actions))];

        // The first takes 20 s only after the restore, and the second always takes 15 s.
        let repeated = then("flaky", once("repeated"));
        let new = (0..15).fold(once("new"), |actions, _| then("slow", actions));
        rig.act(0, [("timer", After(3, [repeated, new].concat()))])
            .await;
        let backup = rig.sim.backup().await;
        sleep(5 * SECOND).await;

        rig.sim.restore(&backup).await;
        rig.resume().await;
        sleep(40 * SECOND).await;
        rig.expect(&["new: ok", "repeated: failed too often"]).await;
        assert_eq!(rig.attempts("repeated"), 1);
    });
}

#[test]
fn saga_that_times_out_after_a_restore_may_have_had_an_effect() {
    run(1, 1, async |rig| {
        rig.act(0, [("saga", StartSaga("saga".into(), 20))]).await;
        sleep(SECOND).await;
        let backup = rig.sim.backup().await;

        rig.sim.restore(&backup).await;
        rig.resume().await;
        sleep(30 * SECOND).await;
        rig.expect(&[]).await;

        let orders = &rig.sim.node(0).await.orders;
        assert!(orders.clear_doubt("saga").await.unwrap());
        rig.expect(&["saga: failed too often"]).await;
    });
}

/// Returns a request that starts each kind of work, and changes no state.
fn request(name: &str) -> Vec<(String, Action)> {
    let other_work = vec![
        ("send".to_owned(), Send(11, tasks())),
        ("timer".to_owned(), After(1, tasks())),
    ];
    let id = (name.to_owned(), RunUnnamed(name.to_owned()));
    [vec![id], other_work].concat()
}

impl Rig<'_> {
    /// Returns the idempotency keys that a request to the entity `key` leads to.
    async fn keys_of(&self, key: u32, actions: Vec<(String, Action)>) -> BTreeSet<String> {
        self.take_keys();
        self.act(key, actions).await;
        sleep(5 * SECOND).await;
        self.take_keys()
    }

    async fn restore(&self, backup: &[u8]) {
        self.sim.restore(backup).await;
        self.resume().await;
    }

    /// Lets `days` pass, and returns a backup from before them.
    async fn skip_days(&self, days: u32) -> Vec<u8> {
        // The expiries of a tail join the queue after 30 s.
        sleep(35 * SECOND).await;
        let backup = self.sim.backup().await;

        self.sim.fast_forward(days * 86_400 * SECOND).await;
        sleep(10 * SECOND).await;
        backup
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn repeated_request_keeps_its_keys_whatever_else_was_lost() {
    run(1, 1, async |rig| {
        let mut second = request("second");
        second.push(("saga".into(), Visit("saga".into())));
        let backup = rig.sim.backup().await;

        let first_keys = rig.keys_of(0, request("first")).await;
        let second_keys = rig.keys_of(0, second.clone()).await;
        let other_keys = rig.keys_of(1, request("first")).await;
        let all = first_keys.iter().chain(&second_keys).chain(&other_keys);
        assert_eq!(BTreeSet::from_iter(all).len(), 3 * 7 + 2);

        rig.restore(&backup).await;
        assert_eq!(rig.keys_of(0, second.clone()).await, second_keys);
        rig.act(0, [("delete", Action::Delete)]).await;
        let later_backup = rig.sim.backup().await;

        for backup in [&later_backup, &backup] {
            rig.restore(backup).await;
            assert_eq!(rig.keys_of(0, request("first")).await, first_keys);
        }

        // The same ID with another command is another request.
        rig.restore(&backup).await;
        let other_keys = rig.keys_of(0, request("second")).await;
        assert!(other_keys.len() == 7 && other_keys.is_disjoint(&second_keys));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn repeated_request_keeps_its_keys_although_its_work_depends_on_the_clock() {
    run(1, 1, async |rig| {
        let request = || vec![("stamped".to_owned(), Action::Stamped)];
        let backup = rig.sim.backup().await;
        let keys = rig.keys_of(0, request()).await;
        assert_eq!(keys.len(), 3 + 2, "three tasks, and two steps");

        rig.restore(&backup).await;
        assert_eq!(rig.keys_of(0, request()).await, keys);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn event_that_is_projected_again_leads_to_the_same_keys_unless_that_is_a_rebuild() {
    run(1, 1, async |rig| {
        let project = async || {
            let relay = Projection::to_entities("relay", |item: FeedItem<Worker>, outbox| {
                if item.key == 0 {
                    outbox.send::<Worker>(&1).act(tasks()[1..].to_vec());
                }
                Ok(())
            });
            let cluster = rig.sim.cluster(0).await;
            cluster.project(relay).await.expect("it starts")
        };
        let keys = async || {
            sleep(5 * SECOND).await;
            rig.take_keys()
        };

        rig.act(0, [("first", Touch), ("second", Touch)]).await;
        let backup = rig.sim.backup().await;
        project().await;
        let lost = keys().await;
        assert_eq!(lost.len(), 2 * 2);

        rig.restore(&backup).await;
        let projection = project().await;
        assert_eq!(keys().await, lost);

        for action in [ProjectionAction::Pause, ProjectionAction::Rebuild] {
            projection.control(action).await.unwrap();
        }
        let rebuilt = keys().await;
        assert!(rebuilt.len() == lost.len() && rebuilt.is_disjoint(&lost));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn id_that_is_used_again_gets_new_keys_and_keeps_them_in_a_restore() {
    run(1, 1, async |rig| {
        let mut used = rig.keys_of(0, request("rent")).await;
        let first_keys = used.clone();

        // The trace of the first use expires before the last two, whose count continues.
        for days in [2, 366, 366, 2] {
            rig.act(0, [(days, Action::Delete)]).await;
            let backup = rig.skip_days(days).await;

            let keys = rig.keys_of(0, request("rent")).await;
            assert!(keys.len() == 7 && keys.is_disjoint(&used), "{days} days");

            rig.restore(&backup).await;
            sleep(10 * SECOND).await;
            assert_eq!(rig.keys_of(0, request("rent")).await, keys);
            used.extend(keys);
        }

        // The backup has a trace that the lost cluster has deleted, and the pause keeps it.
        rig.skip_days(2).await;
        let backup = rig.skip_days(400).await;
        assert_eq!(rig.keys_of(0, request("rent")).await, first_keys);

        rig.sim.restore(&backup).await;
        rig.act(0, request("rent")).await;
        rig.resume().await;
        sleep(5 * SECOND).await;
        assert_eq!(rig.take_keys(), first_keys);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn request_that_is_repeated_during_the_pause_is_in_doubt() {
    run(1, 1, async |rig| {
        let backup = rig.sim.backup().await;
        rig.act(0, [("once", RunOnce(0))]).await;
        rig.expect(&["once: ok"]).await;

        rig.sim.restore(&backup).await;
        rig.act(0, [("once", RunOnce(0))]).await;
        rig.resume().await;
        rig.expect(&["once: failed too often"]).await;
        assert_eq!(rig.attempts("once"), 1);
    });
}
