//! Tests of remote spawn and stop permissions, the control channel and peer events.

use super::*;
use crate::remote::{ActorSpec, PeerEvent, RemoteLookupError, RemoteSpawnError};
use crate::{SlowSubscriber, StopReason};

#[derive(Serialize, Deserialize)]
struct CounterSpec {
    initial: u64,
    fails: bool,
}

impl ActorSpec for CounterSpec {
    const NAME: &'static str = "test/sum-spec@1";
    type Actor = Counter;

    fn create(&self) -> Counter {
        assert!(!self.fails, "no such sum");
        Counter(self.initial, Vec::new())
    }
}

#[tokio::test(start_paused = true)]
async fn remote_spawn_requires_registration_and_trust() {
    let pair = NodePair::new().await;
    let spec = |fails| CounterSpec { initial: 5, fails };
    let unregistered = pair.peer.spawn("sum", spec(false)).await;
    assert!(
        matches!(unregistered, Err(RemoteSpawnError::Unregistered { .. })),
        "{unregistered:?}"
    );

    pair.remote.node.register_spawnable::<CounterSpec>();
    let counter = pair
        .peer
        .spawn("sum", spec(false))
        .await
        .expect("the actor starts");
    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 5);
    assert!(pair.remote.system.lookup::<Msg>("sum").is_ok());

    let duplicate = pair.peer.spawn("sum", spec(false)).await;
    let duplicate = duplicate.expect_err("the name is in use").to_string();
    assert_eq!(
        duplicate,
        "remote spawn failed on the peer: actor name `sum` is already in use by a sibling"
    );

    let failed = pair.peer.spawn("other", spec(true)).await;
    let failed = failed.expect_err("the actor fails to start").to_string();
    assert!(failed.contains("no such sum"), "{failed}");

    pair.local.node.register_spawnable::<CounterSpec>();
    let untrusted = pair.reverse_peer().spawn("sum", spec(false)).await;
    assert!(
        matches!(untrusted, Err(RemoteSpawnError::Untrusted { .. })),
        "{untrusted:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn message_sent_after_stop_does_not_overtake_it() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "there", 8).await;
    let remote_ref = pair.remote_ref(&remote).await;
    remote_ref.try_tell(Msg::Add(1)).expect("the send succeeds");
    remote_ref.stop();

    let late = remote_ref.ask(Msg::Get).await;
    assert!(matches!(late, Err(AskError::Stopped)), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn only_trusted_peer_can_stop_or_kill_actors() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "there", 1).await;
    let remote_ref = pair.remote_ref(&remote).await;
    for number in 0..20 {
        remote_ref
            .tell(Msg::Record(number))
            .await
            .expect("the send succeeds");
    }

    remote_ref.stop();
    assert!(matches!(remote.terminated().await, StopReason::Stopped));

    let dead_letters = pair.remote.system.dead_letter_counts();
    assert_eq!(
        dead_letters.total(),
        0,
        "messages sent before the stop must be handled"
    );

    let remote = spawn_counter(&pair.remote.system, "again", 1).await;
    pair.remote_ref(&remote).await.kill();
    assert!(matches!(remote.terminated().await, StopReason::Killed));

    // A kill must also reach a hung actor whose mailbox and window are full.
    let remote = spawn_counter(&pair.remote.system, "hung", 1).await;
    let remote_ref = pair.remote_ref(&remote).await;
    let busy = remote_ref.clone();
    tokio::spawn(async move { busy.ask(|reply| Msg::Slow(u64::MAX / 2, reply)).await });
    tokio::time::sleep(ms(10)).await;
    while remote_ref.try_tell(Msg::Add(1)).is_ok() {}
    remote_ref.kill();

    let killed = tokio::time::timeout(ms(1_000), remote.terminated()).await;
    assert!(matches!(killed, Ok(StopReason::Killed)), "{killed:?}");

    // An untrusted node cannot kill an actor through a trusted relay either.
    let third = start_node(&pair.network, "third", "shop").await;
    let third = third.node.connect("here").await.expect("the node connects");
    let remote = spawn_counter(&pair.remote.system, "last", 1).await;
    pair.local
        .node
        .publish("relayed", &pair.remote_ref(&remote).await);

    let relayed: ActorRef<Msg> = third
        .lookup("relayed")
        .await
        .expect("the actor is published");
    relayed.kill();
    assert_eq!(
        relayed
            .ask(Msg::Get)
            .await
            .expect("the actor is still running"),
        0
    );

    let local = spawn_counter(&pair.local.system, "here", 1).await;
    pair.local.node.publish("it", &local);

    let remote_ref: ActorRef<Msg> = pair
        .reverse_peer()
        .lookup("it")
        .await
        .expect("the actor is published");
    remote_ref.stop();
    remote_ref.kill();
    assert_eq!(
        remote_ref
            .ask(Msg::Get)
            .await
            .expect("the actor is still running"),
        0
    );
}

#[tokio::test(start_paused = true)]
async fn peer_cannot_stop_the_directory() {
    let pair = NodePair::new().await;
    let directory: ActorRef<Msg> = pair.peer.main.association.directory();
    directory.kill();
    directory.stop();
    pair.remote_ref(&spawn_counter(&pair.remote.system, "sum", 4).await)
        .await;
}

#[tokio::test(start_paused = true)]
async fn control_channel_has_its_own_connection_and_limits() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "there", 1).await;
    pair.remote.node.publish_control("sum", &remote);

    let counter: ActorRef<Msg> = pair
        .peer
        .lookup("sum")
        .await
        .expect("the actor is published");
    assert_eq!(
        pair.reverse_peer().control.association.export_count(),
        2,
        "expected the actor and the directory"
    );
    assert_eq!(
        pair.reverse_peer().main.association.export_count(),
        1,
        "expected only the directory"
    );

    let text = |length| Msg::Text("x".repeat(length));
    counter
        .tell(text(16_000))
        .await
        .expect("the message is within the size limit");

    let tell_result = counter.tell(text(16_400)).await;
    assert!(
        matches!(tell_result, Err(SendError::Unprocessable(_))),
        "{tell_result:?}"
    );

    // The window does not grow, however fast the actor is.
    for _ in 0..1_000 {
        counter.tell(Msg::Add(1)).await.expect("the send succeeds");
    }

    let busy = counter.clone();
    let busy = tokio::spawn(async move { busy.ask(|reply| Msg::Slow(500, reply)).await });
    tokio::time::sleep(ms(10)).await;

    let mut sent = 0;
    while counter.try_tell(Msg::Add(1)).is_ok() {
        sent += 1;
    }

    assert!((30..=40).contains(&sent), "{sent}");
    busy.await
        .expect("the task does not panic")
        .expect("the ask succeeds");

    let missing = pair.peer.lookup::<Msg>("unknown").await;
    assert!(matches!(missing, Err(RemoteLookupError::NotFound { .. })));

    pair.remote.node.leave().await;
    assert!(matches!(
        counter.terminated().await,
        StopReason::Stopped | StopReason::NodeLost
    ));
}

#[tokio::test(start_paused = true)]
async fn subscribers_receive_peer_state_changes_in_order() {
    #[derive(Default)]
    struct EventLog(Vec<String>);

    enum EventLogMsg {
        Event(PeerEvent),
        Read(Reply<Vec<String>>),
    }

    impl Actor for EventLog {
        type Msg = EventLogMsg;

        async fn handle(&mut self, msg: EventLogMsg, _: &mut Context<Self>) -> ActorResult {
            match msg {
                EventLogMsg::Event(event) => {
                    self.0.push(format!("{} {:?}", event.node, event.state))
                }
                EventLogMsg::Read(reply) => reply.send(self.0.clone()),
            }
            Ok(())
        }
    }

    struct Subscriber(ActorRef<EventLogMsg>);

    impl Actor for Subscriber {
        type Msg = PeerEvent;

        async fn handle(&mut self, event: PeerEvent, _: &mut Context<Self>) -> ActorResult {
            Ok(self.0.tell(EventLogMsg::Event(event)).await?)
        }
    }

    let network = MemoryNetwork::default();
    let local = start_node(&network, "here", "shop").await;
    let remote = start_node(&network, "there", "shop").await;
    let event_log = local.system.spawn("diary", EventLog::default).await;
    let event_log = event_log.expect("the actor starts");
    let log_ref = event_log.clone();
    let subscriber = local
        .system
        .spawn("reader", move || Subscriber(log_ref.clone()))
        .await;

    let events = local.node.events();
    events.subscribe(&subscriber.expect("the actor starts"), SlowSubscriber::Wait);

    local
        .node
        .connect("there")
        .await
        .expect("the node connects");
    network.reset_connections();
    tokio::time::sleep(ms(1_000)).await;
    remote.node.leave().await;
    tokio::time::sleep(ms(1_000)).await;

    let logged = event_log
        .ask(EventLogMsg::Read)
        .await
        .expect("the ask succeeds");
    let states = ["Connected", "Disconnected", "Connected", "Left"];
    assert_eq!(logged, states.map(|state| format!("there {state}")));
}
