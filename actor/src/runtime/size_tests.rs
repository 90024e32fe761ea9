//! Checks the memory footprint of an idle actor. A million actors should fit in about 1 GB.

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

/// The limits are those of glibc's size classes: 8 bytes less than a multiple of 16.
#[test]
fn task_and_cell_of_a_small_actor_fit_in_640_bytes() {
    let task = size_of_task(ActorTask::<Small>::run::<fn() -> Small>);
    // Most factories are smaller than this function pointer.
    let task = task - size_of::<fn() -> Small>();
    assert!(task <= 304 - 8, "the future has {task} bytes");
    let cell = size_of::<ActorCell<Add>>() + 2 * size_of::<usize>();
    assert!(cell <= 336 - 8, "the cell has {cell} bytes with its counts");
}
