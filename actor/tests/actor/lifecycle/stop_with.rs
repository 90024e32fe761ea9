//! A stop with a reason.

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::supervision::RestartType;
use greenroom::testkit::run_cluster;

use crate::support::*;

fn stop_with(reason: &'static str) -> Command {
    exec_sync(move |ctx| {
        ctx.stop_with(reason);
        Ok(())
    })
}

#[tokio::test(start_paused = true)]
async fn reason_reaches_the_hook_the_parent_and_the_watchers() {
    let system = System::new("reasons");
    let harness = Harness::default();
    harness
        .spawn(&system, &spec("parent").child(spec("a")))
        .await;

    harness.tell("a", stop_with("kicked"));
    let reason = harness.actor("a").terminated().await;
    assert!(matches!(reason, StopReason::FinishedWith(text) if *text == "kicked"));

    settle().await;
    assert_eq!(
        harness.take_matching(&["kicked"]),
        [
            "a ends, finished: kicked",
            "parent observes a stopped: finished: kicked"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn reason_of_a_permanent_child_ends_with_its_instance() {
    let system = System::new("reasons");
    let harness = Harness::default();
    let child = spec("a").restart(RestartType::Permanent);
    harness.spawn(&system, &spec("parent").child(child)).await;

    harness.tell("a", stop_with("kicked"));
    harness.tell("a", Command::Finish);
    assert_eq!(harness.instance("a").await, 3);
    assert_eq!(
        harness.take_matching(&["kicked", "finished"]),
        ["a ends, finished: kicked", "a ends, finished"]
    );
}

struct Session;

#[actor(remote = "test/session@1")]
impl Session {
    #[message]
    fn kick(&mut self, reason: String, ctx: &mut Context<Self>) {
        ctx.stop_with(reason);
    }
}

async fn start(system: System, node: NodeBuilder) -> Node {
    let node = node.start(&system).await.expect("node starts");
    let session = system.spawn("session", || Session).await;
    node.publish("session", &session.expect("actor starts"));
    node
}

#[test]
fn watcher_on_another_node_gets_the_start_of_the_reason() {
    run_cluster(1, async |cluster| {
        let one = cluster.start("one", start).await;
        let _two = cluster.start("two", start).await;
        let peer = one.connect("two").await.expect("peer is reachable");
        let session: ActorRef<SessionMsg> = peer.lookup("session").await.expect("it is published");

        session
            .kick("é".repeat(2_000))
            .await
            .expect("tell succeeds");
        let reason = session.terminated().await;
        assert!(matches!(reason, StopReason::FinishedWith(text) if *text == "é".repeat(1_000)));
    });
}
