//! Nodes that meet, refuse each other, leave and come back.

use greenroom_machine::NodeEpoch;
use tokio::time::timeout;

use super::*;
use crate::StopReason;
use crate::remote::{ConnectError, FindError, NodeError};

#[tokio::test(start_paused = true)]
async fn what_is_published_is_found_by_its_name_and_type() {
    #[derive(Serialize, Deserialize)]
    enum Other {
        Add(u64),
    }
    impl RemoteMessage for Other {
        const NAME: &'static str = "test/other@1";
    }
    let pair = Pair::new().await;
    let nobody = pair.peer.lookup::<Msg>("sum").await;
    let nobody = nobody.expect_err("nothing is published").to_string();
    assert_eq!(nobody, r#"the node there has published nothing as "sum""#);
    let there = sum(&pair.there.system, "sum", 4).await;
    pair.there.node.publish("sum", &there);
    let found = pair.peer.lookup::<Msg>("sum").await.expect("it is there");
    found.tell(Msg::Add(7)).await.expect("it is there");
    assert_eq!(found.ask(Msg::Get).await.expect("an answer"), 7);
    let other = pair.peer.lookup::<Other>("sum").await;
    assert!(
        matches!(other, Err(FindError::OtherMessages { .. })),
        "{other:?}"
    );
    pair.there.node.withdraw("sum");
    assert!(pair.peer.lookup::<Msg>("sum").await.is_err());
    found
        .tell(Msg::Add(7))
        .await
        .expect("who has found it keeps it");
}

#[tokio::test(start_paused = true)]
async fn nodes_that_open_connections_at_once_have_one() {
    let network = Network::default();
    let (one, two) = (
        side(&network, "one", "shop").await,
        side(&network, "two", "shop").await,
    );
    let (there, back) = tokio::join!(one.node.connect("two"), two.node.connect("one"));
    let (there, back) = (there.expect("it is there"), back.expect("it is there"));
    for (mut peer, name) in [(there, "two"), (back, "one")] {
        assert_eq!((peer.name(), peer.state()), (name, PeerState::Connected));
        let changed = timeout(ms(20_000), peer.changed()).await;
        changed.expect_err("neither ends what the other has opened");
    }
    assert_eq!((one.node.peers().len(), two.node.peers().len()), (1, 1));
    let again = one.node.connect("two").await.expect("it is there");
    assert_eq!(again.state(), PeerState::Connected);
}

#[tokio::test(start_paused = true)]
async fn who_does_not_fit_is_refused_with_the_reason() {
    let network = Network::default();
    let shop = side(&network, "one", "shop").await;
    let bank = side(&network, "two", "bank").await;
    let refused = bank.node.connect("one").await.expect_err("another cluster");
    assert_eq!(
        refused.to_string(),
        r#"the node one is not for this one: one is of the cluster "bank", the other of "shop""#
    );
    let nobody = shop
        .node
        .connect("three")
        .await
        .expect_err("nobody is there");
    assert!(
        matches!(nobody, ConnectError::Unreachable { .. }),
        "{nobody}"
    );
    let itself = shop.node.connect("one").await.expect_err("it is itself");
    assert!(itself.to_string().ends_with("it has the name of this node"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_comes_back_is_another_one() {
    let mut pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 1).await)
        .await;
    pair.there.system.shutdown().await.expect("it ends");
    assert!(matches!(sum.terminated().await, StopReason::Stopped));
    assert_eq!(pair.peer.changed().await, PeerState::Left);
    pair.there = side(&pair.network, "there", "shop").await;
    pair.peer = pair.here.node.connect("there").await.expect("it is back");
    let again = super::sum(&pair.there.system, "sum", 1).await;
    let again = pair.reference(&again).await;
    assert_eq!(again.ask(Msg::Get).await.expect("an answer"), 0);
    assert!(sum.is_stopped(), "the former one is not it");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_silent_for_long_is_lost_and_can_come_back() {
    let mut pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 1).await)
        .await;
    pair.network.refuse(u32::MAX);
    pair.network.cut();
    assert_eq!(pair.peer.changed().await, PeerState::Disconnected);
    let asked = sum.ask(Msg::Get).timeout(ms(60_000)).await;
    assert!(asked.is_err());
    assert_eq!(pair.peer.changed().await, PeerState::Lost);
    assert!(sum.is_stopped());
    pair.network.refuse(0);
    assert_eq!(pair.peer.changed().await, PeerState::Connected);
    let again: ActorRef<Msg> = pair.peer.lookup("it").await.expect("it is published still");
    assert_eq!(again.ask(Msg::Get).await.expect("an answer"), 0);
    assert!(sum.is_stopped(), "what was lost stays so");
}

#[tokio::test(start_paused = true)]
async fn a_node_belongs_to_its_system_and_not_to_who_has_started_it() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 1).await;
    pair.there.node.publish("it", &there);
    let Pair {
        network,
        here,
        there,
        peer,
    } = pair;
    drop(there.node);
    let third = side(&network, "third", "shop").await;
    let again = third.node.connect("there").await.expect("it is there");
    for peer in [peer, again] {
        let sum: ActorRef<Msg> = peer.lookup("it").await.expect("it is published");
        assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 0);
    }
    there.system.shutdown().await.expect("it ends");
    assert!(here.node.peers().is_empty(), "it has left");
}

#[tokio::test]
async fn a_node_that_can_be_reached_from_outside_needs_certificates() {
    let system = System::new("open");
    let open = Node::bind("open", "0.0.0.0:0").start(&system).await;
    assert!(matches!(open, Err(NodeError::Insecure(_))), "{open:?}");
    let unnamed = Node::bind("Open", "127.0.0.1:0").start(&system).await;
    assert!(matches!(unnamed, Err(NodeError::Name(_))), "{unnamed:?}");
    let node = Node::bind("open", "127.0.0.1:0").start(&system).await;
    let node = node.expect("loopback is safe");
    let taken = Node::bind("other", node.address().to_string());
    let taken = taken.start(&system).await;
    assert!(matches!(taken, Err(NodeError::Address { .. })), "{taken:?}");
    let nowhere = "no-such-host.invalid:7401";
    let unknown = Node::bind("other", nowhere).start(&system).await;
    assert!(
        matches!(unknown, Err(NodeError::Address { .. })),
        "{unknown:?}"
    );
    let unknown = node
        .connect(nowhere)
        .await
        .expect_err("nobody has that name");
    assert!(unknown.to_string().contains(nowhere), "{unknown}");
}

#[tokio::test(start_paused = true)]
async fn a_reply_to_a_node_that_is_gone_harms_nobody() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 4).await)
        .await;
    let slow = sum.ask(|reply| Msg::Slow(1_000, reply));
    let gone = async {
        tokio::time::sleep(ms(10)).await;
        // With an ask pending.
        pair.here.system.shutdown().await.expect("it ends");
    };
    let (slow, ()) = tokio::join!(slow, gone);
    assert!(matches!(slow, Err(AskError::NodeLost)), "{slow:?}");
    tokio::time::sleep(ms(2_000)).await;
    let third = side(&pair.network, "third", "shop").await;
    let peer = third.node.connect("there").await.expect("it is there");
    let sum: ActorRef<Msg> = peer.lookup("it").await.expect("it is published");
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_declared_lost_is_so_at_once_and_can_come_back() {
    let mut pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 4).await;
    let distant = pair.reference(&there).await;
    let asked = distant.ask(|reply| Msg::Slow(3_000, reply));
    let lose = async {
        tokio::time::sleep(ms(100)).await;
        let life = pair.there.node.epoch();
        pair.here.node.declare_lost("there", life);
    };
    let began = tokio::time::Instant::now();
    let (asked, ()) = tokio::join!(asked, lose);
    assert!(matches!(asked, Err(AskError::NodeLost)), "{asked:?}");
    assert!(began.elapsed() < ms(200));
    assert!(distant.tell(Msg::Add(1)).await.is_err());

    while pair.peer.state() != PeerState::Connected {
        pair.peer.changed().await;
    }
    let anew = pair.peer.lookup::<Msg>("it").await.expect("it is there");
    assert_eq!(anew.ask(Msg::Get).await.expect("an answer"), 0);
}

#[tokio::test(start_paused = true)]
async fn what_was_sent_to_one_life_of_a_node_never_reaches_the_next() {
    let mut pair = Pair::new().await;
    let first = sum(&pair.there.system, "sum", 4).await;
    let old = pair.reference(&first).await;
    assert!(!old.is_stopped());
    // It ends without a word, and another one of its name is there at once.
    pair.network.refuse(u32::MAX);
    pair.network.cut();
    pair.there.system.shutdown().await.expect("it ends");
    pair.there = side(&pair.network, "there", "shop").await;
    let next = sum(&pair.there.system, "sum", 4).await;
    pair.there.node.publish("it", &next);
    old.tell(Msg::Add(1)).await.expect("it waits");
    pair.network.refuse(0);
    assert!(matches!(old.terminated().await, StopReason::NodeLost));
    let told = old.tell(Msg::Add(1)).await;
    assert!(matches!(told, Err(SendError::Stopped(_))));
    while pair.peer.state() != PeerState::Connected {
        pair.peer.changed().await;
    }
    let new: ActorRef<Msg> = pair.peer.lookup("it").await.expect("it is published");
    assert_eq!(new.ask(Msg::Get).await.expect("an answer"), 0);
}

#[tokio::test(start_paused = true)]
async fn an_actor_has_one_end_whatever_becomes_of_its_node() {
    let pair = Pair::new().await;
    let here = sum(&pair.here.system, "here", 4).await;
    let [one, two] = ["one", "two"].map(|name| sum(&pair.there.system, name, 4));
    let (one, two) = (one.await, two.await);
    for there in [&one, &two] {
        let watched = Msg::Watch(pair.reference(there).await);
        here.tell(watched).await.expect("it is there");
    }
    tokio::time::sleep(ms(10)).await;
    one.kill();
    tokio::time::sleep(ms(10)).await;
    assert_eq!(here.ask(Msg::Notes).await.expect("an answer"), [0]);
    let life = pair.there.node.epoch();
    pair.here.node.declare_lost("there", life);
    two.kill();
    tokio::time::sleep(ms(20_000)).await;
    assert_eq!(here.ask(Msg::Notes).await.expect("an answer"), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_life_is_later_than_the_last_one_that_is_known() {
    let last = NodeEpoch::begin(1_000_000, 0, 7);
    let node = Node::bind("there", "there").over(&Network::default());
    let node = node.after(last).start(&System::new("there")).await;
    assert!(node.expect("it starts").epoch() > last);
}
