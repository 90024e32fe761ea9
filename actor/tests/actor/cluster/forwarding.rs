//! References that pass through a third node. The law in `placement` covers equality and order.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::{Link, TestCluster, run_cluster};
use greenroom::{AskError, StopReason};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::support::{ms, secs, sleep};

#[actor(remote = "test/listener@1")]
trait Listener {
    fn heard(&self) -> Vec<u32>;
}

#[derive(Default)]
struct Player(Vec<u32>);

#[actor(remote = "test/player@1", accepts(ListenerMsg))]
impl Player {
    #[message]
    async fn hear(&mut self, number: u32, _padding: String) {
        self.0.push(number);
        sleep(ms(20)).await;
    }

    #[message]
    fn is_myself(&self, player: ActorRef<ListenerMsg>, ctx: &mut Context<Self>) -> bool {
        player == ctx.myself().narrow()
    }

    #[message]
    fn never_answer(&self, reply: Reply<()>, ctx: &mut Context<Self>) -> ActorResult {
        ctx.spawn_task(async move {
            sleep(Duration::from_hours(1)).await;
            drop(reply);
        })?;
        Ok(())
    }
}

#[actor]
impl Listener for Player {
    fn heard(&self) -> Vec<u32> {
        self.0.clone()
    }
}

/// Hands out the reference that it holds.
struct Lobby(ActorRef<PlayerMsg>);

#[actor(remote = "test/lobby@1")]
impl Lobby {
    #[message]
    fn player(&self) -> ActorRef<PlayerMsg> {
        self.0.clone()
    }

    #[message]
    fn listener(&self) -> ActorRef<ListenerMsg> {
        self.0.narrow()
    }

    #[message]
    fn holds(&self, player: ActorRef<PlayerMsg>) -> bool {
        player == self.0
    }

    #[message]
    async fn delegate(&self, reply: Reply<()>) -> ActorResult {
        Ok(self.0.tell(PlayerMsg::NeverAnswer(reply)).await?)
    }
}

/// A player on `host`, a lobby that knows it on `forwarder`, and `holder`, which knows the lobby.
struct Chain {
    host: Node,
    forwarder: System,
    holder: Node,
    player: ActorRef<PlayerMsg>,
    lobby: ActorRef<LobbyMsg>,
}

async fn start_node(system: System, node: NodeBuilder) -> (System, Node) {
    let node = node.trusted_peers(|name| name == "forwarder");
    let node = node.start(&system).await.expect("the node starts");
    (system, node)
}

impl Chain {
    async fn start(cluster: &TestCluster) -> Self {
        let (system, host) = cluster.start("host", start_node).await;
        let player = system.spawn("player", Player::default);
        let player = player
            .mailbox(|mailbox| mailbox.capacity(1))
            .await
            .expect("it starts");
        host.publish("player", &player);

        let (forwarder, node) = cluster.start("forwarder", start_node).await;
        let peer = node.connect("host").await.expect("it is up");
        let remote_player = peer.lookup("player").await.expect("it is published");
        let lobby = forwarder.spawn_value(Lobby(remote_player));
        node.publish("lobby", &lobby.await.expect("it starts"));

        let (_, holder) = cluster.start("holder", start_node).await;
        let peer = holder.connect("forwarder").await.expect("it is up");

        Self {
            lobby: peer.lookup("lobby").await.expect("it is published"),
            host,
            forwarder,
            holder,
            player,
        }
    }
}

fn with_chain(test: impl AsyncFnOnce(&TestCluster, Chain)) {
    run_cluster(1, async |cluster| {
        test(cluster, Chain::start(cluster).await).await;
    });
}

#[test]
fn references_stay_equal_after_their_actor_has_terminated() {
    with_chain(async |_, chain| {
        let peer = chain.host.connect("forwarder").await.unwrap();
        let lobby: ActorRef<LobbyMsg> = peer.lookup("lobby").await.unwrap();
        let forwarded = chain.lobby.player().await.unwrap();
        sleep(secs(1)).await;

        chain.player.stop();
        sleep(secs(10)).await;

        // Between the host and the forwarder, and between that and the holder.
        for (lobby, player) in [(&lobby, &chain.player), (&chain.lobby, &forwarded)] {
            assert!(lobby.holds(player.clone()).await.unwrap());
            assert_eq!(lobby.player().await.unwrap(), *player);
        }

        let other = chain
            .forwarder
            .spawn_value(Player::default())
            .await
            .unwrap();
        other.stop();
        other.terminated().await;
        assert!(!lobby.holds(other).await.unwrap());
    });
}

#[test]
fn forwarded_reference_takes_the_direct_path() {
    with_chain(async |cluster, chain| {
        let player = chain.lobby.player().await.unwrap();
        sleep(secs(1)).await;

        cluster.partition("holder", "forwarder");
        cluster.partition("host", "forwarder");
        assert_eq!(player.heard().await.unwrap(), [0_u32; 0]);

        let peer = chain.holder.connect("host").await.unwrap();
        assert_eq!(player, peer.lookup("player").await.unwrap());
    });
}

#[test]
fn narrowed_reference_is_forwarded_as_the_same_actor() {
    with_chain(async |cluster, chain| {
        cluster.partition("holder", "host");
        let listener = chain.lobby.listener().await.unwrap();
        let player = chain.lobby.player().await.unwrap();
        assert_eq!(listener, player.narrow());
        assert!(player.is_myself(listener.clone()).await.unwrap());

        cluster.heal_all();
        cluster.kill("forwarder");
        sleep(secs(30)).await;
        assert_eq!(listener.heard().await.unwrap(), [0_u32; 0]);
        assert!(player.is_myself(listener).await.unwrap());
    });
}

#[test]
fn reference_is_relayed_while_its_host_cannot_be_reached_and_then_unreachable() {
    with_chain(async |cluster, chain| {
        cluster.partition("holder", "host");
        let player = chain.lobby.player().await.unwrap();
        sleep(Duration::from_mins(10)).await;
        assert_eq!(player.heard().await.unwrap(), [0_u32; 0]);

        chain.forwarder.shutdown().await.unwrap();
        sleep(secs(1)).await;
        let while_dialing = player.heard().await;
        assert!(matches!(while_dialing, Err(AskError::Unreachable)));

        assert!(matches!(player.terminated().await, StopReason::NodeLost));
        assert!(matches!(player.heard().await, Err(AskError::Unreachable)));
    });
}

#[test]
fn messages_stay_in_order_if_the_forwarder_leaves_with_a_backlog() {
    with_chain(async |cluster, chain| {
        cluster.set_link("forwarder", "host", Link::stream(ms(200)..ms(200)));
        cluster.set_link("holder", "host", Link::stream(ms(50)..ms(50)));
        let player = chain.lobby.player().await.unwrap();

        let send = async {
            for number in 0..300 {
                let padding = "x".repeat(if number % 50 == 0 { 200_000 } else { 0 });
                player.hear(number, padding).await.unwrap();
            }
        };
        let ((), left) = tokio::join!(send, chain.forwarder.shutdown());
        left.unwrap();

        assert_eq!(player.heard().await.unwrap(), Vec::from_iter(0..300));
    });
}

#[test]
fn messages_stay_in_order_if_the_reference_is_dropped_after_each() {
    with_chain(async |_, chain| {
        chain.holder.connect("host").await.unwrap();

        for number in 0..20 {
            let player = chain.lobby.player().await.unwrap();
            for part in 0..3 {
                let padding = "x".repeat(if part == 0 { 200_000 } else { 0 });
                player.hear(3 * number + part, padding).await.unwrap();
            }
        }

        let player = chain.lobby.player().await.unwrap();
        assert_eq!(player.heard().await.unwrap(), Vec::from_iter(0..60));
    });
}

#[test]
fn forwarded_reference_has_none_of_the_trust_of_its_forwarder() {
    with_chain(async |_, chain| {
        let player = chain.lobby.player().await.unwrap();
        player.kill();
        sleep(secs(1)).await;
        player.kill();
        sleep(secs(1)).await;

        assert!(!chain.player.is_stopped());
    });
}

#[test]
fn trusted_holder_stops_the_actor_after_its_relayed_messages() {
    with_chain(async |cluster, chain| {
        let trusting = async |system: System, node: NodeBuilder| {
            let node = node.trusted_peers(|name| name == "holder");
            let node = node.start(&system).await.unwrap();
            let player = system.spawn("player", Player::default).await.unwrap();
            node.publish("player", &player);
        };
        cluster.start("trusting", trusting).await;

        let peer = chain.host.connect("trusting").await.unwrap();
        let far: ActorRef<PlayerMsg> = peer.lookup("player").await.unwrap();
        let lobby = chain.forwarder.spawn_value(Lobby(far)).await.unwrap();
        chain.host.publish("lobby", &lobby);

        let peer = chain.holder.connect("host").await.unwrap();
        let lobby: ActorRef<LobbyMsg> = peer.lookup("lobby").await.unwrap();
        cluster.partition("holder", "trusting");
        let player = lobby.player().await.unwrap();
        player.hear(1, String::new()).await.unwrap();
        player.stop();

        cluster.heal_all();
        assert!(matches!(player.terminated().await, StopReason::Stopped));
    });
}

#[test]
fn reference_never_reaches_a_restarted_host() {
    with_chain(async |cluster, chain| {
        cluster.partition("holder", "host");
        let player = chain.lobby.player().await.unwrap();

        cluster.kill("host");
        cluster.restart("host").await;
        cluster.heal_all();
        assert!(matches!(player.terminated().await, StopReason::NodeLost));
    });
}

#[test]
fn ask_fails_at_once_if_the_node_that_has_passed_its_reply_on_leaves() {
    with_chain(async |_, chain| {
        let asked = chain.lobby.delegate().timeout(secs(60));
        let leave = async {
            sleep(secs(1)).await;
            chain.forwarder.shutdown().await.unwrap();
        };

        let start = Instant::now();
        let (answer, ()) = tokio::join!(asked, leave);
        assert!(matches!(answer, Err(AskError::NodeLost)), "{answer:?}");
        assert!(start.elapsed() < secs(2));
    });
}

#[test]
fn nothing_is_kept_after_references_and_nodes_are_gone() {
    for is_forwarder_lost in [false, true] {
        with_chain(async |cluster, chain| {
            // The adapter is freed with the last reference to it, on any node.
            let token = Arc::new(());
            let held = Arc::clone(&token);
            let adapter = chain.player.adapt(move |message: PlayerMsg| {
                let _ = &held;
                message
            });
            chain.host.publish("adapter", &adapter);
            drop(adapter);

            let (system, node) = cluster.start("second", start_node).await;
            let peer = node.connect("host").await.unwrap();
            let lobby = system.spawn_value(Lobby(peer.lookup("adapter").await.unwrap()));
            let lobby = lobby.await.unwrap();
            node.publish("lobby", &lobby);
            chain.host.unpublish("adapter");

            let peer = chain.holder.connect("second").await.unwrap();
            let remote_lobby: ActorRef<LobbyMsg> = peer.lookup("lobby").await.unwrap();
            let player = remote_lobby.player().await.unwrap();
            player.hear(1, String::new()).await.unwrap();

            if is_forwarder_lost {
                cluster.kill("second");
            } else {
                lobby.stop();
            }
            sleep(Duration::from_mins(10)).await;
            assert_eq!(Arc::strong_count(&token), 2);

            drop(player);
            sleep(secs(10)).await;
            assert_eq!(Arc::strong_count(&token), 1);
        });
    }
}

#[test]
fn host_is_not_dialed_after_its_references_are_dropped() {
    with_chain(async |cluster, chain| {
        cluster.partition("holder", "host");
        drop(chain.lobby.player().await.unwrap());
        sleep(secs(30)).await;

        let bytes_sent = Arc::new(Mutex::new(0));
        let counter = Arc::clone(&bytes_sent);
        cluster.on_send(move |from, to, bytes| {
            if (from, to) == ("holder", "host") {
                *counter.lock() += bytes.len();
            }
        });
        cluster.heal_all();
        sleep(Duration::from_mins(10)).await;

        assert_eq!(*bytes_sent.lock(), 0);
    });
}

#[test]
fn host_that_has_crashed_is_forgotten() {
    with_chain(async |cluster, chain| {
        let player = chain.lobby.player().await.unwrap();
        sleep(secs(1)).await;
        assert_eq!(chain.holder.peers().len(), 2);

        cluster.kill("host");
        assert!(matches!(player.terminated().await, StopReason::NodeLost));
        sleep(Duration::from_mins(15)).await;
        assert_eq!(chain.holder.peers().len(), 1);
    });
}
