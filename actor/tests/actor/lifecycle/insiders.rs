//! Who can still send to an actor that is stopping.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use greenroom::prelude::*;

use crate::support::*;

/// The place in its actor from which a sender sends.
#[derive(Debug, Clone, Copy)]
enum Place {
    Handler,
    PipeToSelf,
    PipeUntilStop,
    SpawnTask,
    TokioSpawn,
}

/// Returns a command that runs `send` in `place`.
fn send_from(place: Place, send: impl Future<Output = ()> + Send + 'static) -> Command {
    exec(move |ctx| {
        Box::pin(async move {
            match place {
                Place::Handler => send.await,
                Place::PipeToSelf => _ = ctx.pipe_to_self(send, |_| Command::Log(0))?,
                Place::PipeUntilStop => _ = ctx.pipe_until_stop(send, |_| Command::Log(0))?,
                Place::SpawnTask => _ = ctx.spawn_task(send)?,
                Place::TokioSpawn => drop(tokio::spawn(send)),
            }
            Ok(())
        })
    })
}

#[tokio::test(start_paused = true)]
async fn stopping_actor_accepts_only_itself_its_descendants_and_their_awaited_tasks() {
    for (sender, place, is_accepted) in [
        ("a", Place::Handler, true),
        ("a", Place::PipeToSelf, true),
        ("child", Place::Handler, true),
        ("child", Place::PipeToSelf, true),
        ("grandchild", Place::Handler, true),
        ("a", Place::PipeUntilStop, false),
        ("a", Place::SpawnTask, false),
        ("a", Place::TokioSpawn, false),
        ("child", Place::SpawnTask, false),
        ("sibling", Place::Handler, false),
        ("sibling", Place::PipeToSelf, false),
        ("boss", Place::Handler, false),
    ] {
        let system = System::new("insiders");
        let harness = Harness::default();
        let a = spec("a").child(spec("child").child(spec("grandchild")));
        let boss = spec("boss").child(a).child(spec("sibling"));
        harness.spawn(&system, &boss).await;

        let a = harness.actor("a");
        let target = a.clone();
        let log = harness.clone();
        let send = async move {
            sleep(ms(10)).await;
            let tried = target.try_tell(Command::Log(1));
            let told = target.tell(Command::Log(2)).await;
            log.log(format!("sent: {} {}", tried.is_ok(), told.is_ok()));
        };
        harness.tell(sender, send_from(place, send));
        harness.tell("a", Command::Work(ms(20)));
        a.stop();

        assert!(matches!(a.terminated().await, StopReason::Stopped));
        let sent = format!("sent: {is_accepted} {is_accepted}");
        let handled = usize::from(is_accepted);
        let counts = [sent.as_str(), "a 1", "a 2"].map(|line| harness.count(line));
        assert_eq!(counts, [1, handled, handled], "{sender} in {place:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stop_refuses_waiting_outsiders_and_lets_insiders_wait() {
    let system = System::new("insiders");
    let harness = Harness::default();
    let a = system.spawn("a", harness.factory(&spec("a").child(spec("child"))));
    let a = a.mailbox(|mailbox| mailbox.capacity(1)).await.unwrap();
    a.tell(Command::Work(secs(1))).await.unwrap();
    sleep(ms(1)).await;
    a.tell(Command::Log(1)).await.unwrap();

    let mut outsider = Box::pin(a.tell(Command::Log(2)).into_future());
    assert!(is_pending(&mut outsider).await);
    let parent = a.clone();
    let report = async move { parent.tell(Command::Log(3)).await.unwrap() };
    harness.tell("child", send_from(Place::Handler, report));
    sleep(ms(1)).await;

    a.stop();
    assert!(matches!(outsider.await, Err(SendError::Stopped(_))));
    assert_eq!(harness.count("a worked"), 0, "the refusal should be prompt");

    a.terminated().await;
    let handled = harness.take_matching(&["a 1", "a 2", "a 3"]);
    assert_eq!(handled, ["a 1", "a 3"]);
}

/// Reports each job to the dispatcher.
struct Worker(ActorRef<DispatcherMsg>);

#[actor]
impl Worker {
    #[message]
    async fn work(&mut self) -> ActorResult {
        sleep(ms(3)).await;
        Ok(self.0.done().await?)
    }
}

/// Hands out the next job for each report, to a child or to a pool of `pool_size` workers.
struct Dispatcher {
    pool_size: Option<usize>,
    child: Option<ActorRef<WorkerMsg>>,
    pool: Option<Pool<WorkerMsg>>,
    jobs_left: u32,
    finished: Arc<AtomicU32>,
}

#[actor]
impl Dispatcher {
    #[started]
    async fn start(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let myself = ctx.myself();
        let factory = move || Worker(myself.clone());
        match self.pool_size {
            Some(size) => self.pool = Some(ctx.pool("workers", size, factory).await?),
            None => self.child = Some(ctx.spawn("worker", factory).await?),
        }

        self.dispatch().await
    }

    #[message]
    async fn done(&mut self) -> ActorResult {
        // A worker that did not wait for the answer to its report would have terminated by now.
        sleep(ms(5)).await;
        self.finished.fetch_add(1, Ordering::Relaxed);
        self.dispatch().await
    }

    async fn dispatch(&mut self) -> ActorResult {
        if self.jobs_left == 0 {
            return Ok(());
        }

        self.jobs_left -= 1;
        if let Some(child) = &self.child {
            child.work().await?;
        }
        if let Some(pool) = &self.pool {
            pool.work().await?;
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_parent_can_answer_each_report_with_the_next_job() {
    for pool_size in [None, Some(1), Some(4)] {
        let system = System::new("insiders");
        let finished = Arc::<AtomicU32>::default();
        let dispatcher = Dispatcher {
            pool_size,
            child: None,
            pool: None,
            // They take 4 s, so the parent stops its children before the last one.
            jobs_left: 500,
            finished: Arc::clone(&finished),
        };
        system.spawn_value(dispatcher).await.unwrap();

        system.shutdown().await.unwrap();
        assert_eq!(finished.load(Ordering::Relaxed), 500, "{pool_size:?}");
    }
}
