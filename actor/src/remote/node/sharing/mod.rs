//! [`Sharing`]: an actor of each node that keeps something in common with those of other nodes.

mod circle;
mod listings;
mod topics;

use std::future::Future;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Node;
use crate::behavior::{Actor, Context};
use crate::failure::ActorResult;
use crate::groups::{SlowSubscriber, TopicError};
use crate::refs::ActorRef;
use crate::remote::messages::message::Message;
use crate::remote::messages::scope;
use crate::remote::messages::typed::RemoteMessage;
use crate::runtime::SpawnError;
use crate::sync::Mutex;
use circle::{Circle, Lookout};

/// What nodes have in common.
trait Common: Sized + Send + Sync + 'static {
    /// What happens at this node.
    type Event: Send + 'static;

    /// What other nodes are told of that.
    type News: Message + Clone;

    /// Has that actor told what happens here.
    fn listen(&self, ctx: &mut Context<Outbox<Self>>) -> ActorResult;

    /// What others are to be told of an event.
    fn tell(&self, event: Self::Event) -> Option<Self::News>;

    /// Tells a node that was not there before what is so already. It hears of what is new too.
    fn greet(&self, newcomer: &ActorRef<Said<Self::News>>);

    /// Something happened at another node.
    fn hear(&self, node: String, news: Self::News) -> impl Future<Output = ()> + Send;

    /// Another node is gone.
    fn forget(&self, node: &str);
}

/// What such actors of different nodes say to each other.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "T: Message")]
pub(in crate::remote) enum Said<T: Message> {
    Here(Sender, ActorRef<Self>),
    News(Sender, T),
}

impl<T: Message> RemoteMessage for Said<T> {
    const NAME: &'static str = "greenroom/sharing@1";
}

/// The node that says it. It is not written: who reads knows it, and nobody can say another one.
#[derive(Clone, Default)]
pub(in crate::remote) struct Sender(String);

impl Serialize for Sender {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_unit()
    }
}

impl<'de> Deserialize<'de> for Sender {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        <()>::deserialize(from)?;
        let name = scope::with(|scope| scope.line.terms.name.to_string());
        Ok(Self(name.unwrap_or_default()))
    }
}

/// Hears what happens at other nodes.
struct Sharing<C: Common>(Arc<Circle<C>>);

impl<C: Common> Actor for Sharing<C> {
    type Msg = Said<C::News>;

    async fn handle(&mut self, said: Self::Msg, _: &mut Context<Self>) -> ActorResult {
        match said {
            Said::Here(node, other) => self.0.join(node.0, &other.reliable()),
            Said::News(node, news) => self.0.common.hear(node.0, news).await,
        }
        Ok(())
    }
}

/// Tells others what happens here. An actor of its own, since it may have to wait for them: if
/// nodes that wait for each other did not listen meanwhile, they would do so for ever.
struct Outbox<C: Common>(Arc<Circle<C>>);

impl<C: Common> Actor for Outbox<C> {
    type Msg = C::Event;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.0.common.listen(ctx)
    }

    async fn handle(&mut self, event: C::Event, _: &mut Context<Self>) -> ActorResult {
        if let Some(news) = self.0.common.tell(event) {
            let news = Said::News(Sender::default(), news);
            self.0.others.publish(news).await;
        }
        Ok(())
    }
}

impl Node {
    /// Keeps something in common with the nodes that do the same under that name.
    async fn begin_sharing<C: Common>(
        &self,
        name: String,
        slow: SlowSubscriber,
        common: C,
    ) -> Result<(), ShareError> {
        if self.shared.names.lock().published.contains_key(&name) {
            return Ok(());
        }
        let system = &self.shared.system;
        let circle = Arc::new(Circle {
            node: self.clone(),
            name: name.clone(),
            common,
            known: Mutex::default(),
            others: system.topic(&format!("{name} of other nodes"))?,
            slow,
        });
        let [hears, tells, looks] = [(); 3].map(|()| Arc::clone(&circle));
        let number = system.environment().next_id().number();
        let sharing = system.spawn(format!("sharing-{number}"), move || {
            Sharing(Arc::clone(&hears))
        });
        let me = sharing.await?;
        self.publish(name, &me);
        let outbox = system.spawn(format!("sharing-{number}-outbox"), move || {
            Outbox(Arc::clone(&tells))
        });
        outbox.await?;
        let lookout = system.spawn(format!("sharing-{number}-lookout"), move || Lookout {
            circle: Arc::clone(&looks),
            me: me.clone(),
        });
        lookout.await?;
        Ok(())
    }
}

/// Why something can't be shared with other nodes.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShareError {
    /// The actor that does it did not start.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The system has too many names for another one.
    #[error(transparent)]
    Topic(#[from] TopicError),
}
