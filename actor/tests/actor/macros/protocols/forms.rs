//! The kinds of protocols, and of the actors that implement them.

use std::fmt::Display;
use std::rc::Rc;

use greenroom::prelude::*;
use greenroom::testkit;

#[actor]
trait Sink<T> {
    async fn put(&mut self, value: T) -> usize;
}

#[actor(msg = Control, calls = Controls)]
trait Gate {
    fn pass(&mut self, ctx: &mut Context<Self>, reply: Reply<u8>);

    async fn is_open(&mut self) -> bool {
        true
    }

    #[cfg(any())]
    fn removed(&mut self, value: Missing);
}

type Printable = Box<dyn Display + Send>;

/// An actor whose type and messages contain lifetimes, which the type of a future does not record.
struct Log<T = Printable>(Vec<T>);

#[actor(accepts(SinkMsg<&'static str>, SinkMsg<Printable> as Printed, Control as Gate))]
impl Log {}

#[actor]
impl Sink<&'static str> for Log {
    async fn put(&mut self, value: &'static str) -> usize {
        tokio::task::yield_now().await;
        self.0.push(Box::new(value));
        self.0.len()
    }
}

#[actor]
impl Sink<Printable> for Log {
    async fn put(&mut self, value: Printable) -> usize {
        self.0.push(value);
        self.0.len()
    }
}

#[actor]
impl Gate for Log {
    fn pass(&mut self, ctx: &mut Context<Self>, reply: Reply<u8>) {
        ctx.spawn_task(async move { reply.send(7) })
            .expect("this is the only task");
    }
}

#[test]
fn actor_implements_a_generic_protocol_twice() {
    testkit::run(1, async |system| {
        let log = system
            .spawn("log", || Log::<Printable>(Vec::new()))
            .await
            .unwrap();

        let texts: ActorRef<SinkMsg<&'static str>> = log.narrow();
        assert_eq!(texts.put("a").await.unwrap(), 1);
        assert_eq!(log.put(Box::new(1) as Printable).await.unwrap(), 2);

        let gate: ActorRef<Control> = log.narrow();
        assert_eq!(gate.pass().await.unwrap(), 7);
        assert!(gate.is_open().await.unwrap());
    });
}

/// An actor whose message type is generic only through its protocol.
struct List<T>(Vec<T>);

#[actor(accepts(SinkMsg<T>))]
impl<T> List<T> {}

#[actor]
impl<T> Sink<T> for List<T> {
    async fn put(&mut self, value: T) -> usize {
        self.0.push(value);
        self.0.len()
    }
}

#[test]
fn generic_actor_passes_its_parameter_to_a_protocol() {
    testkit::run(1, async |system| {
        let list: ActorRef<ListMsg<u8>> = system.spawn("list", || List(vec![1])).await.unwrap();
        assert_eq!(list.narrow::<SinkMsg<u8>>().put(2).await.unwrap(), 2);
    });
}

struct Script(Rc<u8>);

#[actor(not_send, accepts(Control as Gate))]
impl Script {}

#[actor(not_send)]
impl Gate for Script {
    fn pass(&mut self, _ctx: &mut Context<Self>, reply: Reply<u8>) {
        reply.send(*self.0);
    }
}

#[tokio::test]
async fn actor_that_is_not_send_implements_a_protocol() {
    let system = System::new("protocols");
    let script = system.spawn_blocking_actor("script", || Script(Rc::new(3)));
    let gate: ActorRef<Control> = script.await.unwrap().narrow();

    assert_eq!(gate.pass().await.unwrap(), 3);
    assert!(gate.is_open().await.unwrap());
    system.shutdown().await.unwrap();
}
