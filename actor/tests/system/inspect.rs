//! The snapshots that `System::inspect` returns.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use greenroom::ActorState;
use greenroom::prelude::*;
use greenroom_support::wait::Wait;

/// Spawns children, and sends asks to peers that reply slowly.
struct TreeActor;

enum Msg {
    Spawn(&'static str, Reply<ActorRef<Self>>),
    Ask(ActorRef<Self>),
    AskAll(Vec<ActorRef<Self>>),
    SlowReply(Reply<()>),
    Sleep,
    Fail,
}

impl Actor for TreeActor {
    type Msg = Msg;

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Spawn(name, reply) => reply.send(ctx.spawn(name, || Self).await?),
            Msg::Ask(peer) => drop(peer.ask(Msg::SlowReply).await),
            Msg::AskAll(peers) => {
                let asks = peers
                    .iter()
                    .map(|peer| peer.ask(Msg::SlowReply).into_future());
                asks.collect::<FuturesUnordered<_>>().count().await;
            }
            Msg::SlowReply(reply) => {
                tokio::time::sleep(Duration::from_secs(1)).await;
                reply.send(());
            }
            Msg::Sleep => tokio::time::sleep(Duration::from_secs(1)).await,
            Msg::Fail => return Err(Failure::message("injected failure")),
        }

        Ok(())
    }
}

async fn spawn_child(parent: &ActorRef<Msg>, name: &'static str) -> ActorRef<Msg> {
    let response = parent.ask(|reply| Msg::Spawn(name, reply)).await;
    response.expect("name is unused")
}

#[tokio::test(start_paused = true)]
async fn snapshot_shows_tree_counters_and_pending_asks() {
    let system = System::new("seen");
    let top = system
        .spawn("top", || TreeActor)
        .await
        .expect("name is unused");
    let a = spawn_child(&top, "a").await;
    let b = spawn_child(&top, "b").await;
    a.tell(Msg::Fail).await.expect("tell succeeds");
    a.tell(Msg::Ask(b.clone())).await.expect("tell succeeds");

    tokio::time::sleep(Duration::from_millis(500)).await;
    b.try_tell(Msg::Fail).expect("tell succeeds");

    let snapshot = system.inspect();
    let paths: Vec<_> = snapshot
        .actors
        .iter()
        .map(|actor| actor.path.as_str())
        .collect();
    assert_eq!(paths, ["/user", "/user/top", "/user/top/a", "/user/top/b"]);

    let depths: Vec<_> = snapshot
        .actors
        .iter()
        .map(|actor| actor.tree_depth)
        .collect();
    assert_eq!(depths, [0, 1, 2, 2]);
    assert_eq!(snapshot.find("/user/top").map(|top| top.handled), Some(2));

    let a = snapshot.find("/user/top/a").expect("actor is listed");
    assert_eq!((a.failed, a.restarts, a.state), (1, 1, ActorState::Running));
    assert_eq!(a.waits_for, Some(b.path()));

    let b = snapshot.find("/user/top/b").expect("actor is listed");
    assert_eq!(
        (b.mailbox_len, b.mailbox_capacity, b.waits_for.clone()),
        (1, 1_024, None)
    );
    assert!(
        snapshot.to_string().contains("waits for /user/top/b"),
        "{snapshot}"
    );

    tokio::time::sleep(Duration::from_secs(2)).await;
    let later = system.inspect();
    assert_eq!(
        later.find("/user/top/a").and_then(|a| a.waits_for.clone()),
        None
    );
}

#[tokio::test(start_paused = true)]
async fn actor_awaiting_several_asks_is_waiting_until_the_last_reply() {
    let system = System::new("seen");
    let spawn = |name| system.spawn(name, || TreeActor);
    let a = spawn("a").await.expect("name is unused");
    let fast = spawn("quick").await;
    let slow = spawn("slow").await;
    let fast = fast.expect("actor starts");
    let slow = slow.expect("actor starts");

    let waits_for = || {
        let snapshot = system.inspect();
        let waits_for = &snapshot.find("/user/a").expect("actor is listed").waits_for;
        waits_for.as_ref().map(ToString::to_string)
    };

    for peers in [[&slow, &fast], [&fast, &slow]] {
        let peers: Vec<_> = peers.into_iter().cloned().collect();
        // Delays the reply of `slow` by one second.
        slow.tell(Msg::Sleep).await.expect("tell succeeds");
        a.tell(Msg::AskAll(peers)).await.expect("tell succeeds");
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert!(
            waits_for().is_some(),
            "one of the two targets should be shown"
        );

        tokio::time::sleep(Duration::from_secs(1)).await;
        let remaining = waits_for();
        assert_eq!(
            remaining.as_deref(),
            Some("/user/slow"),
            "the fast peer should have replied"
        );

        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(waits_for(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn busy_time_is_extrapolated_from_sampled_messages() {
    let system = System::new("seen");
    let a = system.spawn("a", || TreeActor).await.expect("actor starts");
    for _ in 0..100 {
        a.ask(Msg::SlowReply).await.expect("actor replies");
    }

    let snapshot = system.inspect();
    let a = snapshot.find("/user/a").expect("actor is listed");
    assert_eq!(a.busy_time, Duration::from_secs(100));
}

/// Takes 10 ms to handle each message.
struct Slow;

impl Actor for Slow {
    type Msg = ();

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        tokio::time::sleep(Duration::from_millis(10)).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_reports_queue_wait_time() {
    let system = System::new("waits");
    let slow = system.spawn("slow", || Slow).await.expect("actor starts");
    let wait = || {
        system
            .inspect()
            .find("/user/slow")
            .and_then(|info| info.queue_wait)
    };
    assert_eq!(wait(), None);

    for _ in 0..100 {
        for _ in 0..4 {
            slow.try_tell(()).expect("tell succeeds");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let waited = wait().expect("one time slice in 64 is sampled");
    let range = Duration::from_millis(10)..=Duration::from_millis(40);
    assert!(range.contains(&waited), "{waited:?}");

    system.shutdown().await.expect("clean shutdown");
}

/// Hangs in whichever hook it is asked to.
struct Room {
    hangs_in: &'static str,
}

#[actor]
impl Room {
    async fn hang_if(&self, hook: &str) {
        if self.hangs_in == hook {
            std::future::pending::<()>().await;
        }
    }

    #[started]
    async fn load(&mut self) {
        self.hang_if("started").await;
    }

    #[message]
    async fn save(&mut self) {
        self.hang_if("Save").await;
    }

    #[message]
    fn block(&mut self, release: std::sync::mpsc::Receiver<()>) {
        _ = release.recv();
        drop(release);
    }

    #[stopping]
    async fn flush(&mut self) {
        self.hang_if("stopping").await;
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_shows_the_running_handler_and_its_age() {
    for hook in [Some("started"), Some("Save"), Some("stopping"), None] {
        let system = System::builder("seen").stop_grace(Duration::MAX).build();
        let hangs_in = hook.unwrap_or_default();
        let rooms = system.keyed_actors("rooms", move |_: &u32| Room { hangs_in });
        let room = rooms.await.unwrap().get(&1).unwrap();

        tokio::time::sleep(Duration::from_secs(7)).await;
        room.save().await.unwrap();
        if hook == Some("stopping") {
            room.stop();
        }

        // The first is before the watchdog's first sample, and the second after its report.
        let start = tokio::time::Instant::now();
        for age in [Duration::from_millis(100), Duration::from_secs(60)] {
            tokio::time::sleep_until(start + age).await;
            let snapshot = system.inspect();
            let info = snapshot.find("/user/rooms/1").unwrap();
            assert_eq!((info.handler, info.handler_age), (hook, hook.map(|_| age)));
        }

        let text = system.inspect().to_string();
        let is_shown = text.contains(&format!("in {hangs_in} for 60.0 s"));
        assert_eq!(is_shown, hook.is_some(), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_that_blocks_its_thread_ages_too() {
    let period = Duration::from_millis(10);
    let system = System::builder("seen").blocked_thread_threshold(2 * period);
    let system = system.build();
    let room = system.spawn_blocking_actor("room", || Room { hangs_in: "" });
    let (_release, released) = std::sync::mpsc::channel();
    let start = tokio::time::Instant::now();
    room.await.unwrap().block(released).await.unwrap();

    let has_aged = async || {
        let snapshot = system.inspect();
        let info = snapshot.find("/user/room").unwrap();
        assert!(info.handler_age <= Some(start.elapsed()), "{info:?}");
        info.handler == Some("Block") && info.handler_age > Some(3 * period)
    };
    let wait = Wait::up_to(Duration::from_secs(30)).every(period);
    wait.until("the handler has aged", has_aged).await;
}
