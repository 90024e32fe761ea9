//! Nodes of different releases.

use std::marker::PhantomData;
use std::sync::Arc;

use tokio::sync::mpsc::unbounded_channel;

use super::references::Sink;
use super::*;
use crate::StopReason;
use crate::remote::line::{Line, Terms};
use crate::remote::link::connection::Track;
use crate::remote::messages::answer::{Answer, End};
use crate::remote::messages::golden::compare;
use crate::remote::messages::references::Written;
use crate::remote::messages::scope::Scope;
use crate::remote::messages::typed::{Kind, fingerprint};
use crate::remote::node::directory::{NotFound, Question};
use crate::remote::node::spawning::{NotSpawned, Trusted};
use crate::remote::node::{Said, Sender};
use crate::remote::wire::Handle;
use crate::remote::{FindError, Versions};
use crate::testkit::Golden;

/// The messages of the last release.
#[derive(Serialize, Deserialize)]
enum Old {
    Add(u32, Reply<u32>),
}

impl RemoteMessage for Old {
    const NAME: &'static str = "test/tally@1";
}

#[derive(Serialize, Deserialize)]
enum New {
    Add(u64, Reply<u64>),
    Fail(Reply<u64>),
}

impl RemoteMessage for New {
    const NAME: &'static str = "test/tally@2";

    fn versions(versions: &mut Versions<Self>) {
        versions.accept::<Old>();
        versions.speak::<Old>();
    }
}

impl From<Old> for New {
    fn from(Old::Add(number, reply): Old) -> Self {
        match number {
            0 => Self::Fail(reply.adapt(|_| 0)),
            _ => Self::Add(number.into(), reply.adapt(|sum| sum as u32)),
        }
    }
}

impl TryFrom<New> for Old {
    type Error = &'static str;

    fn try_from(new: New) -> Result<Self, Self::Error> {
        match new {
            New::Add(number, reply) => Ok(Self::Add(number as u32, reply.adapt(u64::from))),
            New::Fail(_) => Err("it can't fail yet"),
        }
    }
}

/// Of a release that knows the first one, and not the one between.
#[derive(Serialize, Deserialize)]
struct Other(u32, Reply<u32>);

impl RemoteMessage for Other {
    const NAME: &'static str = "test/tally@3";

    fn versions(versions: &mut Versions<Self>) {
        versions.speak::<Old>();
    }
}

impl From<Other> for Old {
    fn from(Other(number, reply): Other) -> Self {
        Self::Add(number, reply)
    }
}

/// Of the next release, which knows two before it.
#[derive(Serialize, Deserialize)]
struct Next(u64, Reply<u64>);

impl RemoteMessage for Next {
    const NAME: &'static str = "test/tally@4";

    fn versions(versions: &mut Versions<Self>) {
        versions.speak::<New>();
        versions.speak::<Old>();
    }
}

impl From<Next> for New {
    fn from(Next(number, reply): Next) -> Self {
        Self::Add(number, reply)
    }
}

impl From<Next> for Old {
    fn from(Next(..): Next) -> Self {
        unreachable!("there is a newer one that both know")
    }
}

struct Tally(u64);

impl Actor for Tally {
    type Msg = New;

    async fn handle(&mut self, msg: New, _: &mut Context<Self>) -> ActorResult {
        match msg {
            New::Add(number, reply) => {
                self.0 += number;
                reply.send(self.0);
                Ok(())
            }
            New::Fail(_reply) => Err(Failure::message("no such sum")),
        }
    }
}

struct OldTally(u32);

impl Actor for OldTally {
    type Msg = Old;

    async fn handle(&mut self, msg: Old, _: &mut Context<Self>) -> ActorResult {
        let Old::Add(number, reply) = msg;
        self.0 += number;
        reply.send(self.0);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_are_upgraded_one_at_a_time() {
    let pair = Pair::new().await;
    let new = pair.there.system.spawn("new", || Tally(0)).await;
    let new = new.expect("it starts");
    pair.there.node.publish("new", &new);
    let old = pair.there.system.spawn("old", || OldTally(0)).await;
    pair.there.node.publish("old", &old.expect("it starts"));

    let from_old: ActorRef<Old> = pair.peer.lookup("new").await.expect("it takes both");
    let from_new: ActorRef<New> = pair.peer.lookup("new").await.expect("it takes both");
    for sum in 1..=3 {
        let answer = from_old.ask(|reply| Old::Add(1, reply)).await;
        assert_eq!(answer.expect("an answer"), 2 * sum - 1);
        let answer = from_new.ask(|reply| New::Add(1, reply)).await;
        assert_eq!(answer.expect("an answer"), u64::from(2 * sum));
    }
    let failed = from_old.ask(|reply| Old::Add(0, reply)).await;
    let failed = failed.expect_err("it fails").to_string();
    assert_eq!(failed, "its handler failed: no such sum");

    let by_old: ActorRef<Other> = pair
        .peer
        .lookup("new")
        .await
        .expect("both know the old ones");
    let answer = by_old.ask(|reply| Other(1, reply)).await;
    assert_eq!(answer.expect("an answer"), 1);

    let by_next: ActorRef<Next> = pair
        .peer
        .lookup("new")
        .await
        .expect("both know the new ones");
    let answer = by_next.ask(|reply| Next(1, reply)).await;
    assert_eq!(answer.expect("an answer"), 2);

    let to_old: ActorRef<New> = pair.peer.lookup("old").await.expect("it can be written to");
    let answer = to_old.ask(|reply| New::Add(7, reply)).await;
    assert_eq!(answer.expect("an answer"), 7);
    let refused = to_old.ask(New::Fail).await;
    assert!(matches!(refused, Err(AskError::Policy)), "{refused:?}");
    let other = pair.peer.lookup::<Msg>("old").await;
    assert!(
        matches!(other, Err(FindError::OtherMessages { .. })),
        "{other:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn who_looks_an_actor_up_again_by_old_messages_has_no_more_places() {
    let pair = Pair::new().await;
    let new = pair.there.system.spawn("new", || Tally(0)).await;
    let new = new.expect("it starts");
    pair.there
        .node
        .publish_each("new", move |_| Some(new.clone()));
    let mut found: Vec<ActorRef<Old>> = Vec::new();
    for _ in 0..10 {
        found.push(pair.peer.lookup("new/1").await.expect("it takes both"));
        let lent = pair.back().main.line.lends();
        assert_eq!(lent, 2, "it, and the directory");
    }
}

#[test]
fn messages_are_those_of_the_last_release() {
    let kept = || {
        let add = |reply| New::Add(300, reply);
        Golden::new("src/remote/tests/golden/tally@2.txt").ask(add)
    };
    kept().ask(New::Fail).check();
    let changed = std::panic::catch_unwind(|| kept().check()).expect_err("one is missing");
    let said = changed.downcast_ref::<String>().expect("it says why");
    assert!(
        said.contains("would not understand these messages"),
        "{said}"
    );
}

/// Bodies as text, each by a name.
struct Bodies<'a> {
    line: &'a Arc<Line>,
    text: String,
}

impl Bodies<'_> {
    fn add<M: Serialize>(&mut self, name: &str, messages: impl IntoIterator<Item = M>) {
        for message in messages {
            let (body, _) = Scope::new(self.line).write(&message);
            let body = body.expect("it can be written");
            let hex: String = body.iter().map(|byte| format!("{byte:02x}")).collect();
            self.text += &format!("{name} {hex}\n");
        }
    }
}

/// One that leads nowhere.
fn line(system: &System) -> Arc<Line> {
    let terms = Terms {
        name: "other".parse().expect("a name"),
        track: Track::Main,
        is_trusted: false,
        traces: None,
    };
    Line::new(system.environment(), terms, unbounded_channel().0)
}

/// What nodes say to each other beside the messages of users.
#[tokio::test]
async fn bodies_are_those_of_the_last_release() {
    // An actor has the same key each time.
    let system = System::builder("golden").seed([7; 32]).build();
    let line = line(&system);
    let (kind, no) = (Kind::of::<New>, || "no".to_owned());
    let mut bodies = Bodies {
        line: &line,
        text: String::new(),
    };
    let find = Question::<u8>::Find {
        name: "it".to_owned(),
        kind: kind(),
        track: Track::Main,
        reply: Reply::to_nobody(),
    };
    let spawn = Question::<u8>::Spawn {
        name: "it".to_owned(),
        kind: kind(),
        spec: vec![1, 2],
        trusted: Trusted::default(),
        reply: Reply::to_nobody(),
    };
    bodies.add("question", [find, spawn]);
    let not_found = [
        NotFound::Nobody,
        NotFound::Other(vec![kind()]),
        NotFound::Control,
    ];
    bodies.add("not-found", not_found);
    let not_spawned = NotSpawned::Failed(no());
    bodies.add(
        "not-spawned",
        [NotSpawned::Untrusted, NotSpawned::Unregistered, not_spawned],
    );
    let errors = [
        AskError::Failed(Failure::message(no())),
        AskError::Killed,
        AskError::NoReply,
        AskError::Stopped,
        AskError::Displaced,
        AskError::Shed,
        AskError::Expired,
        AskError::Full,
        AskError::Policy,
        AskError::Unreachable,
        AskError::NodeLost,
    ];
    let answers = errors.map(|error| Answer::from(Err(error)));
    bodies.add("answer", [Answer::Answered(7)].into_iter().chain(answers));
    let ends = [
        StopReason::Stopped,
        StopReason::Finished,
        StopReason::Killed,
        StopReason::Failed(Failure::message(no())),
        StopReason::Abandoned,
        StopReason::NodeLost,
    ];
    for end in ends {
        let bytes = postcard::to_stdvec(&End::from(end)).expect("it is plain data");
        bodies.text += &format!("end {bytes:02x?}\n");
    }
    let handle = Handle {
        number: 3,
        key: 200,
    };
    let mine = Written::Mine(handle, "/user/it".to_owned(), fingerprint::<New>());
    bodies.add("reference", [mine, Written::Yours(handle)]);
    let sharer = system.spawn("sharer", || Sink::<Said<u64>>(PhantomData));
    let here = Said::Here(Sender::default(), sharer.await.expect("it starts"));
    bodies.add("sharing", [here, Said::News(Sender::default(), 7)]);
    compare("src/remote/tests/golden/nodes.txt".as_ref(), &bodies.text);
}
