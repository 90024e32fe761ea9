//! References and replies inside of messages, and ends that are told.

use super::*;
use crate::StopReason;
use crate::remote::messages::scope::Scope;

#[tokio::test(start_paused = true)]
async fn references_travel_and_are_local_again_at_home() {
    let pair = Pair::new().await;
    let here = sum(&pair.here.system, "here", 4).await;
    here.tell(Msg::Add(7)).await.expect("it is there");
    let there = sum(&pair.there.system, "there", 4).await;
    let distant = pair.reference(&there).await;
    // The reply goes there and comes back with the message for the one that is here.
    let answer = distant.ask(|reply| Msg::PassOn(here.clone(), reply)).await;
    assert_eq!(answer.expect("an answer"), 7);
    assert_eq!(distant.ask(Msg::Who).await.expect("an answer"), distant);
    let other = pair.reference(&there).await;
    assert_eq!(other, distant, "one that is sent twice is one");
    let home = pair
        .peer
        .main
        .line
        .write(&distant)
        .expect("it can be written");
    assert_eq!(pair.back().main.line.read::<Msg>(home), Ok(there));
}

#[tokio::test(start_paused = true)]
async fn the_end_of_an_actor_is_told_to_its_watchers_and_senders() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 4).await;
    let distant = pair.reference(&there).await;
    distant.tell(Msg::Add(1)).await.expect("it is there");
    assert!(!distant.is_stopped());
    there.stop();
    assert!(matches!(distant.terminated().await, StopReason::Stopped));
    let told = distant.tell(Msg::Add(1)).await;
    assert!(matches!(told, Err(SendError::Stopped(Msg::Add(1)))));
    // Also of one whose end was told before anybody there knew of it.
    let written = pair
        .back()
        .main
        .line
        .write(&there)
        .expect("it can be written");
    tokio::time::sleep(ms(10)).await;
    let late: ActorRef<Msg> = pair.peer.main.line.read(written).expect("it was lent");
    assert!(matches!(late.terminated().await, StopReason::Stopped));
}

#[tokio::test(start_paused = true)]
async fn a_reference_that_was_never_given_leads_nowhere() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 4).await;
    let distant = pair.reference(&there).await;
    let written = pair
        .peer
        .main
        .line
        .write(&distant)
        .expect("it can be written");
    let crate::remote::messages::references::Written::Yours(mut handle) = written else {
        panic!("it is an actor of the other side: {written:?}");
    };
    handle.key ^= 1;
    let guessed = crate::remote::messages::references::Written::Yours(handle);
    let guessed = pair.back().main.line.read::<Msg>(guessed);
    let guessed = guessed.expect("as one whose actor has ended");
    assert_ne!(guessed, there);
    guessed.kill();
    let told = guessed.tell(Msg::Add(1)).await;
    assert!(matches!(told, Err(SendError::Stopped(_))));
    assert_eq!(distant.ask(Msg::Get).await.expect("an answer"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_reference_is_written_into_messages_and_nowhere_else() {
    let pair = Pair::new().await;
    let sum = sum(&pair.there.system, "sum", 4).await;
    let why = "a reference or a reply can only be written into a message to another node";
    for sum in [&pair.reference(&sum).await, &sum] {
        let error = serde_json::to_string(sum).expect_err("there is no message around it");
        assert_eq!(error.to_string(), why);
    }
    let reply = Reply::<u64>::to_nobody();
    let error = serde_json::to_string(&reply).expect_err("there is no message around it");
    assert_eq!(error.to_string(), why);
}

#[tokio::test(start_paused = true)]
async fn a_reply_knows_when_the_node_of_its_asker_is_gone() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 4).await;
    let distant = pair.reference(&there).await;
    let [first, second] = [(); 2].map(|()| distant.ask(Msg::Call));
    let (first, second) = (first.await.expect("one"), second.await.expect("another"));
    let second = second.adapt(|text: String| text.len() as u64);
    assert!(first.is_wanted() && second.is_wanted());
    let life = pair.there.node.epoch();
    pair.here.node.declare_lost("there", life);
    tokio::time::sleep(ms(10)).await;
    assert!(!first.is_wanted() && !second.is_wanted());
    assert_eq!(first.try_send(7), Err(7));
    assert_eq!(second.try_send("text".to_owned()), Err("text".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_reply_in_an_answer_reaches_who_waits_for_it() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 4).await)
        .await;
    let back = sum.ask(Msg::Call).await.expect("an answer");
    back.send(7);
    tokio::time::sleep(ms(10)).await;
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 7);
}

#[tokio::test(start_paused = true)]
async fn a_panic_over_a_message_harms_nobody_else() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 4).await)
        .await;
    for _ in 0..100 {
        let told = sum.tell(Msg::Mischief(Mischief(true))).await;
        assert!(matches!(told, Err(SendError::Policy(_))));
        let told = sum.tell(Msg::Mischief(Mischief(false))).await;
        told.expect("it can be written");
    }
    sum.tell(Msg::Add(1)).await.expect("there is room");
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 1);
    assert_eq!(Pair::lost(&pair.there), 100);
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_no_other_node_knows_any_more_is_given_back() {
    let pair = Pair::new().await;
    let here = sum(&pair.here.system, "here", 4).await;
    let local = sum(&pair.there.system, "there", 4).await;
    let there = pair.reference(&local).await;
    for round in 0..100 {
        // It goes there with the message, and may come back with another one.
        let answer = there.ask(|reply| Msg::PassOn(here.clone(), reply)).await;
        assert_eq!(answer.expect("an answer"), 0);
        if round % 3 == 0 {
            let who = there.ask(Msg::Who).await.expect("an answer");
            there
                .tell(Msg::PassOn(who, Reply::to_nobody()))
                .await
                .expect("room");
        }
    }
    // Who has handled what is looked at now and then.
    tokio::time::sleep(ms(4_000)).await;
    assert_eq!(pair.peer.main.line.lends(), 1, "but for the directory");
    assert_eq!(pair.back().main.line.lends(), 2, "one is in use here");
    drop(there);
    tokio::time::sleep(ms(4_000)).await;
    assert_eq!(pair.back().main.line.lends(), 1);
    let again: ActorRef<Msg> = pair.peer.lookup("it").await.expect("it is published");
    assert_eq!(again.ask(Msg::Get).await.expect("an answer"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_reference_that_comes_again_goes_on_where_the_last_one_was() {
    let pair = Pair::new().await;
    let here = sum(&pair.here.system, "here", 64).await;
    let (line, back) = (&pair.peer.main.line, &pair.back().main.line);
    let write = || line.write(&here).expect("there is room");
    let mut distant = back.read::<Msg>(write()).expect("it was lent");
    for _ in 0..5 {
        // Its places have become many by then.
        for _ in 0..3_000 {
            let told = distant.tell(Msg::Add(1)).timeout(ms(100)).await;
            told.expect("there is room");
        }
        // Another one is on its way when the last one is dropped.
        let next = write();
        drop(distant);
        tokio::time::sleep(ms(10)).await;
        distant = back.read(next).expect("it is lent still");
    }
    assert_eq!(distant.ask(Msg::Get).await.expect("an answer"), 15_000);
    drop(distant);
    tokio::time::sleep(ms(10)).await;
    assert_eq!((line.lends(), back.met.lock().len()), (1, 0));
}

/// Messages that are called the same as others, and have other content.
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

/// Takes messages and does nothing.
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
    sink.await.expect("it starts")
}

#[tokio::test(start_paused = true)]
async fn a_reference_to_an_actor_of_changed_messages_is_refused() {
    let pair = Pair::new().await;
    let outer = sink::<Outer>(&pair.there.system).await;
    pair.there.node.publish("outer", &outer);
    // Only the names of the inner message types differ.
    let changed: ActorRef<changed::Outer> = pair.peer.lookup("outer").await.expect("it is there");
    let same: ActorRef<Outer> = pair.peer.lookup("outer").await.expect("it is there");
    let inner = sink::<changed::Inner>(&pair.here.system).await;
    changed
        .tell(changed::Outer(inner))
        .await
        .expect("there is room");
    let inner = sink::<Inner>(&pair.here.system).await;
    same.tell(Outer(inner)).await.expect("there is room");
    tokio::time::sleep(ms(100)).await;
    assert_eq!(Pair::lost(&pair.there), 1);
    assert_eq!(pair.peer.main.line.lends(), 1, "both are given back");
}

#[tokio::test(start_paused = true)]
async fn each_of_several_nodes_learns_of_the_end_of_an_actor() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 4).await;
    let near = pair.reference(&there).await;
    let third = side(&pair.network, "third", "shop").await;
    let peer = third.node.connect("there").await.expect("it is there");
    let far: ActorRef<Msg> = peer.lookup("it").await.expect("it is published");
    there.stop();
    for sum in [near, far] {
        assert!(matches!(sum.terminated().await, StopReason::Stopped));
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_an_actor_is_told_after_all_that_it_said() {
    let pair = Pair::new().await;
    for (round, capacity) in [1, 4, 1_000].into_iter().enumerate() {
        let here = sum(&pair.here.system, &format!("here-{round}"), capacity).await;
        let talker = sum(&pair.there.system, &format!("there-{round}"), 4).await;
        let talker = pair.reference(&talker).await;
        here.tell(Msg::Watch(talker.clone()))
            .await
            .expect("it is there");
        let talk = Msg::Talk(here.clone(), 20);
        talker.tell(talk).await.expect("it is there");
        let reason = talker.terminated().await;
        assert!(matches!(reason, StopReason::Finished), "{reason:?}");
        tokio::time::sleep(ms(1_000)).await;
        let notes = here.ask(Msg::Notes).await.expect("an answer");
        assert!(notes.iter().copied().eq((1..=20).chain([0])), "{notes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reference_goes_on_to_a_third_node() {
    let pair = Pair::new().await;
    let there = pair
        .reference(&sum(&pair.there.system, "there", 4).await)
        .await;
    let third = side(&pair.network, "third", "shop").await;
    let far = sum(&third.system, "far", 4).await;
    far.tell(Msg::Add(7)).await.expect("it is there");
    third.node.publish("far", &far);
    let peer = pair.here.node.connect("third").await.expect("it is there");
    let far: ActorRef<Msg> = peer.lookup("far").await.expect("it is published");
    // These two nodes know nothing of each other: all goes over the one between them.
    let answer = there.ask(|reply| Msg::PassOn(far.clone(), reply)).await;
    assert_eq!(answer.expect("an answer"), 7);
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

    let pair = Pair::new().await;
    let subscriber = sum(&pair.here.system, "subscriber", 4).await;
    let operation = Operation::Subscribe { subscriber };
    let (body, _) = Scope::new(&pair.peer.main.line).write(&Request { operation });
    let body = body.expect("the request encodes");
    let (request, scope) = Scope::new(&pair.back().main.line).read::<Request>(&body);
    request.expect("the request decodes");
    assert_eq!(scope.unread, []);
}
