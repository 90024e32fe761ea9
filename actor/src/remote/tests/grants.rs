//! What nodes let each other do beside sending messages, and what goes over the control connection.

use super::*;
use crate::remote::{ActorSpec, FindError, NodeEvent, RemoteSpawnError};
use crate::{SlowSubscriber, StopReason};

#[derive(Serialize, Deserialize)]
struct SumSpec {
    first: u64,
    fails: bool,
}

impl ActorSpec for SumSpec {
    const NAME: &'static str = "test/sum-spec@1";
    type Actor = Sum;

    fn make(&self) -> Sum {
        assert!(!self.fails, "no such sum");
        Sum(self.first, Vec::new())
    }
}

#[tokio::test(start_paused = true)]
async fn an_actor_is_started_at_another_node() {
    let pair = Pair::new().await;
    let spec = |fails| SumSpec { first: 5, fails };
    let unknown = pair.peer.spawn("sum", spec(false)).await;
    assert!(
        matches!(unknown, Err(RemoteSpawnError::Unregistered { .. })),
        "{unknown:?}"
    );
    pair.there.node.register::<SumSpec>();
    let sum = pair
        .peer
        .spawn("sum", spec(false))
        .await
        .expect("it starts");
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 5);
    assert!(pair.there.system.lookup::<Msg>("sum").is_ok());
    let taken = pair.peer.spawn("sum", spec(false)).await;
    let taken = taken.expect_err("there is one").to_string();
    assert_eq!(taken, "the name `sum` is taken");
    let failed = pair.peer.spawn("other", spec(true)).await;
    let failed = failed.expect_err("it fails").to_string();
    assert!(failed.contains("no such sum"), "{failed}");
    pair.here.node.register::<SumSpec>();
    let untrusted = pair.back().spawn("sum", spec(false)).await;
    assert!(
        matches!(untrusted, Err(RemoteSpawnError::Untrusted { .. })),
        "{untrusted:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn what_is_sent_after_a_stop_does_not_overtake_it() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "there", 8).await;
    let distant = pair.reference(&there).await;
    distant.try_tell(Msg::Add(1)).expect("there is room");
    distant.stop();
    let late = distant.ask(Msg::Get).await;
    assert!(matches!(late, Err(AskError::Stopped)), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn only_a_trusted_node_ends_actors() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "there", 1).await;
    let distant = pair.reference(&there).await;
    for number in 0..20 {
        distant.tell(Msg::Note(number)).await.expect("it is there");
    }
    distant.stop();
    assert!(matches!(there.terminated().await, StopReason::Stopped));
    let letters = pair.there.system.dead_letter_counts();
    assert_eq!(letters.total(), 0, "it had what came before");
    let there = sum(&pair.there.system, "again", 1).await;
    pair.reference(&there).await.kill();
    assert!(matches!(there.terminated().await, StopReason::Killed));

    // One that never ends by itself, with more waiting than there is room for.
    let there = sum(&pair.there.system, "hung", 1).await;
    let distant = pair.reference(&there).await;
    let busy = distant.clone();
    tokio::spawn(async move { busy.ask(|reply| Msg::Slow(u64::MAX / 2, reply)).await });
    tokio::time::sleep(ms(10)).await;
    while distant.try_tell(Msg::Add(1)).is_ok() {}
    distant.kill();
    let killed = tokio::time::timeout(ms(1_000), there.terminated()).await;
    assert!(matches!(killed, Ok(StopReason::Killed)), "{killed:?}");

    // Nor by way of a node that is trusted.
    let third = side(&pair.network, "third", "shop").await;
    let third = third.node.connect("here").await.expect("it is there");
    let there = sum(&pair.there.system, "last", 1).await;
    pair.here
        .node
        .publish("relayed", &pair.reference(&there).await);
    let relayed: ActorRef<Msg> = third.lookup("relayed").await.expect("it is published");
    relayed.kill();
    assert_eq!(relayed.ask(Msg::Get).await.expect("it is there"), 0);

    let here = sum(&pair.here.system, "here", 1).await;
    pair.here.node.publish("it", &here);
    let distant: ActorRef<Msg> = pair.back().lookup("it").await.expect("it is published");
    distant.stop();
    distant.kill();
    assert_eq!(distant.ask(Msg::Get).await.expect("it is there"), 0);
}

#[tokio::test(start_paused = true)]
async fn nobody_ends_the_directory_of_another_node() {
    let pair = Pair::new().await;
    let directory: ActorRef<Msg> = pair.peer.main.line.directory();
    directory.kill();
    directory.stop();
    pair.reference(&sum(&pair.there.system, "sum", 4).await)
        .await;
}

#[tokio::test(start_paused = true)]
async fn control_has_a_connection_of_its_own() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "there", 1).await;
    pair.there.node.publish_control("sum", &there);
    let sum: ActorRef<Msg> = pair.peer.lookup("sum").await.expect("it is published");
    assert_eq!(pair.back().control.line.lends(), 2, "with the directory");
    assert_eq!(pair.back().main.line.lends(), 1, "the directory alone");
    let text = |length| Msg::Text("x".repeat(length));
    sum.tell(text(16_000)).await.expect("it fits");
    let told = sum.tell(text(16_400)).await;
    assert!(matches!(told, Err(SendError::Policy(_))), "{told:?}");
    // Its places are as many as at the beginning, however quick it is.
    for _ in 0..1_000 {
        sum.tell(Msg::Add(1)).await.expect("there is room");
    }
    let busy = sum.clone();
    let busy = tokio::spawn(async move { busy.ask(|reply| Msg::Slow(500, reply)).await });
    tokio::time::sleep(ms(10)).await;
    let mut sent = 0;
    while sum.try_tell(Msg::Add(1)).is_ok() {
        sent += 1;
    }
    assert!((30..=40).contains(&sent), "{sent}");
    busy.await.expect("no panic").expect("an answer");
    let nobody = pair.peer.lookup::<Msg>("nobody").await;
    assert!(matches!(nobody, Err(FindError::Unknown { .. })));
    pair.there.node.leave().await;
    assert!(matches!(
        sum.terminated().await,
        StopReason::Stopped | StopReason::NodeLost
    ));
}

#[tokio::test(start_paused = true)]
async fn what_becomes_of_other_nodes_is_told_to_who_subscribes() {
    #[derive(Default)]
    struct Diary(Vec<String>);

    enum Entry {
        Event(NodeEvent),
        Read(Reply<Vec<String>>),
    }

    impl Actor for Diary {
        type Msg = Entry;

        async fn handle(&mut self, entry: Entry, _: &mut Context<Self>) -> ActorResult {
            match entry {
                Entry::Event(event) => self.0.push(format!("{} {:?}", event.node, event.state)),
                Entry::Read(reply) => reply.send(self.0.clone()),
            }
            Ok(())
        }
    }

    struct Reader(ActorRef<Entry>);

    impl Actor for Reader {
        type Msg = NodeEvent;

        async fn handle(&mut self, event: NodeEvent, _: &mut Context<Self>) -> ActorResult {
            Ok(self.0.tell(Entry::Event(event)).await?)
        }
    }

    let network = Network::default();
    let here = side(&network, "here", "shop").await;
    let there = side(&network, "there", "shop").await;
    let diary = here.system.spawn("diary", Diary::default).await;
    let diary = diary.expect("it starts");
    let writes = diary.clone();
    let reader = here
        .system
        .spawn("reader", move || Reader(writes.clone()))
        .await;
    let events = here.node.events();
    events.subscribe(&reader.expect("it starts"), SlowSubscriber::Wait);
    here.node.connect("there").await.expect("it is there");
    network.cut();
    tokio::time::sleep(ms(1_000)).await;
    there.node.leave().await;
    tokio::time::sleep(ms(1_000)).await;
    let read = diary.ask(Entry::Read).await.expect("an answer");
    let states = ["Connected", "Disconnected", "Connected", "Left"];
    assert_eq!(read, states.map(|state| format!("there {state}")));
}
