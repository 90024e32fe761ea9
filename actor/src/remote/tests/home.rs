//! References that come home.

use super::*;
use crate::StopReason;

/// Has an actor with a mailbox of one take nothing for a second.
async fn hold_up(actor: &ActorRef<Msg>) {
    for message in [Msg::Slow(1_000, Reply::to_nobody()), Msg::Add(0)] {
        actor.tell(message).await.expect("there is room");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_arrives_though_an_actor_that_it_refers_to_has_ended() {
    let pair = Pair::new().await;
    let worker = sum(&pair.there.system, "worker", 1).await;
    let manager = sum(&pair.there.system, "manager", 1).await;
    let watch = Msg::Watch(pair.reference(&worker).await);
    let distant = pair.reference(&manager).await;
    hold_up(&distant).await;
    distant.tell(watch).await.expect("there is room");
    worker.stop();
    tokio::time::sleep(ms(2_000)).await;
    assert_eq!(manager.ask(Msg::Notes).await.expect("an answer"), [0]);
}

#[tokio::test(start_paused = true)]
async fn a_reference_comes_home_though_its_sender_has_left() {
    let pair = Pair::new().await;
    let worker = sum(&pair.there.system, "worker", 1).await;
    let manager = sum(&pair.there.system, "manager", 1).await;
    let forward = Msg::Forward(pair.reference(&worker).await, 7);
    let (distant, back) = (pair.reference(&manager).await, pair.back());
    hold_up(&distant).await;
    distant.tell(forward).await.expect("there is room");
    pair.here.node.leave().await;
    tokio::time::sleep(ms(2_000)).await;
    assert_eq!(worker.ask(Msg::Get).await.expect("an answer"), 7);
    assert_eq!(back.main.line.lends(), 0, "nothing is kept after that");
}

/// Takes the messages of a sum by an adapter: its own can't leave the node.
#[derive(Default)]
struct Tenfold(u64);

enum Private {
    Adapt(Reply<ActorRef<Msg>>),
    Adapted(Msg),
}

impl Actor for Tenfold {
    type Msg = Private;

    async fn handle(&mut self, message: Private, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Private::Adapt(reply) => reply.send(ctx.adapt(Private::Adapted)?),
            Private::Adapted(Msg::Add(number)) => self.0 += 10 * number,
            Private::Adapted(Msg::PassOn(other, reply)) => {
                assert!(!other.port().is_distant(), "it has come home");
                reply.send(self.0);
            }
            Private::Adapted(_) => {}
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn an_adapted_reference_travels_comes_home_and_ends_with_its_actor() {
    let pair = Pair::new().await;
    let tenfold = pair.there.system.spawn("tenfold", Tenfold::default).await;
    let tenfold = tenfold.expect("it starts");
    let adapted = tenfold.ask(Private::Adapt).await.expect("an answer");
    let distant = pair.reference(&adapted).await;
    distant.tell(Msg::Add(7)).await.expect("there is room");
    let home = distant.ask(|reply| Msg::PassOn(distant.clone(), reply));
    assert_eq!(home.await.expect("an answer"), 70);
    tenfold.stop();
    assert!(matches!(distant.terminated().await, StopReason::Stopped));
}
