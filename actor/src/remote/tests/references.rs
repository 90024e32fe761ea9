//! Tests of actor references and replies inside messages, and of remote termination signals.

use super::*;
use crate::StopReason;
use crate::remote::association::codec_scope::CodecScope;
use crate::remote::association::forwarding::introductions::Introductions;

#[tokio::test(start_paused = true)]
async fn ref_sent_back_to_its_node_becomes_local() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "here", 4).await;
    local.tell(Msg::Add(7)).await.expect("the send succeeds");

    let remote = spawn_counter(&pair.remote.system, "there", 4).await;
    let remote_ref = pair.remote_ref(&remote).await;

    // The reply travels to the peer and returns inside the message for the local actor.
    let response = remote_ref
        .ask(|reply| Msg::Delegate(local.clone(), reply))
        .await;
    assert_eq!(response.expect("the ask succeeds"), 7);
    assert_eq!(
        remote_ref
            .ask(Msg::GetSelf)
            .await
            .expect("the ask succeeds"),
        remote_ref
    );

    let other = pair.remote_ref(&remote).await;
    assert_eq!(
        other, remote_ref,
        "two references to one actor must be equal"
    );

    let wire_ref = pair
        .peer
        .main
        .association
        .encode_ref(&remote_ref)
        .expect("encoding succeeds");
    assert_eq!(
        pair.reverse_peer()
            .main
            .association
            .decode_ref::<Msg>(&wire_ref, &Introductions::default()),
        Ok(remote)
    );
}

#[tokio::test(start_paused = true)]
async fn remote_termination_reaches_watchers_and_senders() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 4).await;
    let remote_ref = pair.remote_ref(&remote).await;
    remote_ref
        .tell(Msg::Add(1))
        .await
        .expect("the send succeeds");
    assert!(!remote_ref.is_stopped());

    remote.stop();
    assert!(matches!(remote_ref.terminated().await, StopReason::Stopped));

    let tell_result = remote_ref.tell(Msg::Add(1)).await;
    assert!(matches!(tell_result, Err(SendError::Stopped(Msg::Add(1)))));

    // This also holds if the termination was reported before the reference was imported.
    let wire_ref = pair
        .reverse_peer()
        .main
        .association
        .encode_ref(&remote)
        .expect("encoding succeeds");

    tokio::time::sleep(ms(10)).await;
    let late: ActorRef<Msg> = pair
        .peer
        .main
        .association
        .decode_ref(&wire_ref, &Introductions::default())
        .expect("the actor is exported");
    assert!(matches!(late.terminated().await, StopReason::Stopped));
}

#[tokio::test(start_paused = true)]
async fn forged_export_id_resolves_to_a_dead_ref() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 4).await;
    let remote_ref = pair.remote_ref(&remote).await;
    let wire_ref = pair
        .peer
        .main
        .association
        .encode_ref(&remote_ref)
        .expect("encoding succeeds");

    let crate::remote::association::ref_counting::WireRef::ReceiverHosted(mut export_id) = wire_ref
    else {
        panic!("expected a receiver-hosted reference: {wire_ref:?}");
    };

    export_id.key ^= 1;
    let guessed = crate::remote::association::ref_counting::WireRef::ReceiverHosted(export_id);
    let guessed = pair
        .reverse_peer()
        .main
        .association
        .decode_ref::<Msg>(&guessed, &Introductions::default());
    let guessed = guessed.expect("a forged ID decodes to a stopped reference");
    assert_ne!(guessed, remote);

    guessed.kill();
    let tell_result = guessed.tell(Msg::Add(1)).await;
    assert!(matches!(tell_result, Err(SendError::Stopped(_))));
    assert_eq!(remote_ref.ask(Msg::Get).await.expect("the ask succeeds"), 0);
}

#[tokio::test(start_paused = true)]
async fn refs_and_replies_cannot_be_serialized_outside_a_message() {
    let pair = NodePair::new().await;
    let counter = spawn_counter(&pair.remote.system, "sum", 4).await;
    let expected =
        "an actor reference or reply can only be serialized in a message to another node";
    for counter in [&pair.remote_ref(&counter).await, &counter] {
        let error = serde_json::to_string(counter).expect_err("there is no codec scope");
        assert_eq!(error.to_string(), expected);
    }

    let reply = Reply::<u64>::ignored();
    let error = serde_json::to_string(&reply).expect_err("there is no codec scope");
    assert_eq!(error.to_string(), expected);
}

#[tokio::test(start_paused = true)]
async fn reply_is_closed_when_the_asking_node_is_lost() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 4).await;
    let remote_ref = pair.remote_ref(&remote).await;
    let [first, second] = [(); 2].map(|()| remote_ref.ask(Msg::Callback));
    let first = first.await.expect("a reply");
    let second = second.await.expect("a reply");
    let second = second.adapt(|text: String| text.len() as u64);
    assert!(first.is_awaited() && second.is_awaited());

    let generation = pair.remote.node.generation();
    pair.local.node.mark_down("there", generation);
    tokio::time::sleep(ms(10)).await;
    assert!(!first.is_awaited() && !second.is_awaited());
    assert_eq!(first.try_send(7), Err(7));
    assert_eq!(second.try_send("text".to_owned()), Err("text".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn reply_nested_in_a_response_reaches_its_asker() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 4).await)
        .await;
    let callback = counter.ask(Msg::Callback).await.expect("the ask succeeds");
    callback.send(7);
    tokio::time::sleep(ms(10)).await;
    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 7);
}

#[tokio::test(start_paused = true)]
async fn serde_panic_affects_only_its_own_message() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 4).await)
        .await;
    for _ in 0..100 {
        let tell_result = counter.tell(Msg::PanicOnSerde(PanicOnSerde(true))).await;
        assert!(matches!(tell_result, Err(SendError::Unprocessable(_))));
        let tell_result = counter.tell(Msg::PanicOnSerde(PanicOnSerde(false))).await;
        tell_result.expect("encoding succeeds");
    }

    counter.tell(Msg::Add(1)).await.expect("the send succeeds");
    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 1);
    assert_eq!(NodePair::lost_count(&pair.remote), 100);
}

#[tokio::test(start_paused = true)]
async fn export_is_released_when_peer_drops_its_last_ref() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "here", 4).await;
    let target = spawn_counter(&pair.remote.system, "there", 4).await;
    let remote = pair.remote_ref(&target).await;
    for round in 0..100 {
        // The reference travels to the peer, and may return in another message.
        let response = remote
            .ask(|reply| Msg::Delegate(local.clone(), reply))
            .await;
        assert_eq!(response.expect("the ask succeeds"), 0);

        if round % 3 == 0 {
            let self_ref = remote.ask(Msg::GetSelf).await.expect("the ask succeeds");
            remote
                .tell(Msg::Delegate(self_ref, Reply::ignored()))
                .await
                .expect("the send succeeds");
        }
    }

    // Released exports are swept periodically.
    tokio::time::sleep(ms(4_000)).await;
    assert_eq!(
        pair.peer.main.association.export_count(),
        1,
        "only the directory must remain exported"
    );
    assert_eq!(
        pair.reverse_peer().main.association.export_count(),
        2,
        "expected the directory and one actor in use"
    );

    drop(remote);
    tokio::time::sleep(ms(4_000)).await;
    assert_eq!(pair.reverse_peer().main.association.export_count(), 1);

    let again: ActorRef<Msg> = pair
        .peer
        .lookup("it")
        .await
        .expect("the actor is published");
    assert_eq!(again.ask(Msg::Get).await.expect("the ask succeeds"), 0);
}

#[tokio::test(start_paused = true)]
async fn reimported_ref_keeps_its_flow_control_state() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "here", 64).await;
    let association = &pair.peer.main.association;

    let reverse_association = &pair.reverse_peer().main.association;
    let export = || association.encode_ref(&local).expect("encoding succeeds");
    let mut remote_ref = reverse_association
        .decode_ref::<Msg>(&export(), &Introductions::default())
        .expect("the actor is exported");
    for _ in 0..5 {
        // Send enough to grow the window.
        for _ in 0..3_000 {
            let tell_result = remote_ref.tell(Msg::Add(1)).timeout(ms(100)).await;
            tell_result.expect("the send succeeds");
        }

        // Another reference is in flight when the last one is dropped.
        let next = export();
        drop(remote_ref);
        tokio::time::sleep(ms(10)).await;
        remote_ref = reverse_association
            .decode_ref(&next, &Introductions::default())
            .expect("the actor is still exported");
    }

    assert_eq!(
        remote_ref.ask(Msg::Get).await.expect("the ask succeeds"),
        15_000
    );

    drop(remote_ref);
    tokio::time::sleep(ms(10)).await;
    assert_eq!(
        (
            association.export_count(),
            reverse_association.imports.lock().len()
        ),
        (1, 0)
    );
}

/// An outer message type with the same name as below, but a different inner type.
mod changed {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) enum Inner {
        Text(String),
    }

    impl RemoteMessage for Inner {
        const NAME: &'static str = "test/inner@2";
    }

    #[derive(Serialize, Deserialize)]
    pub(super) struct Outer(pub(super) ActorRef<Inner>);

    impl RemoteMessage for Outer {
        const NAME: &'static str = "test/outer@1";
    }
}

#[derive(Serialize, Deserialize)]
enum Inner {
    Number(u64),
}

impl RemoteMessage for Inner {
    const NAME: &'static str = "test/inner@1";
}

#[derive(Serialize, Deserialize)]
struct Outer(ActorRef<Inner>);

impl RemoteMessage for Outer {
    const NAME: &'static str = "test/outer@1";
}

/// An actor that ignores all messages.
pub(super) struct Sink<M>(pub(super) std::marker::PhantomData<fn(M)>);

impl<M: Send + 'static> Actor for Sink<M> {
    type Msg = M;

    async fn handle(&mut self, _: M, _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

async fn sink<M: Send + 'static>(system: &System) -> ActorRef<M> {
    let name = std::any::type_name::<M>();
    let sink = system.spawn(name, || Sink(std::marker::PhantomData));
    sink.await.expect("the actor starts")
}

#[tokio::test(start_paused = true)]
async fn ref_with_mismatched_message_type_is_refused() {
    let pair = NodePair::new().await;
    let outer = sink::<Outer>(&pair.remote.system).await;
    pair.remote.node.publish("outer", &outer);

    // Only the names of the inner message types differ.
    let changed: ActorRef<changed::Outer> = pair
        .peer
        .lookup("outer")
        .await
        .expect("the lookup succeeds");

    let same: ActorRef<Outer> = pair
        .peer
        .lookup("outer")
        .await
        .expect("the lookup succeeds");
    let inner = sink::<changed::Inner>(&pair.local.system).await;
    changed
        .tell(changed::Outer(inner))
        .await
        .expect("the send succeeds");

    let inner = sink::<Inner>(&pair.local.system).await;
    same.tell(Outer(inner)).await.expect("the send succeeds");
    tokio::time::sleep(ms(100)).await;
    assert_eq!(NodePair::lost_count(&pair.remote), 1);
    assert_eq!(
        pair.peer.main.association.export_count(),
        1,
        "both exports must be released"
    );
}

#[tokio::test(start_paused = true)]
async fn termination_is_reported_to_every_peer() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 4).await;
    let near = pair.remote_ref(&remote).await;

    let third = start_node(&pair.network, "third", "shop").await;
    let peer = third
        .node
        .connect("there")
        .await
        .expect("the node connects");
    let far: ActorRef<Msg> = peer.lookup("it").await.expect("the actor is published");
    remote.stop();

    for counter in [near, far] {
        assert!(matches!(counter.terminated().await, StopReason::Stopped));
    }
}

#[tokio::test(start_paused = true)]
async fn termination_signal_follows_all_messages_from_the_actor() {
    let pair = NodePair::new().await;
    for (round, capacity) in [1, 4, 1_000].into_iter().enumerate() {
        let local = spawn_counter(&pair.local.system, &format!("here-{round}"), capacity).await;
        let sender = spawn_counter(&pair.remote.system, &format!("there-{round}"), 4).await;
        let sender = pair.remote_ref(&sender).await;
        local
            .tell(Msg::Watch(sender.clone()))
            .await
            .expect("the send succeeds");

        let send_and_stop = Msg::SendAndStop(local.clone(), 20);
        sender.tell(send_and_stop).await.expect("the send succeeds");
        let reason = sender.terminated().await;
        assert!(matches!(reason, StopReason::Finished), "{reason:?}");

        tokio::time::sleep(ms(1_000)).await;
        let notes = local.ask(Msg::GetRecords).await.expect("the ask succeeds");
        assert!(notes.iter().copied().eq((1..=20).chain([0])), "{notes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn ref_can_be_forwarded_to_a_third_node() {
    let pair = NodePair::new().await;
    let remote = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "there", 4).await)
        .await;
    let third = start_node(&pair.network, "third", "shop").await;
    let far = spawn_counter(&third.system, "far", 4).await;
    far.tell(Msg::Add(7)).await.expect("the send succeeds");
    third.node.publish("far", &far);

    let peer = pair
        .local
        .node
        .connect("third")
        .await
        .expect("the node connects");

    let far: ActorRef<Msg> = peer.lookup("far").await.expect("the actor is published");
    // The remote and third nodes are not connected, so the local node relays everything.
    let response = remote.ask(|reply| Msg::Delegate(far.clone(), reply)).await;
    assert_eq!(response.expect("the ask succeeds"), 7);
}

#[tokio::test(start_paused = true)]
async fn reading_a_flattened_enum_does_not_export_its_references() {
    #[derive(Serialize, Deserialize)]
    struct Request {
        #[serde(flatten)]
        operation: Operation,
    }

    #[derive(Serialize, Deserialize)]
    enum Operation {
        Subscribe { subscriber: ActorRef<Msg> },
    }

    let pair = NodePair::new().await;
    let subscriber = spawn_counter(&pair.local.system, "subscriber", 4).await;
    let operation = Operation::Subscribe { subscriber };
    let (body, _) = CodecScope::new(&pair.peer.main.association).encode(&Request { operation });
    let body = body.expect("the request encodes");
    let (request, scope) =
        CodecScope::new(&pair.reverse_peer().main.association).decode::<Request>(&body);
    request.expect("the request decodes");
    assert_eq!(scope.skipped, []);
}

#[tokio::test(start_paused = true)]
async fn adapted_remote_ref_keeps_order_and_flow_control() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "there", 4).await;
    let remote_ref = pair.remote_ref(&remote).await;
    let records = remote_ref.adapt(Msg::Record);
    for number in 0..5_000 {
        records.tell(number).await.expect("the send succeeds");
    }

    let query = remote_ref.adapt(Msg::GetRecords);
    let received = query.ask(|reply| reply).await.expect("the ask succeeds");
    assert!(received.into_iter().eq(0..5_000));

    remote.stop();
    assert!(matches!(records.terminated().await, StopReason::Stopped));
}
