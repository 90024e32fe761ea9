//! Local messages, which are not part of a remote actor's wire format.

use greenroom::codec;
use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteMessage};
use greenroom_support::logs::{Filter, Logs};
use tracing::Level;

#[derive(Default)]
struct Order {
    paid: u64,
}

#[actor(remote = "tests/order@1")]
impl Order {
    #[message(local)]
    fn on_charged(&mut self, cents: u64) -> u64 {
        self.paid += cents;
        self.paid
    }

    // `Failure` is not serializable.
    #[message(local, tell)]
    fn on_refunded(&mut self, cents: Result<u64, Failure>) -> ActorResult {
        self.paid -= cents?;
        Ok(())
    }

    #[message]
    fn paid(&self) -> u64 {
        self.paid
    }

    #[message]
    fn note(&self, _text: String) {}
}

/// The protocol of a peer for which no message is local.
#[allow(dead_code, reason = "only its messages are used")]
struct Forged;

#[actor(remote = "tests/order@1")]
#[allow(dead_code, reason = "only its messages are used")]
impl Forged {
    #[message]
    fn note(&self, _text: String) {}

    #[message]
    fn on_charged(&self, cents: u64) -> u64 {
        cents
    }
}

/// A remote actor without any message on the wire.
struct Ticker;

#[actor(remote = "tests/ticker@1")]
impl Ticker {
    #[message(local)]
    fn tick(&self) {}
}

/// Publishes an order. Returns a local reference to it, and that of another node.
async fn publish<M: RemoteMessage>(
    shop: &System,
    till: &System,
) -> (ActorRef<OrderMsg>, ActorRef<M>) {
    let server = Node::builder("shop", "127.0.0.1:0").start(shop).await;
    let server = server.expect("the server starts");
    let order = shop.spawn("order", Order::default).await;
    let order = order.expect("the order starts");
    server.publish("order", &order);

    let client = Node::builder("till", "127.0.0.1:0").start(till).await;
    let client = client.expect("the client starts");
    let peer = client.connect(server.address()).await;
    let remote = peer.expect("the nodes connect").lookup("order").await;
    (order, remote.expect("the order is published"))
}

#[tokio::test]
async fn local_message_from_a_peer_is_not_handled() {
    let shop = System::new("shop");
    let till = System::new("till");
    let (order, forged) = publish::<ForgedMsg>(&shop, &till).await;

    let result = forged.on_charged(5).await;
    assert!(matches!(result, Err(AskError::Unprocessable)), "{result:?}");
    assert_eq!(order.paid().await.unwrap(), 0);

    assert_eq!(order.on_charged(5).await.unwrap(), 5);
    order.on_refunded(Ok(2)).await.unwrap();
    assert_eq!(order.paid().await.unwrap(), 3);
}

#[tokio::test]
async fn remote_reference_refuses_a_local_message() {
    let logs = Logs::capture(Filter::Level(Level::ERROR));
    let shop = System::new("shop");
    let till = System::new("till");
    let (_, remote) = publish::<OrderMsg>(&shop, &till).await;

    let asked = remote.on_charged(5).await;
    assert!(matches!(asked, Err(AskError::Unprocessable)), "{asked:?}");
    logs.assert_count(&["`OrderMsg::OnCharged` is a local message"], 1);

    let told = remote.on_refunded(Ok(2)).await;
    assert!(matches!(told, Err(SendError::Unprocessable(_))), "{told:?}");
    assert_eq!(remote.paid().await.unwrap(), 0);
}

#[test]
fn local_messages_do_not_change_the_encoding_of_others() {
    let with_local = codec::encode(1, &OrderMsg::Note("gift".to_owned())).unwrap();
    let without = codec::encode(1, &ForgedMsg::Note("gift".to_owned())).unwrap();
    assert_eq!(with_local, without);
}

#[test]
fn only_marked_messages_are_local() {
    assert!(OrderMsg::OnRefunded(Ok(1)).is_local());
    assert!(!OrderMsg::Note(String::new()).is_local());
}

#[tokio::test]
async fn remote_actor_may_have_only_local_messages() {
    let system = System::new("ticker");
    let ticker = system.spawn("ticker", || Ticker).await.unwrap();
    ticker.tick().await.unwrap();
}
