//! Testing actors with virtual time, probes, fault injection and seeded randomness.
//!
//! 1. *Virtual time*: whenever all tasks are idle, the clock advances to the next timer. A session
//!    that sends a reminder after ten minutes and expires after an hour is tested in milliseconds,
//!    with exact timing. A *probe* replaces the actor that the session sends to.
//! 2. *Fault injection*: the third message is made to fail. The supervisor restarts the actor, and
//!    a *dead-letter probe* shows what happened to the message.
//! 3. *Seeds*: all randomness derives from the seed, so the same seed gives the same run, and a
//!    failed test can be reproduced exactly.
//!
//! These functions would normally be `#[test]`s; here they run as a program and print their
//! results. To use the test kit, enable the `testkit` feature of `greenroom` in
//! `[dev-dependencies]`.
//!
//! ```sh
//! cargo run -p greenroom-examples --example test_kit
//! ```
//!
//! ```text
//! the session expired after 69 minutes of virtual time
//! dead letter for the third click: its handler failed: a fault was injected
//! from the restarted instance: Expired { clicks: 2 }
//! seed 3: worker-2 worker-2 worker-3 worker-0 worker-4 worker-4 worker-4 worker-1
//! seed 3: worker-2 worker-2 worker-3 worker-0 worker-4 worker-4 worker-4 worker-1
//! seed 4: worker-1 worker-4 worker-1 worker-3 worker-2 worker-2 worker-1 worker-0
//! ```
//!
//! A copy needs `greenroom` with the feature `testkit`, and `tokio`.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit::{self, DeadLetterProbe, Faults, Probe};
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);

fn main() {
    idle_session_reminds_then_expires();
    injected_fault_restarts_actor();
    same_seed_gives_same_run();
}

/// A message from a session to its user.
#[derive(Debug, PartialEq)]
enum Notification {
    IdleReminder,
    Expired { clicks: u32 },
}

/// A session that sends a reminder 10 minutes after the last click and expires 60 minutes after it.
struct Session {
    user: ActorRef<Notification>,
    clicks: u32,
}

enum SessionMsg {
    Click,
    Remind,
    Expire,
}

impl Session {
    fn reset_timers(ctx: &mut Context<Self>) -> ActorResult {
        ctx.set_timer("remind", 10 * MINUTE, SessionMsg::Remind)?;
        ctx.set_timer("expire", 60 * MINUTE, SessionMsg::Expire)?;
        Ok(())
    }
}

impl Actor for Session {
    type Msg = SessionMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        Self::reset_timers(ctx)
    }

    async fn handle(&mut self, msg: SessionMsg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            SessionMsg::Click => {
                self.clicks += 1;
                Self::reset_timers(ctx)?;
            }
            SessionMsg::Remind => self.user.tell(Notification::IdleReminder).await?,
            SessionMsg::Expire => {
                let clicks = self.clicks;
                self.user.tell(Notification::Expired { clicks }).await?;
                ctx.stop();
            }
        }

        Ok(())
    }
}

async fn spawn_session(system: &System, user: &Probe<Notification>) -> ActorRef<SessionMsg> {
    let user = user.actor_ref();
    let factory = move || Session {
        user: user.clone(),
        clicks: 0,
    };
    system
        .spawn("session", factory)
        .await
        .expect("the name is unused")
}

fn idle_session_reminds_then_expires() {
    testkit::run(1, async |system| {
        let start = Instant::now();
        let user = Probe::start(&system, "user").await;
        let session = spawn_session(&system, &user).await;

        user.expect_nothing(9 * MINUTE).await;
        session.tell(SessionMsg::Click).await.expect("send a click");

        // The click has reset both timers.
        user.expect_nothing(9 * MINUTE).await;
        assert_eq!(
            user.expect_within(2 * MINUTE).await,
            Notification::IdleReminder
        );
        assert_eq!(
            user.expect_within(60 * MINUTE).await,
            Notification::Expired { clicks: 1 }
        );

        session.terminated().await;
        let minutes = start.elapsed().as_secs() / 60;
        println!("the session expired after {minutes} minutes of virtual time");
        assert_eq!(minutes, 69);
    });
}

fn injected_fault_restarts_actor() {
    testkit::run(2, async |system| {
        let user = Probe::start(&system, "user").await;
        let session = spawn_session(&system, &user).await;
        let mut dead_letters = DeadLetterProbe::new(&system);

        let (faulty, faults) = Faults::wrap(&session);
        faults.fail(3);

        for _ in 0..5 {
            faulty.tell(SessionMsg::Click).await.expect("send a click");
        }

        let dead_letter = dead_letters.expect().await;
        println!("dead letter for the third click: {}", dead_letter.reason);

        // The restart resets the count, so only the two clicks after the failure are reported.
        let notification = user.expect_within(11 * MINUTE).await;
        assert_eq!(notification, Notification::IdleReminder);

        let notification = user.expect_within(60 * MINUTE).await;
        println!("from the restarted instance: {notification:?}");
        assert_eq!(notification, Notification::Expired { clicks: 2 });

        dead_letters.expect_none(MINUTE).await;
    });
}

/// An actor that replies with its own name.
struct Worker;

impl Actor for Worker {
    type Msg = Reply<String>;

    async fn handle(&mut self, reply: Reply<String>, ctx: &mut Context<Self>) -> ActorResult {
        reply.send(ctx.path().name().to_owned());
        Ok(())
    }
}

fn same_seed_gives_same_run() {
    let run = |seed| {
        testkit::run(seed, async |system| {
            let pool = system
                .pool("pool", 5, || Worker)
                .routing(Routing::random())
                .await
                .expect("start the pool");

            let mut chosen = Vec::new();
            for _ in 0..8 {
                chosen.push(pool.ask(|reply| reply).await.expect("a reply"));
            }

            chosen.join(" ")
        })
    };

    println!("seed 3: {}", run(3));
    println!("seed 3: {}", run(3));
    println!("seed 4: {}", run(4));

    assert_eq!(run(3), run(3));
    assert_ne!(run(3), run(4));
}
