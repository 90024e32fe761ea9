//! Actors as tokio-console sees them, through the gRPC API of console-subscriber.
//!
//! The subscriber is process-wide, so this binary has one test. The client has its own runtime,
//! which the actors cannot hold up.

#![cfg(tokio_unstable)]

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use console_api::PollStats;
use console_api::field::{Name, Value};
use console_api::instrument::InstrumentRequest;
use console_api::instrument::instrument_client::InstrumentClient;
use console_api::tasks::{Stats, Task};
use console_subscriber::ConsoleLayer;
use greenroom::prelude::*;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, watch};
use tokio::task;
use tokio::time::{sleep, timeout};

/// Far more actors than worker threads, so that any sharing of tasks shows.
const STUCK_ACTORS: usize = 500;
/// The limit for each wait, which is long enough for an overloaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The time between the subscriber's updates, and between attempts to connect to it.
const INTERVAL: Duration = Duration::from_millis(20);

/// The ID of the task that a handler saw, by the path of its actor.
type TaskIds = HashMap<String, task::Id>;

/// An actor that reports its path and its task's ID at the start and the end of its handler.
#[derive(Clone)]
struct Worker {
    reports: mpsc::UnboundedSender<(String, task::Id)>,
    released: watch::Receiver<bool>,
}

enum Job {
    Wait,
    WaitWithChild,
    Spin,
    /// Blocks the thread until the channel is closed.
    Block(std::sync::mpsc::Receiver<()>),
}

impl Actor for Worker {
    type Msg = Job;

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) -> ActorResult {
        self.reports.send((ctx.path().to_string(), task::id()))?;
        match job {
            Job::Wait => {}
            Job::WaitWithChild => {
                let child = ctx.spawn_value(self.clone()).name("child").await?;
                assign(&child, Job::Wait);
            }
            Job::Spin => {
                while !*self.released.borrow() {
                    task::yield_now().await;
                }
            }
            Job::Block(channel) => while channel.recv().is_ok() {},
        }

        task::yield_now().await;
        self.released.wait_for(|released| *released).await?;
        self.reports.send((ctx.path().to_string(), task::id()))?;
        Ok(())
    }
}

fn assign(worker: &ActorRef<Job>, job: Job) {
    worker.try_tell(job).expect("a new mailbox has capacity");
}

async fn receive(
    reports: &mut mpsc::UnboundedReceiver<(String, task::Id)>,
    count: usize,
) -> TaskIds {
    let mut ids = TaskIds::new();
    while ids.len() < count {
        let report = timeout(TIMEOUT, reports.recv()).await.ok().flatten();
        let (path, id) = report.expect("every handler reports its task");
        assert_eq!(ids.insert(path, id), None, "expected one report per actor");
    }

    ids
}

/// The tasks that the subscriber has published, including completed ones, by span ID.
#[derive(Default)]
struct Console {
    tasks: HashMap<u64, Task>,
    stats: HashMap<u64, Stats>,
}

impl Console {
    /// Connects to the subscriber, and returns a view that follows its updates.
    async fn connect(socket: &Path) -> watch::Receiver<Self> {
        // The subscriber does not report when its thread has bound the socket.
        let mut client = loop {
            match InstrumentClient::connect(format!("unix://{}", socket.display())).await {
                Ok(client) => break client,
                Err(_) => sleep(INTERVAL).await,
            }
        };

        let response = client.watch_updates(InstrumentRequest {}).await;
        let mut updates = response
            .expect("the subscriber accepts clients")
            .into_inner();
        let (sender, view) = watch::channel(Self::default());

        tokio::spawn(async move {
            while let Some(update) = updates.message().await.expect("the connection stays open") {
                let update = update.task_update.unwrap_or_default();
                assert_eq!(update.dropped_events, 0, "expected no lost events");

                sender.send_modify(|console| {
                    for task in update.new_tasks {
                        console
                            .tasks
                            .insert(task.id.expect("a task has a span").id, task);
                    }
                    console.stats.extend(update.stats_update);
                });
            }
        });

        view
    }

    fn named(&self, path: &str) -> impl Iterator<Item = (&u64, &Task)> {
        self.tasks.iter().filter(move |(_, task)| {
            matches!(field(task, "task.name"), Some(Value::DebugVal(name)) if name == path)
        })
    }

    fn stats_of(&self, path: &str) -> Option<&Stats> {
        self.stats.get(self.named(path).next()?.0)
    }

    fn assert_one_task_each(&self, ids: &TaskIds) {
        for (path, id) in ids {
            let shown = Vec::from_iter(self.named(path).map(|(_, task)| field(task, "task.id")));
            let id = Value::U64Val(id.to_string().parse().expect("a task ID is a number"));
            assert_eq!(
                shown,
                [Some(&id)],
                "expected only its handler's task for {path}"
            );
        }
    }
}

fn field<'a>(task: &'a Task, name: &str) -> Option<&'a Value> {
    let mut fields = task.fields.iter();
    let field = fields.find(|field| matches!(&field.name, Some(Name::StrName(n)) if n == name));
    field?.value.as_ref()
}

/// The state of a task, as the console derives it from the task's statistics.
#[derive(Debug, Clone, Copy)]
enum State {
    Idle,
    PolledRepeatedly,
    Running,
    Completed,
}

impl State {
    fn matches(self, stats: &Stats) -> bool {
        let PollStats {
            polls,
            last_poll_started,
            last_poll_ended,
            ..
        } = stats.poll_stats.unwrap_or_default();

        let [started, ended] = [last_poll_started, last_poll_ended]
            .map(|time| time.map(|time| (time.seconds, time.nanos)));
        let is_live = stats.dropped_at.is_none();
        match self {
            Self::Idle => is_live && polls > 0 && started <= ended,
            Self::PolledRepeatedly => is_live && polls > 100,
            Self::Running => is_live && started > ended,
            Self::Completed => !is_live,
        }
    }
}

async fn wait_until(console: &mut watch::Receiver<Console>, path: &str, state: State) {
    let shown = console.wait_for(|view| {
        view.stats_of(path)
            .is_some_and(|stats| state.matches(stats))
    });
    let is_shown = matches!(timeout(TIMEOUT, shown).await, Ok(Ok(_)));
    assert!(is_shown, "expected a task named {path} in state {state:?}");
}

async fn observe_actors(socket: &Path, workers: &Handle) {
    let connected = timeout(TIMEOUT, Console::connect(socket)).await;
    let mut console = connected.expect("the subscriber listens");
    let (reports, mut reported) = mpsc::unbounded_channel();
    let (release, released) = watch::channel(false);
    let worker = Worker { reports, released };
    let system = {
        let _entered = workers.enter();
        System::builder("console").stop_grace(TIMEOUT).build()
    };

    let start = |name: &str, job| {
        let _entered = workers.enter();
        let worker = worker.clone();
        let spawn = system.spawn(name, move || worker.clone());
        assign(&spawn.start().expect("the name is unique"), job);
    };

    for index in 0..STUCK_ACTORS {
        start(&format!("stuck-{index}"), Job::Wait);
    }

    start("parent", Job::WaitWithChild);
    let mut before = receive(&mut reported, STUCK_ACTORS + 2).await;
    assert!(before.contains_key("/user/parent/child"));

    for path in before.keys() {
        wait_until(&mut console, path, State::Idle).await;
    }

    start("busy", Job::Spin);
    wait_until(&mut console, "/user/busy", State::PolledRepeatedly).await;

    // This comes last, because tokio may leave tasks that have yielded on the blocked thread.
    let (unblock, blocked) = std::sync::mpsc::channel();
    start("blocking", Job::Block(blocked));
    before.extend(receive(&mut reported, 2).await);
    wait_until(&mut console, "/user/blocking", State::Running).await;
    console.borrow().assert_one_task_each(&before);

    drop(unblock);
    release.send_replace(true);

    for (path, id) in receive(&mut reported, before.len()).await {
        assert_eq!(id, before[&path], "expected {path} to keep its task");
    }

    system.shutdown().await.expect("all handlers have returned");
    for path in before.keys() {
        wait_until(&mut console, path, State::Completed).await;
    }

    console.borrow().assert_one_task_each(&before);
}

#[test]
fn each_actor_is_one_task_named_by_its_path() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("console");
    ConsoleLayer::builder()
        .server_addr(socket.as_path())
        .publish_interval(INTERVAL)
        .init();

    let workers = Builder::new_multi_thread()
        .worker_threads(3)
        .enable_all()
        .build()
        .unwrap();
    let client = Builder::new_current_thread().enable_all().build().unwrap();
    client.block_on(observe_actors(&socket, workers.handle()));
}
