//! The order in which an actor handles its mailbox, streams, ticks, flushes and signals.

use futures::{StreamExt, stream};
use greenroom::StreamEvent;
use greenroom::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, WriteHalf};

use crate::support::*;

async fn setup(spec: &TestActorSpec) -> (System, Harness) {
    let system = System::new("sources");
    let harness = Harness::default();
    harness.spawn(&system, spec).await;
    harness.take_log();
    (system, harness)
}

#[tokio::test(start_paused = true)]
async fn stream_takes_turns_with_the_mailbox() {
    let (_system, harness) = setup(&spec("a")).await;
    let attach = exec_sync(|ctx| {
        ctx.attach_stream(stream::iter(10..14), |event| match event {
            StreamEvent::Item(number) => Command::Log(number),
            _ => Command::Log(99),
        })?;
        Ok(())
    });
    for command in [attach, Command::Log(1), Command::Log(2)] {
        harness.tell("a", command);
    }

    sleep(ms(1)).await;
    let expected = [10, 1, 11, 2, 12, 13, 99].map(|number| format!("a {number}"));
    assert_eq!(harness.take_log(), expected);
}

const FRAME: [u8; 256] = [0; 256];

struct Connection {
    frames: Option<stream::BoxStream<'static, ()>>,
    writer: WriteHalf<DuplexStream>,
    echoes: u32,
}

#[actor]
impl Connection {
    #[started]
    fn open(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let frames = self.frames.take().expect("a value starts once");
        ctx.attach_stream(frames, |_| ConnectionMsg::Received)?;
        Ok(())
    }

    #[message]
    async fn write(&mut self) -> ActorResult {
        Ok(self.writer.write_all(&FRAME).await?)
    }

    #[message]
    fn received(&mut self) {
        self.echoes += 1;
    }

    #[message]
    fn echoes(&mut self) -> u32 {
        self.echoes
    }
}

/// The peer stops reading while we do not, so a stream that waited for the mailbox would deadlock.
#[tokio::test(start_paused = true)]
async fn connection_reads_its_echoes_while_writes_fill_its_mailbox() {
    let (client, server) = tokio::io::duplex(4 * FRAME.len());
    let (mut input, mut output) = tokio::io::split(server);
    tokio::spawn(async move { tokio::io::copy(&mut input, &mut output).await });

    let (reader, writer) = tokio::io::split(client);
    let frames = stream::unfold(reader, |mut reader| async {
        reader.read_exact(&mut [0; FRAME.len()]).await.ok()?;
        Some(((), reader))
    });

    let system = System::new("sources");
    let connection = system.spawn_value(Connection {
        frames: Some(frames.boxed()),
        writer,
        echoes: 0,
    });
    let connection = connection
        .mailbox(|mailbox| mailbox.capacity(16))
        .await
        .unwrap();
    for _ in 0..1_000 {
        connection.write().await.unwrap();
    }

    sleep(secs(1)).await;
    assert_eq!(connection.echoes().await.unwrap(), 1_000);
}

/// Returns a command that asks for `Log(0)` behind the queue.
fn request_flush() -> Command {
    exec_sync(|ctx| {
        ctx.after_queued("flush", Command::Log(0));
        Ok(())
    })
}

#[tokio::test(start_paused = true)]
async fn after_queued_flushes_once_at_the_end_of_each_burst() {
    let (system, harness) = setup(&spec("a")).await;
    for burst in [1, 300, 2] {
        for _ in 0..burst {
            harness.tell("a", request_flush());
        }
        harness.tell("a", Command::Log(1));

        sleep(ms(1)).await;
        assert_eq!(harness.take_log(), ["a 1", "a 0"], "{burst}");
    }

    harness.tell("a", request_flush());
    harness.actor("a").stop();
    system.shutdown().await.unwrap();
    assert_eq!(harness.count("a 0"), 1, "a graceful stop should flush");
}

#[tokio::test(start_paused = true)]
async fn after_queued_does_not_reach_the_next_instance() {
    let (_system, harness) = setup(&spec("a")).await;
    for command in [request_flush(), Command::Fail, request_flush()] {
        harness.tell("a", command);
    }

    sleep(secs(1)).await;
    assert_eq!(harness.take_matching(&["is up", "a 0"]), ["a is up", "a 0"]);
}

#[tokio::test(start_paused = true)]
async fn signals_about_a_child_follow_its_messages() {
    for (end, signal) in [
        (Command::Finish, "boss observes a stopped: finished"),
        (Command::Fail, "boss observes a restarted: 1"),
    ] {
        let (_system, harness) = setup(&spec("boss").child(spec("a"))).await;
        harness.tell("boss", Command::Work(secs(1)));

        let log = harness.clone();
        let report = exec_sync(move |_| {
            log.tell("boss", Command::Log(7));
            Ok(())
        });
        harness.tell("a", report);
        harness.tell("a", end);

        sleep(secs(2)).await;
        assert_eq!(
            harness.take_matching(&["boss 7", signal]),
            ["boss 7", signal]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn interval_that_overruns_its_period_does_not_starve_the_mailbox() {
    let (_system, harness) = setup(&spec("a")).await;
    let start = exec_sync(|ctx| Ok(ctx.set_interval("t", ms(10), || Command::Work(ms(100)))?));
    harness.tell("a", start);
    sleep(ms(150)).await;
    harness.take_log();

    for number in 1..=3 {
        harness.tell("a", Command::Log(number));
    }
    sleep(ms(100)).await;
    assert_eq!(
        harness.take_log(),
        ["a worked", "a 1", "a 2", "a 3", "a works"]
    );
}

#[derive(Default)]
struct Importer {
    rows: usize,
    batches: Vec<usize>,
}

#[actor]
impl Importer {
    #[started]
    fn open(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.attach_stream(stream::iter(1..600), |_| ImporterMsg::Row)?;
        Ok(())
    }

    #[message]
    fn row(&mut self, ctx: &mut Context<Self>) {
        self.rows += 1;
        ctx.after_queued("commit", ImporterMsg::Commit);
    }

    #[message]
    fn commit(&mut self) {
        self.batches.push(std::mem::take(&mut self.rows));
    }

    #[message]
    fn batches(&mut self) -> Vec<usize> {
        self.batches.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn ready_items_of_a_stream_are_flushed_in_bounded_batches() {
    let system = System::new("sources");
    let importer = system.spawn("importer", Importer::default).await.unwrap();

    tokio::time::sleep(secs(1)).await;
    assert_eq!(importer.batches().await.unwrap(), [256, 256, 88]);
}
