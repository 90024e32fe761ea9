//! `tracing` output: opt-in message spans, and log events for failures and dead letters.

use std::fmt::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilderExt, RemoteMessage};
use greenroom::supervision::RestartType;
use serde::{Deserialize, Serialize};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::set_default;
use tracing::{Dispatch, Event, Instrument, Metadata, Subscriber, info, info_span};
use tracing_core::span::Current;

/// A recorded span.
struct SpanRecord {
    metadata: &'static Metadata<'static>,
    fields: String,
    parent: Option<u64>,
    follows: Vec<u64>,
}

#[derive(Default)]
struct Recording {
    spans: Vec<SpanRecord>,
    entered: Vec<u64>,
    /// The id of the enclosing span, and the level and fields, of each event.
    events: Vec<(Option<u64>, String)>,
}

/// Records all spans and events on this thread.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Recording>>);

impl Recorder {
    /// Records the output of this thread until the result is dropped.
    fn install(&self) -> impl Sized + use<> {
        // With only one dispatcher, `tracing` lets tests on other threads disable a call site.
        let second = Dispatch::new(Self::default());
        (second, set_default(self.clone()))
    }

    fn with<T>(&self, access: impl FnOnce(&mut Recording) -> T) -> T {
        access(&mut self.0.lock().expect("lock is not poisoned"))
    }

    /// Returns the id and fields of each message span.
    fn message_spans(&self) -> Vec<(u64, String)> {
        self.with(|recording| {
            let numbered = (1..).zip(&recording.spans);
            let messages = numbered.filter(|(_, span)| span.metadata.name() == "message");
            messages
                .map(|(id, span)| (id, span.fields.clone()))
                .collect()
        })
    }

    fn parent(&self, id: u64) -> Option<u64> {
        self.with(|recording| recording.spans[id as usize - 1].parent)
    }

    fn follows(&self, id: u64) -> Vec<u64> {
        self.with(|recording| recording.spans[id as usize - 1].follows.clone())
    }

    /// Returns the span of the first event that contains `event`. Panics if there is no such event.
    fn span_of_event(&self, event: &str) -> Option<u64> {
        self.with(|recording| {
            let found = recording
                .events
                .iter()
                .find(|(_, text)| text.contains(event));
            found.unwrap_or_else(|| panic!("no `{event}`")).0
        })
    }
}

/// Writes ` name=value` for each field.
struct Fields(String);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        write!(self.0, " {field}={value:?}").expect("writing to a `String` cannot fail");
    }
}

impl Subscriber for Recorder {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut fields = Fields(String::new());
        span.record(&mut fields);

        self.with(|recording| {
            recording.spans.push(SpanRecord {
                metadata: span.metadata(),
                fields: fields.0,
                parent: span.parent().map(Id::into_u64),
                follows: Vec::new(),
            });
            Id::from_u64(recording.spans.len() as u64)
        })
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.with(|recording| {
            let index = span.into_u64() as usize - 1;
            recording.spans[index].follows.push(follows.into_u64());
        });
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Fields(event.metadata().level().to_string());
        event.record(&mut fields);
        self.with(|recording| {
            let span_id = recording.entered.last().copied();
            recording.events.push((span_id, fields.0));
        });
    }

    fn enter(&self, span: &Id) {
        self.with(|recording| recording.entered.push(span.into_u64()));
    }

    fn exit(&self, span: &Id) {
        let exited = self.with(|recording| recording.entered.pop());
        assert_eq!(exited, Some(span.into_u64()));
    }

    fn current_span(&self) -> Current {
        self.with(|recording| match recording.entered.last() {
            Some(&id) => {
                let metadata = recording.spans[id as usize - 1].metadata;
                Current::new(Id::from_u64(id), metadata)
            }
            None => Current::none(),
        })
    }
}

/// Emits an event before and after an await, forwards a message, replies or fails.
struct Worker;

enum Msg {
    Log(&'static str),
    Forward(ActorRef<Self>),
    Get(Reply<u8>),
    Fail,
    /// Sets a timer and starts a task, both of which send `Log`.
    Defer,
    Untraced,
}

impl Actor for Worker {
    type Msg = Msg;

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Log(label) => {
                info!("{label} started");
                tokio::time::sleep(Duration::from_millis(1)).await;
                info!("{label} done");
            }
            Msg::Forward(other) => other.tell(Msg::Log("forwarded")).await?,
            Msg::Get(reply) => reply.send(1),
            Msg::Defer => {
                ctx.set_timer("timer", Duration::from_secs(1), Msg::Log("timer"))?;
                ctx.pipe_to_self(async { info!("task runs") }, |_| Msg::Log("result"))?;
            }
            Msg::Untraced => info!("untraced"),
            Msg::Fail => return Err(Failure::message("injected failure")),
        }

        Ok(())
    }

    fn describe(message: &Msg) -> &'static str {
        match message {
            Msg::Log(_) => "Log",
            Msg::Forward(_) => "Forward",
            Msg::Get(_) => "Get",
            Msg::Fail => "Fail",
            Msg::Defer => "Defer",
            Msg::Untraced => "Untraced",
        }
    }

    fn is_traced(message: &Msg) -> bool {
        !matches!(message, Msg::Untraced)
    }
}

#[tokio::test(start_paused = true)]
async fn message_span_follows_from_the_sender_span() {
    let recorder = Recorder::default();
    let _recording = recorder.install();
    let system = System::new("traced");
    let spawn = |name| system.spawn(name, || Worker);
    let a = spawn("a").trace_messages().await.expect("actor starts");
    let b = spawn("b").trace_messages().await.expect("actor starts");
    let sender = info_span!("sender");
    let forward = sender.in_scope(|| a.try_tell(Msg::Forward(b.clone())));
    forward.expect("tell succeeds");

    a.try_tell(Msg::Log("alone")).expect("tell succeeds");
    assert_eq!(a.ask(Msg::Get).await.ok(), Some(1));

    b.stop();
    b.terminated().await;

    let messages = recorder.message_spans();
    let id_of = |variant: &str, actor: &str| {
        let expected = format!(" actor={actor} variant={variant:?} otel.name={variant:?}");
        let found = messages.iter().find(|(_, fields)| *fields == expected);
        found
            .unwrap_or_else(|| panic!("no {expected}: {messages:?}"))
            .0
    };

    let forward = id_of("Forward", "/user/a");
    let sender = sender
        .id()
        .map(|id| id.into_u64())
        .expect("span is enabled");
    assert_eq!(
        (recorder.parent(forward), recorder.follows(forward)),
        (None, vec![sender])
    );

    let forwarded = id_of("Log", "/user/b");
    assert_eq!(recorder.follows(forwarded), [forward]);

    let unlinked = id_of("Log", "/user/a");
    assert!(recorder.follows(unlinked).is_empty());

    id_of("Get", "/user/a");
    assert_eq!(messages.len(), 4);

    // Events stay in the right span after an await, while the other actor handles its own message.
    for (event, span) in [
        ("alone started", unlinked),
        ("alone done", unlinked),
        ("forwarded started", forwarded),
        ("forwarded done", forwarded),
    ] {
        assert_eq!(recorder.span_of_event(event), Some(span), "{event}");
    }
}

#[tokio::test(start_paused = true)]
async fn switch_of_the_system_connects_asks_timers_and_tasks_of_keyed_actors() {
    let recorder = Recorder::default();
    let _recording = recorder.install();

    let system = System::builder("traced").trace_messages().build();
    let workers = system.keyed_actors("workers", |_: &u32| Worker).await;
    let worker = workers.expect("actors start").get(&7).expect("a valid key");
    for message in [Msg::Defer, Msg::Untraced] {
        worker.tell(message).await.expect("tell succeeds");
    }

    let caller = info_span!("caller");
    let get = async { worker.ask(Msg::Get).await }.instrument(caller.clone());
    get.await.expect("ask succeeds");
    tokio::time::sleep(Duration::from_secs(2)).await;

    let messages = recorder.message_spans();
    let id_of = |variant| {
        messages
            .iter()
            .find(|message| message.1.contains(variant))
            .expect(variant)
            .0
    };
    assert_eq!(
        recorder.parent(id_of("Get")),
        caller.id().map(|id| id.into_u64())
    );

    let span_of = |event| recorder.span_of_event(event).expect(event);
    for (event, cause) in [
        ("timer started", id_of("Defer")),
        ("task runs", id_of("Defer")),
        ("result started", span_of("task runs")),
    ] {
        assert_eq!(recorder.follows(span_of(event)), [cause], "{event}");
    }

    assert_eq!(
        (recorder.span_of_event("untraced"), messages.len()),
        (None, 4)
    );
}

#[tokio::test(start_paused = true)]
async fn messages_have_no_span_unless_tracing_is_enabled() {
    let recorder = Recorder::default();
    let _recording = recorder.install();
    let system = System::new("untraced");
    let a = system.spawn("a", || Worker).await.expect("actor starts");
    let sender = info_span!("sender");
    sender
        .in_scope(|| a.try_tell(Msg::Log("plain")))
        .expect("tell succeeds");
    a.stop();

    a.terminated().await;
    assert_eq!(recorder.message_spans(), []);
    assert_eq!(recorder.span_of_event("plain done"), None);
}

#[tokio::test(start_paused = true)]
async fn child_failure_is_logged_for_every_restart_type() {
    for kind in [
        RestartType::Permanent,
        RestartType::Transient,
        RestartType::Temporary,
    ] {
        let recorder = Recorder::default();
        let _recording = recorder.install();
        let system = System::new("logged");
        let a = system.spawn("a", || Worker).restart(kind);
        let a = a.await.expect("actor starts");
        a.tell(Msg::Fail).await.expect("tell succeeds");
        a.stop();
        a.terminated().await;
        recorder.span_of_event("child failed child=/user/a failure=injected failure");
    }
}

#[tokio::test(start_paused = true)]
async fn dead_letter_log_is_rate_limited_and_counts_suppressed_lines() {
    let recorder = Recorder::default();
    let _recording = recorder.install();

    let system = System::new("logged");
    let kill_with_queued = async |name, count| {
        let worker = system.spawn(name, || Worker).await.expect("actor starts");
        for _ in 0..count {
            worker.try_tell(Msg::Log("late")).expect("tell succeeds");
        }

        worker.kill();
        worker.terminated().await;

        recorder.with(|recording| {
            let events = std::mem::take(&mut recording.events).into_iter();
            let mut lines: Vec<_> = events.map(|(_, fields)| fields).collect();
            lines.retain(|fields| fields.contains("dead letter"));
            lines
        })
    };
    assert_eq!(kill_with_queued("a", 100).await.len(), 10);

    tokio::time::sleep(Duration::from_secs(1)).await;
    let lines = kill_with_queued("b", 1).await;
    assert_eq!(lines.len(), 1);
    assert!(lines[0].contains("suppressed=90"), "{lines:?}");
    assert_eq!(system.dead_letter_counts().total(), 101);
}

#[derive(Serialize, Deserialize)]
struct Heartbeat;

impl RemoteMessage for Heartbeat {
    const NAME: &'static str = "heartbeat@1";
    const IS_LOSS_TOLERANT: bool = true;
}

struct Follower;

impl Actor for Follower {
    type Msg = Heartbeat;

    async fn handle(&mut self, _: Heartbeat, _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn dead_letter_of_a_published_loss_tolerant_type_is_no_warning() {
    type Publish = fn(&Node, ActorRef<Heartbeat>);

    let cases: [(&str, Publish); 3] = [
        ("WARN", |_, _| {}),
        ("DEBUG", |node, actor| node.publish("a", &actor)),
        ("DEBUG", |node, actor| {
            node.publish_prefix("a", move |_| Some(actor.clone()));
        }),
    ];

    for (level, publish) in cases {
        let recorder = Recorder::default();
        let _recording = recorder.install();
        let system = System::new("logged");
        let node = Node::builder("n1", "127.0.0.1:0").without_listener();
        let node = node.start(&system).await.expect("node starts");
        let follower = system.spawn("a", || Follower).await.expect("actor starts");
        publish(&node, follower.clone());
        follower.try_tell(Heartbeat).expect("tell succeeds");
        follower.kill();

        follower.terminated().await;
        recorder.span_of_event(&format!("{level} message=dead letter target=/user/a"));
    }
}

struct Bell;

#[actor(remote = "test/bell@1")]
impl Bell {
    #[message(tell)]
    fn ring(&mut self) {}
}

#[tokio::test]
async fn message_that_arrives_after_its_actor_terminated_is_logged_like_a_local_one() {
    async fn check<A: Actor<Msg: RemoteMessage>>(actor: fn() -> A, message: A::Msg, level: &str) {
        let recorder = Recorder::default();
        let _recording = recorder.install();
        let system = System::new("logged");
        let other = System::new("logged");
        let host = Node::builder("n1", "127.0.0.1:0").start(&system).await;
        let client = Node::builder("n2", "127.0.0.1:0").start(&other).await;
        let host = host.expect("node starts");
        let client = client.expect("node starts");

        let local = system.spawn("a", actor).await.expect("actor starts");
        host.publish("a", &local);
        let peer = client.connect(host.address()).await.expect("nodes connect");
        let remote: ActorRef<A::Msg> = peer.lookup("a").await.expect("actor is published");

        let mut dead_letters = system.dead_letters(1);
        local.kill();
        assert!(remote.try_tell(message).is_ok());

        let letter = dead_letters.recv().await.expect("system runs");
        assert_eq!(letter.message_type, std::any::type_name::<A::Msg>());

        let line = format!("{level} message=dead letter node=\"n2\" target=/user/a");
        recorder.span_of_event(&line);
    }

    check(|| Follower, Heartbeat, "DEBUG").await;
    check(|| Bell, BellMsg::Ring, "WARN").await;
}

struct Archive;

#[actor]
impl Archive {
    #[message(tell)]
    fn write(&mut self) -> anyhow::Result<()> {
        Err(anyhow::anyhow!("disk full").context("writing"))
    }

    #[stopped]
    fn flush(&mut self) -> anyhow::Result<()> {
        Err(anyhow::anyhow!("disk full").context("flushing"))
    }
}

#[tokio::test(start_paused = true)]
async fn logs_show_the_sources_of_a_failure() {
    let recorder = Recorder::default();
    let _recording = recorder.install();
    let system = System::new("logged");
    let a = system.spawn("a", || Archive).await.expect("actor starts");
    a.write().await.expect("tell succeeds");
    a.stop();
    a.terminated().await;
    recorder.span_of_event("child failed child=/user/a failure=writing: disk full");
    recorder.span_of_event("reason=handler failed: writing: disk full");

    recorder.span_of_event("hook failed actor=/user/a failure=flushing: disk full");
}

/// Fails on `true`, and otherwise hangs.
struct FailsOrHangs;

impl Actor for FailsOrHangs {
    type Msg = bool;

    async fn handle(&mut self, fails: bool, _: &mut Context<Self>) -> ActorResult {
        match fails {
            true => Err(Failure::message("injected failure")),
            false => std::future::pending().await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn group_restart_logs_further_failures_and_expired_grace_periods() {
    let recorder = Recorder::default();
    let _installed = recorder.install();

    let strategy = greenroom::supervision::Strategy::one_for_all();
    let system = System::builder("logs").supervision(strategy).build();
    let mut actors = Vec::new();
    for name in ["a", "b", "c"] {
        let actor = system.spawn(name, || FailsOrHangs).await;
        actors.push(actor.expect("actor starts"));
    }

    for (index, fails) in [(2, false), (0, true), (1, true)] {
        actors[index].tell(fails).await.expect("tell succeeds");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    tokio::time::sleep(Duration::from_secs(6)).await;
    recorder.span_of_event("was about to stop it child=/user/b failure=injected failure");
    recorder.span_of_event("stop grace period, and is interrupted actor=/user/c grace=5s");
}
