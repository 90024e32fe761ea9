//! `#[message(idempotent)]` lets a retrying target rebuild the message from its arguments.

use std::future::{Ready, ready};

use greenroom::prelude::*;

struct Store;

#[derive(Clone, Debug, PartialEq)]
struct Key(u8);

#[actor]
impl Store {
    #[message]
    async fn append(&mut self, _value: String) {}

    #[message(idempotent)]
    async fn put(&mut self, _key: Key, _value: String) {}

    #[message(idempotent)]
    async fn find(&mut self, _key: Key) -> u8 {
        0
    }

    #[message(idempotent)]
    fn flush(&mut self) {}
}

/// A target that tries to build each tell three times, and returns the number of successes as its
/// error.
struct ThreeAttempts;

impl Target for ThreeAttempts {
    type Msg = StoreMsg;
    type TellError = usize;
    type AskError = usize;
    type Tell<'a, A: Send + 'static> = Ready<Result<(), usize>>;
    type Ask<'a, A: Send + 'static, R: Send + 'static> = Ready<Result<R, usize>>;

    fn call_tell<A: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>) -> Option<StoreMsg>,
    ) -> Ready<Result<(), usize>> {
        let mut arguments = Some(arguments);
        ready(Err((0..3)
            .filter_map(|_| make_message(&mut arguments))
            .count()))
    }

    fn call_ask<A: Send + 'static, R: Send + 'static>(
        &self,
        _arguments: A,
        _make_message: fn(&mut Option<A>, Reply<R>) -> Option<StoreMsg>,
    ) -> Ready<Result<R, usize>> {
        ready(Err(0))
    }
}

#[tokio::test]
async fn arguments_are_consumed_unless_message_is_idempotent() {
    assert_eq!(ThreeAttempts.append("x".into()).await, Err(1));
    assert_eq!(ThreeAttempts.put(Key(1), "x".into()).await, Err(3));
    assert_eq!(ThreeAttempts.flush().await, Err(3));
}

#[tokio::test]
async fn idempotent_messages_are_called_like_others() {
    let store = System::new("retries")
        .spawn("store", || Store)
        .await
        .unwrap();
    store.put(Key(1), "x".into()).await.unwrap();
    assert_eq!(store.find(Key(1)).await.unwrap(), 0);
}
