//! Errors say the same, wherever the actor that returns them runs.

use std::sync::Arc;
use std::{fmt, io};

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{TestCluster, expect_panic, run_cluster};
use greenroom::{ActorPath, AskError, Failure, codec, panic};
use tokio::time::sleep;

use crate::support::secs;

struct Clerk;

#[actor(remote = "test/clerk@1")]
impl Clerk {
    #[message]
    async fn nap(&mut self) {
        sleep(secs(20)).await;
    }

    #[message]
    fn count(&mut self) -> u8 {
        7
    }

    #[message]
    async fn count_at(&mut self, other: ActorRef<ClerkMsg>) -> Result<u8, AskError> {
        Ok(other.count().await? + 1)
    }

    #[message]
    async fn sum(&mut self, text: String, other: ActorRef<ClerkMsg>) -> Result<u8, Failure> {
        Ok(text.parse::<u8>()? + other.count().timeout(secs(1)).await?)
    }

    #[message]
    fn crash(&mut self) -> u8 {
        panic!("no pen");
    }

    #[message]
    fn fail(&mut self, index: usize) -> Result<(), Failure> {
        Err(failures().swap_remove(index))
    }
}

/// An error that is its own source.
#[derive(Debug)]
struct Endless;

impl fmt::Display for Endless {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("endless")
    }
}

impl std::error::Error for Endless {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self)
    }
}

fn ask_errors() -> Vec<AskError> {
    let paths = vec![ActorPath::root("user").child("a"), ActorPath::root("b")];
    vec![
        AskError::Full,
        AskError::SelfFull,
        AskError::Cycle(Arc::new(paths)),
        AskError::Stopped,
        AskError::Unreachable,
        AskError::Displaced,
        AskError::Shed,
        AskError::Expired,
        AskError::Unprocessable,
        AskError::ZeroTimeout,
        AskError::Timeout,
        AskError::NoReply,
        AskError::Failed(Failure::message("no ink")),
        AskError::Killed,
        AskError::NodeLost,
    ]
}

fn failures() -> Vec<Failure> {
    expect_panic("no paper");
    let panicked = panic::catch_panic(|| panic!("no paper")).expect_err("the closure panics");
    let chain = anyhow::Error::new(io::Error::other("disk full")).context("writing");

    let mut failures = vec![
        Failure::message(""),
        chain.context("archiving").into(),
        anyhow::Error::new(AskError::Shed).context("asking").into(),
        AskError::Failed(AskError::Failed(panicked.clone()).into()).into(),
        panicked,
        Endless.into(),
    ];
    failures.extend(ask_errors().into_iter().map(Failure::from));
    failures
}

/// Returns all that a caller can learn from `failure` on any node.
fn describe(failure: &Failure) -> String {
    let cause = failure.downcast_ref::<AskError>();
    let inner = match cause {
        Some(AskError::Failed(inner)) => describe(inner),
        _ => String::new(),
    };

    let is_panic = failure.is_panic();
    let location = failure.location();
    format!("{failure} | {failure:#} | {is_panic} {location:?} | {cause:?} | {inner}")
}

/// Returns a local clerk and a remote one.
async fn start_clerks(cluster: &TestCluster) -> [ActorRef<ClerkMsg>; 2] {
    let setup = async |system: System, node: NodeBuilder| {
        let node = node.start(&system).await.expect("node starts");
        let clerk = system.spawn_value(Clerk).await.expect("actor starts");
        node.publish("clerk", &clerk);
        (node, clerk)
    };

    cluster.start("there", setup).await;
    let (node, local) = cluster.start("here", setup).await;
    let peer = node.connect("there").await.expect("peer is reachable");
    let remote = peer.lookup("clerk").await.expect("actor is published");
    [local, remote]
}

#[test]
fn failure_in_a_remote_reply_is_like_a_local_one() {
    run_cluster(1, async |cluster| {
        let [_, remote] = start_clerks(cluster).await;
        for (index, expected) in failures().iter().enumerate() {
            let reply = remote.fail(index).await.expect("ask succeeds");
            let received = reply.expect_err("the handler returns a failure");
            assert_eq!(describe(&received), describe(expected));
        }
    });
}

#[test]
fn remote_handler_passes_errors_on_with_a_question_mark() {
    run_cluster(1, async |cluster| {
        let [local, remote] = start_clerks(cluster).await;
        let sum = async |text: &str| {
            let reply = remote.sum(text.to_owned(), local.clone()).await;
            reply.expect("ask succeeds")
        };

        assert_eq!(sum("1").await.expect("the text is a number"), 8);
        let failure = sum("x").await.expect_err("the text is no number");
        assert_eq!(failure.to_string(), "invalid digit found in string");

        local.nap().await.expect("tell succeeds");
        let failure = sum("1").await.expect_err("the other clerk is busy");
        let cause = failure.downcast_ref();
        assert!(matches!(cause, Some(AskError::Timeout)), "{failure:?}");

        let reply = remote.count_at(remote.clone()).await.expect("ask succeeds");
        assert!(matches!(reply, Err(AskError::Cycle(_))), "{reply:?}");
    });
}

#[test]
fn errors_keep_their_encoding() {
    let error = anyhow::Error::new(AskError::Failed(Failure::message("a"))).context("b");
    let record = codec::encode(1, &Failure::from(error)).expect("a failure is encodable");
    let expected = b"\x83bg1\x01\xa1gContext\x82ab\xa1cAsk\xa1fFailed\xa1eErroraa";
    assert_eq!(record, expected);
}

#[test]
fn remote_timeout_does_not_claim_that_the_handler_started() {
    run_cluster(1, async |cluster| {
        let [_, remote] = start_clerks(cluster).await;
        remote.nap().await.expect("tell succeeds");

        let error = remote.count().await.expect_err("the clerk is busy");
        let text = error.to_string();
        assert_eq!(text, "the ask timed out, and its handler may have run");
        sleep(secs(20)).await;
    });
}

#[test]
fn panic_of_a_remote_handler_is_like_a_local_one() {
    run_cluster(1, async |cluster| {
        expect_panic("no pen");

        let mut descriptions = Vec::new();
        for clerk in start_clerks(cluster).await {
            let Err(AskError::Failed(failure)) = clerk.crash().await else {
                panic!("the handler fails");
            };
            descriptions.push(describe(&failure));
        }

        assert_eq!(descriptions[0], descriptions[1]);
    });
}
