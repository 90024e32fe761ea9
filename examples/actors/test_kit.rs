//! How actors are tested: hours that take no time, expectations, faults, and runs that repeat.
//!
//! 1. *Virtual time*: the clock jumps to the next timer whenever nothing else is to be done. A
//!    session that reminds after ten minutes and ends after an hour is tested in milliseconds, to
//!    the second. A *probe* stands in for whom the actor talks to.
//! 2. *Injected faults*: the third message is made to fail. The supervisor restarts the actor, and
//!    the *letter box* shows what became of the message.
//! 3. *Seeds*: everything random comes from the seed, so the same seed gives the same run. A test
//!    that failed can be run again as it was.
//!
//! These would be `#[test]` functions; here they are a program that says what it does. The test kit
//! is the feature `testkit` of `greenroom`, for `[dev-dependencies]`.
//!
//! ```sh
//! cargo run --example test_kit
//! ```
//!
//! ```text
//! the session ended after 69 minutes of virtual time
//! the third click: its handler failed: a fault was injected
//! the instance that came after: Ended { clicks: 2 }
//! seed 3: worker-2 worker-2 worker-3 worker-0 worker-4 worker-4 worker-4 worker-1
//! seed 3: worker-2 worker-2 worker-3 worker-0 worker-4 worker-4 worker-4 worker-1
//! seed 4: worker-1 worker-4 worker-1 worker-3 worker-2 worker-2 worker-1 worker-0
//! ```

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit::{self, DeadLetterProbe, Faults, Probe};
use greenroom_support::script::ScenarioRunner;
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);

fn main() {
    let mut script = ScenarioRunner::from_args();
    while script.next_round() {
        idle_session_reminds_then_expires();
        injected_fault_restarts_actor();
        same_seed_gives_same_run();
    }
}

/// What a session tells its user.
#[derive(Debug, PartialEq)]
enum Notification {
    IdleReminder,
    Expired { clicks: u32 },
}

/// Ends an hour after the last click, and asks ten minutes after it.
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
        ctx.set_timer("end", 60 * MINUTE, SessionMsg::Expire)?;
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
        .expect("the name is free")
}

fn idle_session_reminds_then_expires() {
    testkit::run(1, async |system| {
        let start = Instant::now();
        let user = Probe::start(&system, "user").await;
        let session = spawn_session(&system, &user).await;

        user.expect_nothing(9 * MINUTE).await;
        session.tell(SessionMsg::Click).await.expect("it runs");
        // The click has set both timers again.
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
        println!("the session ended after {minutes} minutes of virtual time");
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
            faulty.tell(SessionMsg::Click).await.expect("it runs");
        }
        let dead_letter = dead_letters.expect().await;
        println!("the third click: {}", dead_letter.reason);
        // The two clicks before the failure were the first instance's; two are the second's.
        let notification = user.expect_within(11 * MINUTE).await;
        assert_eq!(notification, Notification::IdleReminder);
        let notification = user.expect_within(60 * MINUTE).await;
        println!("the instance that came after: {notification:?}");
        assert_eq!(notification, Notification::Expired { clicks: 2 });
        dead_letters.expect_none(MINUTE).await;
    });
}

/// Answers with its own name.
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
            let pool = system.pool("pool", 5, || Worker).routing(Routing::random());
            let pool = pool.await.expect("workers start");
            let mut chosen = Vec::new();
            for _ in 0..8 {
                chosen.push(pool.ask(|reply| reply).await.expect("an answer"));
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
