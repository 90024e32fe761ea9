//! A read model: how many of each item have been put into carts.

use greenroom::durable::{Change, FeedItem, Projection};
use greenroom::prelude::*;

use super::cart::{Cart, Event};

pub struct Popularity;

#[entity(pub, name = "popularity", state = u64)]
impl Popularity {
    #[message]
    fn count(&self, quantity: u32, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() += u64::from(quantity);
    }

    #[message]
    fn total(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

/// Each event is counted exactly once, because its message is stored with the progress.
pub fn projection() -> Projection<Cart> {
    Projection::to_entities("popularity", |entry: FeedItem<Cart>, outbox| {
        if let Change::Event(Event::Added { item, quantity }) = entry.change {
            outbox.send::<Popularity>(&item).count(quantity);
        }
        Ok(())
    })
}
