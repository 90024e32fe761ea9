//! Tests of references that are sent back to their actor's node.

use super::*;
use crate::StopReason;

/// Blocks an actor with a mailbox capacity of one for a second.
async fn block_mailbox(actor: &ActorRef<Msg>) {
    for message in [Msg::Slow(1_000, Reply::ignored()), Msg::Add(0)] {
        actor.tell(message).await.expect("the send succeeds");
    }
}

#[tokio::test(start_paused = true)]
async fn message_with_ref_to_stopped_actor_is_delivered() {
    let pair = NodePair::new().await;
    let worker = spawn_counter(&pair.remote.system, "worker", 1).await;
    let manager = spawn_counter(&pair.remote.system, "manager", 1).await;
    let watch = Msg::Watch(pair.remote_ref(&worker).await);
    let remote_ref = pair.remote_ref(&manager).await;
    block_mailbox(&remote_ref).await;
    remote_ref.tell(watch).await.expect("the send succeeds");
    worker.stop();
    tokio::time::sleep(ms(2_000)).await;
    assert_eq!(
        manager
            .ask(Msg::GetRecords)
            .await
            .expect("the ask succeeds"),
        [0]
    );
}

#[tokio::test(start_paused = true)]
async fn returned_ref_resolves_after_its_sender_has_left() {
    let pair = NodePair::new().await;
    let worker = spawn_counter(&pair.remote.system, "worker", 1).await;
    let manager = spawn_counter(&pair.remote.system, "manager", 1).await;
    let forward = Msg::Forward(pair.remote_ref(&worker).await, 7);
    let remote_ref = pair.remote_ref(&manager).await;
    let reverse_peer = pair.reverse_peer();
    block_mailbox(&remote_ref).await;
    remote_ref.tell(forward).await.expect("the send succeeds");
    pair.local.node.leave().await;

    tokio::time::sleep(ms(2_000)).await;
    assert_eq!(worker.ask(Msg::Get).await.expect("the ask succeeds"), 7);
    assert_eq!(
        reverse_peer.main.association.export_count(),
        0,
        "all exports must be removed after draining"
    );
}

/// An actor with a local-only message type that accepts `Msg` through an adapter.
#[derive(Default)]
struct Tenfold(u64);

enum TenfoldMsg {
    Adapt(Reply<ActorRef<Msg>>),
    Adapted(Msg),
}

impl Actor for Tenfold {
    type Msg = TenfoldMsg;

    async fn handle(&mut self, message: TenfoldMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            TenfoldMsg::Adapt(reply) => reply.send(ctx.adapt(TenfoldMsg::Adapted)?),
            TenfoldMsg::Adapted(Msg::Add(number)) => self.0 += 10 * number,
            TenfoldMsg::Adapted(Msg::Delegate(other, reply)) => {
                assert!(
                    !other.inner().is_remote(),
                    "the returned reference must be local"
                );
                reply.send(self.0);
            }
            TenfoldMsg::Adapted(_) => {}
        }

        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn adapted_ref_round_trips_and_terminates_with_its_actor() {
    let pair = NodePair::new().await;
    let tenfold = pair.remote.system.spawn("tenfold", Tenfold::default).await;
    let tenfold = tenfold.expect("the actor starts");
    let adapted = tenfold
        .ask(TenfoldMsg::Adapt)
        .await
        .expect("the ask succeeds");
    let remote_ref = pair.remote_ref(&adapted).await;
    remote_ref
        .tell(Msg::Add(7))
        .await
        .expect("the send succeeds");

    let response = remote_ref.ask(|reply| Msg::Delegate(remote_ref.clone(), reply));
    assert_eq!(response.await.expect("the ask succeeds"), 70);

    tenfold.stop();
    assert!(matches!(remote_ref.terminated().await, StopReason::Stopped));
}
