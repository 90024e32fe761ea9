//! A read model: how many of each item have been put into carts.

use greenroom::durable::{Change, FeedItem, Projection};
use greenroom::prelude::*;

use crate::cart::{Cart, Event};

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

/// An event can arrive again after a crash, so its cart and number are the request ID.
pub fn projection(items: DurableEntities<Popularity>) -> Projection<Cart> {
    Projection::at_least_once("popularity", move |it: FeedItem<Cart>| {
        let items = items.clone();
        async move {
            if let Change::Event(Event::Added { item, quantity }) = it.change {
                let id = format!("{}/{}", it.key, it.number);
                items.get(&item).count(quantity).request_id(id).await?;
            }
            Ok(())
        }
    })
}
