//! [`Store`]: keys and values of a log, for clients on any node.

use greenroom::prelude::*;

use crate::replicated_log::{
    KeyValue, KvCommand, ProposeError, ReplicatedLog, SessionRequest, SessionResponse, Sessions,
    VersionConflict, Versioned,
};

/// Keys and values that a [`Log`] keeps, as an actor, which clients on any node reach by an
/// ordinary reference.
///
/// Its answers are linearizable, whichever replica's store is asked: who has changed something, or
/// was told that somebody has, sees that from then on. A client whose changes are to be made once
/// each [begins](SessionRequest::Begin) with a number of its own, and sends a change again, under the
/// same number, to any of the stores until one answers; and only then the next one.
///
/// ```
/// # use greenroom::System;
/// # use greenroom::remote::Node;
/// use greenroom_protocols::replicated_log::{KvCommand, SessionResponse, KeyValue, ReplicatedLog, SessionRequest, Sessions};
/// use greenroom_protocols::store::{KvActor, KvActorCalls as _};
///
/// # async fn publish(
/// #     system: System, node: Node, log: ReplicatedLog<Sessions<KeyValue>>
/// # ) -> Result<(), Box<dyn std::error::Error>> {
/// let store = system.spawn("prices", move || KvActor::new(log.clone())).await?;
/// node.publish("prices", &store);
///
/// // On any node, with what `lookup("prices")` has found:
/// let SessionResponse::Registered(client) = store.propose(SessionRequest::RegisterClient).await?? else { return Ok(()) };
/// let (number, command) = (1, KvCommand::Put("apple".to_owned(), vec![3]));
/// store.propose(SessionRequest::Command { client, seq: number, command }).await??;
/// assert_eq!(store.get("apple".to_owned()).await??.unwrap().value, [3]);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct KvActor(ReplicatedLog<Sessions<KeyValue>>);

impl KvActor {
    /// The store of this replica.
    #[must_use]
    pub const fn new(log: ReplicatedLog<Sessions<KeyValue>>) -> Self {
        Self(log)
    }
}

#[actor(pub, remote = "greenroom/store@1")]
impl KvActor {
    /// Changes something, once for each number of a client.
    #[message]
    fn propose(
        &mut self,
        request: SessionRequest<KvCommand>,
        reply: Reply<Result<SessionResponse<Result<u64, VersionConflict>>, ProposeError>>,
        ctx: &mut Context<Self>,
    ) {
        let log = self.0.clone();
        spawn_reply(ctx, async move { reply.send(log.propose(&request).await) });
    }

    /// What is there under a key.
    #[message]
    fn get(
        &mut self,
        key: String,
        reply: Reply<Result<Option<Versioned>, ProposeError>>,
        ctx: &mut Context<Self>,
    ) {
        let log = self.0.clone();
        let get = move |sessions: &Sessions<KeyValue>| sessions.state_machine().get(&key).cloned();
        spawn_reply(ctx, async move { reply.send(log.read(get).await) });
    }

    /// All keys that begin so.
    #[message]
    fn list(
        &mut self,
        prefix: String,
        reply: Reply<Result<Vec<String>, ProposeError>>,
        ctx: &mut Context<Self>,
    ) {
        let log = self.0.clone();
        let list = move |sessions: &Sessions<KeyValue>| {
            let keys = sessions.state_machine().with_prefix(&prefix);
            keys.map(|(key, _)| key.to_owned()).collect()
        };
        spawn_reply(ctx, async move { reply.send(log.read(list).await) });
    }
}

/// Answers beside the next requests, so that many changes go into the log together.
fn spawn_reply(ctx: &mut Context<KvActor>, task: impl Future<Output = ()> + Send + 'static) {
    // With too many under way its client learns that nothing was done: the reply is dropped.
    let _ = ctx.spawn_task(task);
}
