//! Tests of message versioning between nodes of different releases.

use std::sync::{Arc, Weak};

use tokio::sync::mpsc::unbounded_channel;

use super::*;
use crate::StopReason;
use crate::remote::association::codec_scope::CodecScope;
use crate::remote::association::ref_counting::WireRef;
use crate::remote::association::wire_reply::{WireReply, WireStopReason};
use crate::remote::association::{Association, AssociationConfig};
use crate::remote::connection::Channel;
use crate::remote::messages::directory_protocol::{
    DirectoryMsg, LookupFailure, SpawnFailure, Trusted,
};
use crate::remote::messages::remote_message::{TypeName, fingerprint};
use crate::remote::wire::ExportId;
use crate::remote::{RemoteLookupError, Versions};

/// The messages of the previous release.
#[derive(Serialize, Deserialize)]
enum V1 {
    Add(u32, Reply<u32>),
}

impl RemoteMessage for V1 {
    const NAME: &'static str = "test/tally@1";
}

#[derive(Serialize, Deserialize)]
enum V2 {
    Add(u64, Reply<u64>),
    Fail(Reply<u64>),
}

impl RemoteMessage for V2 {
    const NAME: &'static str = "test/tally@2";

    fn versions(versions: &mut Versions<Self>) {
        versions.upgrade_from::<V1>();
        versions.downgrade_to::<V1>();
    }
}

impl From<V1> for V2 {
    fn from(V1::Add(number, reply): V1) -> Self {
        match number {
            0 => Self::Fail(reply.adapt(|_| 0)),
            _ => Self::Add(number.into(), reply.adapt(|total| total as u32)),
        }
    }
}

impl TryFrom<V2> for V1 {
    type Error = &'static str;

    fn try_from(new: V2) -> Result<Self, Self::Error> {
        match new {
            V2::Add(number, reply) => Ok(Self::Add(number as u32, reply.adapt(u64::from))),
            V2::Fail(_) => Err("version 1 does not support `Fail`"),
        }
    }
}

/// A version that can be converted to `V1`, but not to `V2`.
#[derive(Serialize, Deserialize)]
struct V3(u32, Reply<u32>);

impl RemoteMessage for V3 {
    const NAME: &'static str = "test/tally@3";

    fn versions(versions: &mut Versions<Self>) {
        versions.downgrade_to::<V1>();
    }
}

impl From<V3> for V1 {
    fn from(V3(number, reply): V3) -> Self {
        Self::Add(number, reply)
    }
}

/// A version that can be converted to both `V2` and `V1`.
#[derive(Serialize, Deserialize)]
struct V4(u64, Reply<u64>);

impl RemoteMessage for V4 {
    const NAME: &'static str = "test/tally@4";

    fn versions(versions: &mut Versions<Self>) {
        versions.downgrade_to::<V2>();
        versions.downgrade_to::<V1>();
    }
}

impl From<V4> for V2 {
    fn from(V4(number, reply): V4) -> Self {
        Self::Add(number, reply)
    }
}

impl From<V4> for V1 {
    fn from(V4(..): V4) -> Self {
        unreachable!("both nodes support the newer `V2`")
    }
}

struct Tally(u64);

impl Actor for Tally {
    type Msg = V2;

    async fn handle(&mut self, msg: V2, _: &mut Context<Self>) -> ActorResult {
        match msg {
            V2::Add(number, reply) => {
                self.0 += number;
                reply.send(self.0);
                Ok(())
            }
            V2::Fail(_reply) => Err(Failure::message("no such sum")),
        }
    }
}

struct OldTally(u32);

impl Actor for OldTally {
    type Msg = V1;

    async fn handle(&mut self, msg: V1, _: &mut Context<Self>) -> ActorResult {
        let V1::Add(number, reply) = msg;
        self.0 += number;
        reply.send(self.0);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn message_versions_interoperate_during_rolling_upgrade() {
    let pair = NodePair::new().await;
    let new = pair.remote.system.spawn("new", || Tally(0)).await;
    let new = new.expect("the actor starts");
    pair.remote.node.publish("new", &new);

    let old = pair.remote.system.spawn("old", || OldTally(0)).await;
    pair.remote
        .node
        .publish("old", &old.expect("the actor starts"));

    let from_v1: ActorRef<V1> = pair
        .peer
        .lookup("new")
        .await
        .expect("the actor accepts V1 and V2");

    let from_v2: ActorRef<V2> = pair
        .peer
        .lookup("new")
        .await
        .expect("the actor accepts V1 and V2");

    for total in 1..=3 {
        let response = from_v1.ask(|reply| V1::Add(1, reply)).await;
        assert_eq!(response.expect("the ask succeeds"), 2 * total - 1);
        let response = from_v2.ask(|reply| V2::Add(1, reply)).await;
        assert_eq!(response.expect("the ask succeeds"), u64::from(2 * total));
    }

    let failed = from_v1.ask(|reply| V1::Add(0, reply)).await;
    let failed = failed.expect_err("the handler fails").to_string();
    assert_eq!(failed, "the handler failed: no such sum");

    let from_v3: ActorRef<V3> = pair
        .peer
        .lookup("new")
        .await
        .expect("both nodes support V1");
    let response = from_v3.ask(|reply| V3(1, reply)).await;
    assert_eq!(response.expect("the ask succeeds"), 1);

    let from_v4: ActorRef<V4> = pair
        .peer
        .lookup("new")
        .await
        .expect("both nodes support V2");
    let response = from_v4.ask(|reply| V4(1, reply)).await;
    assert_eq!(response.expect("the ask succeeds"), 2);

    let to_v1: ActorRef<V2> = pair
        .peer
        .lookup("old")
        .await
        .expect("the lookup falls back to V1");
    let response = to_v1.ask(|reply| V2::Add(7, reply)).await;
    assert_eq!(response.expect("the ask succeeds"), 7);

    let refused = to_v1.ask(V2::Fail).await;
    assert!(
        matches!(refused, Err(AskError::Unprocessable)),
        "{refused:?}"
    );

    let other = pair.peer.lookup::<Msg>("old").await;
    assert!(
        matches!(other, Err(RemoteLookupError::TypeMismatch { .. })),
        "{other:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn repeated_lookup_by_old_version_reuses_the_export() {
    let pair = NodePair::new().await;
    let new = pair.remote.system.spawn("new", || Tally(0)).await;
    let new = new.expect("the actor starts");
    pair.remote
        .node
        .publish_prefix("new", move |_| Some(new.clone()));

    let mut found: Vec<ActorRef<V1>> = Vec::new();
    for _ in 0..10 {
        found.push(
            pair.peer
                .lookup("new/1")
                .await
                .expect("the actor accepts V1 and V2"),
        );

        let export_count = pair.reverse_peer().main.association.export_count();
        assert_eq!(export_count, 2, "expected the actor and the directory");
    }
}

/// A builder for a golden file with one labeled, hex-encoded body per line.
struct GoldenBodies<'a> {
    association: &'a Arc<Association>,
    text: String,
}

impl GoldenBodies<'_> {
    fn add<M: Serialize>(&mut self, name: &str, messages: impl IntoIterator<Item = M>) {
        for message in messages {
            let (body, _) = CodecScope::new(self.association).encode(&message);
            let body = body.expect("encoding succeeds");
            let hex: String = body.iter().map(|byte| format!("{byte:02x}")).collect();
            self.text += &format!("{name} {hex}\n");
        }
    }
}

/// Creates an association without a link.
fn detached_association(system: &System) -> Arc<Association> {
    let config = AssociationConfig {
        peer_name: "other".parse().expect("valid node name"),
        channel: Channel::Main,
        is_trusted: false,
        forwarding: Weak::new(),
    };
    Association::new(system.environment(), config, unbounded_channel().0)
}

/// Covers the messages that nodes exchange besides user messages.
#[tokio::test]
async fn internal_message_encodings_match_golden_file() {
    // A fixed seed makes the export keys deterministic.
    let system = System::builder("golden").seed([7; 32]).build();
    let association = detached_association(&system);
    let type_name = TypeName::of::<V2>;
    let error_text = || "no".to_owned();
    let mut bodies = GoldenBodies {
        association: &association,
        text: String::new(),
    };

    let lookup = DirectoryMsg::<u8>::Lookup {
        name: "it".to_owned(),
        type_name: type_name(),
        channel: Channel::Main,
        reply: Reply::ignored(),
    };

    let spawn = DirectoryMsg::<u8>::Spawn {
        name: "it".to_owned(),
        type_name: type_name(),
        spec: vec![1, 2],
        trusted: Trusted::default(),
        reply: Reply::ignored(),
    };
    bodies.add("question", [lookup, spawn]);

    let not_found = [
        LookupFailure::NotPublished,
        LookupFailure::TypeMismatch(vec![type_name()]),
        LookupFailure::ControlChannelOnly,
    ];
    bodies.add("not-found", not_found);

    let not_spawned = SpawnFailure::Failed(error_text());
    bodies.add(
        "not-spawned",
        [
            SpawnFailure::Untrusted,
            SpawnFailure::Unregistered,
            not_spawned,
        ],
    );

    add_replies(&mut bodies);
    add_stop_reasons(&mut bodies);
    let export_id = ExportId {
        number: 3,
        key: 200,
    };
    let sender_hosted =
        WireRef::SenderHosted(export_id, "/user/it".to_owned(), fingerprint::<V2>());
    bodies.add(
        "reference",
        [sender_hosted, WireRef::ReceiverHosted(export_id)],
    );

    // The fixture ends with `greenroom/sharing@1`, which only earlier releases send.
    let fixture = std::fs::read_to_string("src/remote/tests/golden/nodes.txt").unwrap();
    let (current, _) = fixture.split_once("sharing ").unwrap();
    assert_eq!(bodies.text, current);
}

/// Adds a successful reply and one reply for each ask error.
fn add_replies(bodies: &mut GoldenBodies<'_>) {
    let errors = [
        AskError::Failed(Failure::message("no".to_owned())),
        AskError::Killed,
        AskError::NoReply,
        AskError::Stopped,
        AskError::Displaced,
        AskError::Shed,
        AskError::Expired,
        AskError::Full,
        AskError::Unprocessable,
        AskError::Unreachable,
        AskError::NodeLost,
    ];

    let replies = errors.map(|error| WireReply::from(Err(error)));
    bodies.add("answer", [WireReply::Value(7)].into_iter().chain(replies));
}

fn add_stop_reasons(bodies: &mut GoldenBodies<'_>) {
    let reasons = [
        StopReason::Stopped,
        StopReason::Finished,
        StopReason::Killed,
        StopReason::Failed(Failure::message("no".to_owned())),
        StopReason::Abandoned,
        StopReason::NodeLost,
    ];

    for reason in reasons {
        let bytes = postcard::to_vec(&WireStopReason::from(reason)).expect("encoding succeeds");
        bodies.text += &format!("end {bytes:02x?}\n");
    }
}
