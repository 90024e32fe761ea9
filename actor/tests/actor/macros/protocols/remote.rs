//! Narrowed references across nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::remote::routing::{RouterConfig, ShardOwner, ShardRoute, route_keyed_actors};
use greenroom::remote::{Node, Peer, RemoteLookupError, RemoteMessage};
use tokio::time::Instant;

use super::*;

/// A server that publishes a session, and a client that is connected to it.
struct Pair {
    server: System,
    server_node: Node,
    client: System,
    client_node: Node,
    peer: Peer,
    original: ActorRef<SessionMsg>,
    /// The client's reference to `original`.
    session: ActorRef<SessionMsg>,
}

impl Pair {
    async fn start() -> Self {
        let server = System::new("game");
        let server_node = Node::builder("server", "127.0.0.1:0").start(&server);
        let server_node = server_node.await.expect("the server starts");
        let original = server
            .spawn("session", Session::default)
            .await
            .expect("the session starts");
        server_node.publish("session", &original);

        let client = System::new("game");
        let client_node = Node::builder("client", "127.0.0.1:0").start(&client);
        let client_node = client_node.await.expect("the client starts");
        let peer = client_node
            .connect(server_node.address())
            .await
            .expect("the nodes connect");
        let session = peer.lookup("session").await.expect("it is published");

        Self {
            server,
            server_node,
            client,
            client_node,
            peer,
            original,
            session,
        }
    }
}

#[tokio::test]
async fn remote_actor_is_the_same_however_it_was_narrowed() {
    let pair = Pair::start().await;
    let here: ActorRef<PlayerMsg> = pair.session.narrow();
    let there = pair.session.as_player().await.unwrap();
    let found = pair.peer.lookup("session").await.unwrap();

    for (count, player) in (1..).zip([&here, &there, &found, &here.reliable()]) {
        assert_eq!(*player, here);
        assert_eq!(player.id(), pair.session.id());

        player.notify("hi".to_owned()).await.unwrap();
        assert_eq!(player.heard().await.unwrap().len(), count);
    }

    assert_watched_as_one(&pair.client, &pair.original, pair.session, there).await;
}

#[tokio::test]
async fn narrowed_reference_becomes_local_when_it_is_sent_back() {
    let Pair { session, .. } = &Pair::start().await;
    assert!(session.is_myself(session.narrow()).await.unwrap());

    let there = session.as_player().await.unwrap();
    assert!(session.is_myself(there).await.unwrap());

    // The client has now released its reference of the protocol's type.
    assert!(session.is_myself(session.narrow()).await.unwrap());
}

#[tokio::test]
async fn generic_actor_and_earlier_version_of_a_protocol_are_looked_up() {
    let pair = Pair::start().await;
    let bot = pair.server.spawn("bot", || Bot(7)).await.unwrap();
    pair.server_node.publish("bot", &bot);

    let bot: ActorRef<BotMsg> = pair.peer.lookup("bot").await.unwrap();
    assert_eq!(bot.heard().await.unwrap(), ["bot 7"]);

    let old: ActorRef<OldPlayerMsg> = pair.peer.lookup("session").await.unwrap();
    old.say("hi".to_owned()).await.unwrap();
    while pair.session.heard().await.unwrap().is_empty() {}
    assert_eq!(pair.original.heard().await.unwrap(), ["hi"]);
}

#[tokio::test]
async fn peer_gets_only_the_messages_that_it_was_given() {
    let pair = Pair::start().await;
    let player = pair.original.narrow::<PlayerMsg>();
    pair.server_node.publish("player", &player);

    let widened = pair.peer.lookup::<SessionMsg>("player").await;
    assert!(matches!(
        widened,
        Err(RemoteLookupError::TypeMismatch { .. })
    ));
    let admin = pair.peer.lookup::<AdminMsg>("session").await;
    assert!(matches!(admin, Err(RemoteLookupError::TypeMismatch { .. })));

    // Nor does the server narrow a reference to a local protocol on the peer's behalf.
    let sent_back = pair.session.check_admin(pair.session.narrow()).await;
    assert!(
        matches!(sent_back, Err(AskError::Unprocessable)),
        "{sent_back:?}"
    );

    for (message, is_local) in [
        (SessionMsg::Admin(AdminMsg::Crash), true),
        (SessionMsg::Player(PlayerMsg::Tick), true),
        (SessionMsg::Player(PlayerMsg::Notify(String::new())), false),
    ] {
        assert_eq!(message.is_local(), is_local, "{message:?}");
        let told = pair.session.tell(message).await;
        assert_eq!(matches!(told, Err(SendError::Unprocessable(_))), is_local);
    }
}

#[tokio::test]
async fn actors_of_two_systems_with_one_id_and_path_stay_distinct() {
    let pair = Pair::start().await;

    let mut twins = Vec::new();
    for name in ["first", "second"] {
        let system = System::new(name);
        let twin = system.spawn("twin", Session::default).await.unwrap();
        pair.server_node.publish(name, &twin);

        let session: ActorRef<SessionMsg> = pair.peer.lookup(name).await.unwrap();
        let player: ActorRef<PlayerMsg> = pair.peer.lookup(name).await.unwrap();
        assert_eq!(player, session.narrow());
        twins.push((system, twin.id(), player));
    }

    let [(_, first_id, first), (_, second_id, second)] = &twins[..] else {
        unreachable!()
    };
    assert_eq!(first_id, second_id);
    assert_ne!(first, second);
}

/// Shards bots over one shard, which the server owns, and returns the reference to one of them.
async fn sharded_bot(system: &System, node: &Node) -> (ActorRef<BotMsg>, impl Sized + use<>) {
    let config = RouterConfig {
        shard_count: 1,
        shard_of: |_, _| 0,
        buffer_size: 16,
        handoff_timeout: Duration::from_secs(1),
        lease_duration: Duration::from_secs(1),
    };
    let bots = system.keyed_actors("bots", |key: &u32| Bot(*key));
    let (bots, router) = route_keyed_actors(node, bots, config)
        .await
        .expect("the bots start");

    let owner = ShardOwner {
        node: "server".to_owned(),
        epoch: 1,
        is_local: node.name() == "server",
    };
    let route = ShardRoute {
        owner: Some(owner),
        is_moving: false,
    };
    Arc::clone(&router).set_routes(vec![route], BTreeMap::new());
    Arc::clone(&router).set_lease(Instant::now() + Duration::from_secs(600));

    (bots.get(&7).expect("the key is valid"), router)
}

#[tokio::test]
async fn narrowed_reference_to_a_sharded_actor_stands_for_its_key() {
    let pair = Pair::start().await;
    let (on_server, _router) = sharded_bot(&pair.server, &pair.server_node).await;
    let (on_client, _router) = sharded_bot(&pair.client, &pair.client_node).await;
    assert_eq!(
        on_client.narrow::<PlayerMsg>().heard().await.unwrap(),
        ["7 7"]
    );

    pair.server_node
        .publish("bot", &on_server.narrow::<PlayerMsg>());
    let received: ActorRef<PlayerMsg> = pair.peer.lookup("bot").await.unwrap();
    assert_eq!(received, on_client.narrow());
    assert_eq!(
        pair.session.echo(received).await.unwrap(),
        on_client.narrow()
    );
}
