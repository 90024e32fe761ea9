//! Tests of what a peer can do with the grant of a reference, and without one.

use std::sync::Arc;

use super::*;
use crate::remote::association::forwarding::grants::GrantKey;
use crate::remote::association::forwarding::introductions::Origin;
use crate::remote::association::target::Target;
use crate::remote::messages::remote_message::fingerprint;
use crate::remote::remote_ref::RemoteRef;

fn target_of(actor: &ActorRef<Msg>) -> &Target {
    let target = actor.inner().remote_target();
    let target = target.and_then(|target| target.downcast_ref());
    target.expect("the reference is remote")
}

#[tokio::test(start_paused = true)]
async fn only_the_grant_of_its_message_type_reaches_an_actor() {
    let pair = NodePair::new().await;
    let actor = spawn_counter(&pair.remote.system, "sum", 4).await;
    let direct = pair.remote_ref(&actor).await;
    let origin = target_of(&direct).import().origin.clone();
    let origin = origin.expect("the reference has a grant");

    // An actor of a third node stands in for the relay of a forwarder.
    let third = start_node(&pair.network, "third", "shop").await;
    let relay = spawn_counter(&third.system, "sum", 4).await;
    third.node.publish("relay", &relay);
    let peer = pair.local.node.connect("third").await.unwrap();
    let relay: ActorRef<Msg> = peer.lookup("relay").await.unwrap();

    let forwarding = pair.peer.main.association.config.forwarding.upgrade();
    let forwarding = forwarding.expect("the node runs");
    let is_reached_with = async |key| {
        let origin = Origin {
            key,
            ..origin.clone()
        };
        let relay = target_of(&relay).direct().unwrap().clone();
        let target = forwarding.resolve(&origin, relay);

        let forwarded = ActorRef::new(Arc::new(RemoteRef::new(target)));
        forwarded.ask(Msg::Get).await.is_ok()
    };

    let own_type = origin.key.narrow(fingerprint::<Msg>()).unwrap();
    let other_type = origin.key.narrow(!fingerprint::<Msg>()).unwrap();
    let GrantKey::OneType(secret) = other_type else {
        panic!("a narrowed key allows one type");
    };

    assert!(is_reached_with(origin.key).await);
    assert!(is_reached_with(own_type).await);
    assert!(!is_reached_with(other_type).await);
    assert!(!is_reached_with(GrantKey::Actor(secret)).await);
    assert!(!is_reached_with(GrantKey::Actor([0; 16])).await);

    // A refused claim does not affect the references that have a grant.
    assert_eq!(direct.ask(Msg::Get).await.unwrap(), 0);
}
