//! Checks the memory footprint of an idle actor. A million actors should fit in a gigabyte.

use super::spawn::WithCurrentActor;
use super::task::ActorTask;
use crate::behavior::{Actor, Context};
use crate::failure::ActorResult;
use crate::refs::Reply;
use crate::tree::ActorCell;

struct Small(u64, u64);

struct Add(u64, Reply<u64>);

impl Actor for Small {
    type Msg = Add;

    async fn handle(&mut self, add: Add, _: &mut Context<Self>) -> ActorResult {
        let Add(value, reply) = add;
        self.0 += 1;
        self.1 += value;
        reply.send(self.1);
        Ok(())
    }
}

fn size_of_task<T, F, L>(_run: impl FnOnce(T, F) -> L) -> usize {
    size_of::<WithCurrentActor<L>>()
}

#[test]
fn small_actor_fits_in_792_bytes() {
    let task = size_of_task(ActorTask::<Small>::run::<fn() -> Small>);
    assert!(
        task <= 400 - 128,
        "the future must fit in 400 bytes together with a 128-byte tokio task, got {task}"
    );
    let cell = size_of::<ActorCell<Add>>();
    assert!(
        cell <= 392 - 16,
        "the cell must fit in 392 bytes together with its two reference counts, got {cell}"
    );
}
