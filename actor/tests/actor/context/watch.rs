//! Watching other actors.

use std::sync::Arc;

use greenroom::prelude::*;

use crate::support::*;

/// Makes `watcher` watch `other`, and waits until the watch is registered.
async fn watch(watcher: &ActorRef<Command>, other: &ActorRef<Command>) {
    let other = other.clone();
    let command = exec(move |ctx| {
        ctx.watch(&other);
        Box::pin(async { Ok(()) })
    });
    watcher.tell(command).await.expect("tell succeeds");
    watcher
        .ask(Command::GetInstance)
        .await
        .expect("actor replies");
}

async fn spawn_pair(system: &System, harness: &Harness) -> (ActorRef<Command>, ActorRef<Command>) {
    let watcher = harness.spawn(system, &spec("watcher")).await;
    (watcher, harness.spawn(system, &spec("a")).await)
}

const TERMINATED_LINE: &str = "watcher observes a ended: stopped";

#[tokio::test(start_paused = true)]
async fn termination_is_signalled_exactly_once() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    watch(&watcher, &a).await;
    watch(&watcher, &a).await;
    sleep(secs(1)).await;
    assert_eq!(harness.count(TERMINATED_LINE), 0);

    a.stop();
    a.kill();
    sleep(secs(60)).await;
    assert_eq!(
        harness.take_matching(&["killed", "stopped"]).len(),
        1,
        "two watches should produce one signal"
    );
}

#[tokio::test(start_paused = true)]
async fn each_watch_of_terminated_actor_signals_immediately() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    a.stop();
    a.terminated().await;

    for times in 1..=3 {
        watch(&watcher, &a).await;
        sleep(ms(1)).await;
        assert_eq!(harness.count(TERMINATED_LINE), times);
    }

    system.shutdown().await.expect("clean shutdown");
    drop(watcher);
}

#[tokio::test(start_paused = true)]
async fn watch_does_not_apply_to_later_actor_with_same_name() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    watch(&watcher, &a).await;
    a.stop();
    a.terminated().await;

    let second = harness.spawn(&system, &spec("a")).await;
    sleep(ms(1)).await;
    second.stop();
    sleep(ms(1)).await;
    assert_eq!(harness.count(TERMINATED_LINE), 1);
}

#[tokio::test(start_paused = true)]
async fn unwatch_cancels_only_that_watch() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    let other = harness.spawn(&system, &spec("other")).await;
    watch(&watcher, &a).await;
    watch(&watcher, &other).await;

    let unwatched = a.clone();
    harness.tell(
        "watcher",
        exec(move |ctx| {
            ctx.unwatch(&unwatched);
            ctx.unwatch(&unwatched);
            Box::pin(async { Ok(()) })
        }),
    );

    harness.instance("watcher").await;
    a.stop();
    other.stop();
    sleep(secs(1)).await;
    assert_eq!(harness.count(TERMINATED_LINE), 0);
    assert_eq!(
        harness.count("watcher observes other ended: stopped"),
        1,
        "the other watch should remain"
    );
}

#[tokio::test(start_paused = true)]
async fn watch_with_delivers_the_latest_custom_message() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (_watcher, a) = spawn_pair(&system, &harness).await;
    let target = a.clone();
    harness.tell(
        "watcher",
        exec(move |ctx| {
            ctx.watch_with(&target, Command::Log(1));
            ctx.watch_with(&target, Command::Log(2));
            Box::pin(async { Ok(()) })
        }),
    );

    harness.instance("watcher").await;
    a.kill();
    sleep(secs(1)).await;
    assert_eq!(
        harness.take_matching(&["killed", "watcher 1", "watcher 2"]),
        ["watcher 2"]
    );
}

#[tokio::test(start_paused = true)]
async fn watch_through_dropped_adapter_is_removed_when_watcher_stops() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    let (sender, mut adapters) = tokio::sync::mpsc::channel(1);
    harness.tell(
        "a",
        exec(move |ctx| {
            let adapter = ctx.adapt(|()| Command::Log(1)).expect("adapter is created");
            sender.try_send(adapter).expect("send succeeds");
            Box::pin(async { Ok(()) })
        }),
    );

    let adapter = adapters.recv().await.expect("adapter was sent");
    let held = Arc::new(());
    let held_clone = Arc::clone(&held);
    harness.tell(
        "watcher",
        exec(move |ctx| {
            let message = exec(move |_| {
                drop(held_clone);
                Box::pin(async { Ok(()) })
            });
            ctx.watch_with(&adapter, message);

            Box::pin(async { Ok(()) })
        }),
    );

    harness.instance("watcher").await;
    assert_eq!(Arc::strong_count(&held), 2);

    watcher.stop();
    watcher.terminated().await;
    assert_eq!(
        Arc::strong_count(&held),
        1,
        "should be released while `a` runs"
    );
    assert!(!a.is_stopped());
}

#[tokio::test(start_paused = true)]
async fn thousands_of_watched_actors_signal_once_each() {
    let system = System::new("watch");
    let harness = Harness::default();
    let watcher = harness.spawn(&system, &spec("watcher")).await;

    let mut targets = Vec::new();
    for number in 0..2_000 {
        let spawn = system.spawn(format!("a{number}"), harness.factory(&spec("a")));
        targets.push(spawn.await.expect("name is unused"));
    }

    let watched = targets.clone();
    let command = exec(move |ctx| {
        // Watch each target twice. The second watch replaces the first.
        for target in watched.iter().chain(&watched) {
            ctx.watch(target);
        }

        watched[0].stop();
        ctx.unwatch(&watched[1]);
        Box::pin(async { Ok(()) })
    });

    watcher.tell(command).await.expect("tell succeeds");
    harness.instance("watcher").await;
    targets.iter().for_each(|target| target.stop());
    sleep(secs(1)).await;

    let mut lines = harness.take_log();
    lines.retain(|line| line.starts_with("watcher observes"));
    assert_eq!(lines.len(), 1_999);

    lines.sort();
    lines.dedup();
    assert_eq!(lines.len(), 1_999, "each target should be signaled once");
}

#[tokio::test(start_paused = true)]
async fn watch_survives_restarts_of_watcher_and_target() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    watch(&watcher, &a).await;

    for _ in 0..2 {
        a.tell(Command::Panic).await.expect("tell succeeds");
        watcher.tell(Command::Fail).await.expect("tell succeeds");
        sleep(secs(40)).await;
    }

    assert_eq!(
        (
            harness.instance("watcher").await,
            harness.instance("a").await
        ),
        (3, 3)
    );
    assert_eq!(
        harness.count(TERMINATED_LINE),
        0,
        "a restart should not signal"
    );

    a.stop();
    sleep(secs(1)).await;
    assert_eq!(harness.count(TERMINATED_LINE), 1);
}

#[tokio::test(start_paused = true)]
async fn termination_during_watcher_backoff_reaches_next_instance() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    watch(&watcher, &a).await;
    watcher.tell(Command::Fail).await.expect("tell succeeds");
    sleep(ms(1)).await;
    a.stop();
    a.terminated().await;
    assert_eq!(harness.count(TERMINATED_LINE), 0);

    sleep(secs(1)).await;
    assert_eq!(harness.instance("watcher").await, 2);
    assert_eq!(harness.count(TERMINATED_LINE), 1);
}

#[tokio::test(start_paused = true)]
async fn stopped_watcher_releases_its_watch_messages() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    let alive = Arc::new(());
    let held = Arc::clone(&alive);
    let target = a.clone();
    let script = exec(move |_| {
        let _held = held;
        Box::pin(async { Ok(()) })
    });

    harness.tell(
        "watcher",
        exec(move |ctx| {
            ctx.watch_with(&target, script);
            Box::pin(async { Ok(()) })
        }),
    );

    harness.instance("watcher").await;
    assert_eq!(
        Arc::strong_count(&alive),
        2,
        "the watch should hold its message"
    );

    watcher.stop();
    watcher.terminated().await;
    assert_eq!(
        Arc::strong_count(&alive),
        1,
        "the message should be released"
    );

    a.stop();
    a.terminated().await;
}

#[tokio::test(start_paused = true)]
async fn actor_watching_itself_can_stop() {
    let system = System::new("watch");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    watch(&a, &a.clone()).await;
    a.stop();
    assert!(matches!(a.terminated().await, StopReason::Stopped));
}

#[tokio::test(start_paused = true)]
async fn mutual_watchers_shut_down_without_deadlock() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    watch(&watcher, &a).await;
    watch(&a, &watcher).await;
    system.shutdown().await.expect("clean shutdown");
    assert_eq!(
        harness.count(TERMINATED_LINE),
        1,
        "the watcher should get the signal before it terminates"
    );
}

#[tokio::test(start_paused = true)]
async fn rewatch_before_pending_signal_does_not_duplicate_it() {
    let system = System::new("watch");
    let harness = Harness::default();
    let (watcher, a) = spawn_pair(&system, &harness).await;
    watch(&watcher, &a).await;
    watcher
        .tell(Command::Work(secs(1)))
        .await
        .expect("tell succeeds");

    let other = a.clone();
    let rewatch = exec(move |ctx| {
        ctx.watch(&other);
        Box::pin(async { Ok(()) })
    });
    watcher.tell(rewatch).await.expect("tell succeeds");
    a.stop();
    a.terminated().await;
    sleep(secs(60)).await;
    assert_eq!(harness.count(TERMINATED_LINE), 1);
}
