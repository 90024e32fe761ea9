//! A termination signal arrives after all messages that the terminated actor sent.

use greenroom::prelude::*;
use greenroom::supervision::RestartType;

const WORKERS: u32 = 200;
const RESULTS: u32 = 8;

/// Sends its results to the collector, then stops, fails or panics, depending on its number.
struct Worker {
    number: u32,
    collector: ActorRef<CollectorMsg>,
}

enum CollectorMsg {
    Watch(ActorRef<()>),
    /// The worker number and the result number.
    Result(u32, u32),
    Terminated(u32),
    GetViolations(Reply<Vec<String>>),
}

impl Actor for Worker {
    type Msg = ();

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> ActorResult {
        for result in 0..RESULTS {
            let message = CollectorMsg::Result(self.number, result);
            self.collector
                .tell(message)
                .await
                .map_err(|error| Failure::message(error.to_string()))?;
        }

        match self.number % 3 {
            0 => ctx.stop(),
            1 => return Err(Failure::message("done")),
            _ => panic!("done"),
        }

        Ok(())
    }
}

/// Counts results, and records a violation for each termination that overtakes a result.
#[derive(Default)]
struct Collector {
    results: std::collections::BTreeMap<u32, u32>,
    terminated: u32,
    violations: Vec<String>,
    pending_reply: Option<Reply<Vec<String>>>,
}

impl Collector {
    fn record_termination(&mut self, number: u32) {
        let received = self.results.remove(&number).unwrap_or(0);
        if received != RESULTS {
            self.violations
                .push(format!("{number} terminated after {received} results"));
        }

        self.terminated += 1;
        if self.terminated == WORKERS
            && let Some(reply) = self.pending_reply.take()
        {
            reply.send(std::mem::take(&mut self.violations));
        }
    }
}

fn worker_number(name: &str) -> u32 {
    name.trim_start_matches('w')
        .parse()
        .expect("name ends in a number")
}

impl Actor for Collector {
    type Msg = CollectorMsg;

    async fn handle(&mut self, message: CollectorMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            CollectorMsg::Watch(worker) => {
                let number = worker_number(worker.path().name());
                if number.is_multiple_of(2) {
                    ctx.watch(&worker);
                } else {
                    ctx.watch_with(&worker, CollectorMsg::Terminated(number));
                }
                worker.try_tell(())?;
            }
            CollectorMsg::Result(worker, _) => *self.results.entry(worker).or_default() += 1,
            CollectorMsg::Terminated(number) => self.record_termination(number),
            CollectorMsg::GetViolations(reply) => self.pending_reply = Some(reply),
        }

        Ok(())
    }

    async fn signal(&mut self, signal: Signal, _ctx: &mut Context<Self>) -> ActorResult {
        if let Signal::Terminated(terminated) = signal {
            self.record_termination(worker_number(terminated.path.name()));
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
enum MailboxKind {
    Large,
    Small,
    Priority,
}

async fn run(kind: MailboxKind) {
    let system = System::new("order");
    let collector = system.spawn("collector", Collector::default);
    let collector = collector
        .mailbox(move |m| match kind {
            MailboxKind::Large => m.capacity(4_096),
            MailboxKind::Small => m.capacity(4),
            MailboxKind::Priority => m.capacity(64).priority(3, |message| match message {
                CollectorMsg::Result(_, number) => (number % 3) as usize,
                CollectorMsg::Watch(_)
                | CollectorMsg::GetViolations(_)
                | CollectorMsg::Terminated(_) => 0,
            }),
        })
        .await
        .expect("actor starts");

    let report = {
        let collector = collector.clone();
        tokio::spawn(async move {
            let ask = collector.ask(CollectorMsg::GetViolations);
            ask.timeout(std::time::Duration::from_secs(60)).await
        })
    };

    for number in 0..WORKERS {
        let collector = collector.clone();
        let factory = {
            let collector = collector.clone();
            move || Worker {
                number,
                collector: collector.clone(),
            }
        };

        let worker = system
            .spawn(format!("w{number}"), factory)
            .restart(RestartType::Temporary);
        let worker = worker.await.expect("actor starts");
        collector
            .tell(CollectorMsg::Watch(worker))
            .await
            .expect("tell succeeds");
    }

    let violations = report
        .await
        .expect("no panic")
        .expect("all workers terminate");
    assert_eq!(violations, [""; 0], "{kind:?}");

    system.shutdown().await.expect("clean shutdown");
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn termination_signal_never_overtakes_messages() {
    for kind in [
        MailboxKind::Large,
        MailboxKind::Small,
        MailboxKind::Priority,
    ] {
        run(kind).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn termination_signal_never_overtakes_messages_multi_threaded() {
    for _ in 0..5 {
        for kind in [
            MailboxKind::Large,
            MailboxKind::Small,
            MailboxKind::Priority,
        ] {
            run(kind).await;
        }
    }
}
