//! With `--cfg tokio_unstable`, an application may use what tokio randomizes.

use greenroom::testkit::{ExternalService, Simulation};
use tokio::time::sleep;

use crate::SECOND;

/// The two runs of the seed differ unless the receivers wake in the same order.
#[test]
fn watch_channel_follows_the_seed() {
    let order = ExternalService::<Vec<u32>>::new("order");
    let simulation = Simulation::new(1, async |_| Ok::<_, !>(()));
    simulation.service(&order).run(0..1, async |_| {
        let (sender, receiver) = tokio::sync::watch::channel(());
        for number in 0..32 {
            let order = order.clone();
            let mut receiver = receiver.clone();
            tokio::spawn(async move {
                receiver.changed().await.expect("the sender is alive");
                order.call(move |order| order.push(number)).await
            });
        }

        sleep(SECOND).await;
        sender.send(()).expect("the receivers are alive");
        sleep(SECOND).await;
        assert_eq!(order.inspect(Vec::len), 32);
    });
}
