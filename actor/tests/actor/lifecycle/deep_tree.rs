//! Very deep actor trees, which rule out recursion and building a full path at each level.

use greenroom::prelude::*;
use tokio::sync::mpsc;

/// A link in a chain of actors, each the child of the previous one.
struct ChainActor {
    remaining_depth: u32,
    last: mpsc::Sender<ActorRef<()>>,
}

impl Actor for ChainActor {
    type Msg = ();

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        if self.remaining_depth == 0 {
            self.last.send(ctx.myself()).await?;
            return Ok(());
        }

        let remaining_depth = self.remaining_depth - 1;
        let last = self.last.clone();
        let factory = move || Self {
            remaining_depth,
            last: last.clone(),
        };
        ctx.spawn("c", factory).await?;

        Ok(())
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

/// Spawns a chain 20,000 levels deep and returns its first and last actor.
async fn spawn_chain(system: &System) -> (ActorRef<()>, ActorRef<()>) {
    let (last, mut receiver) = mpsc::channel(1);
    let remaining_depth = 20_000;
    let factory = move || ChainActor {
        remaining_depth,
        last: last.clone(),
    };
    let first = system.spawn("c", factory).await.expect("actor starts");
    (first, receiver.recv().await.expect("last actor reports"))
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn deep_tree_stops_and_drops_without_stack_overflow() {
    let system = System::new("deep");
    let (first, last) = spawn_chain(&system).await;
    first.stop();
    assert!(matches!(first.terminated().await, StopReason::Stopped));
    assert!(matches!(last.terminated().await, StopReason::Stopped));

    system.shutdown().await.expect("clean shutdown");
    drop((system, first));
    drop(last);
}

#[test]
fn deep_tree_can_be_dropped_with_its_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("runtime builds");
    let (_, last) = runtime.block_on(async { spawn_chain(&System::new("deep")).await });
    drop(runtime);
    assert!(last.is_stopped());

    drop(last);
}
