//! What each level does on a replica that lags or has stopped.

use std::time::Duration;

use greenroom::testkit::run_cluster;
use greenroom_protocols::consistency::Consistency::{Causal, Eventual, Linearizable, Sequential};
use greenroom_protocols::consistency::{ConsistencyError, SessionToken};
use greenroom_protocols::internal::Statistics;
use greenroom_protocols::replicated_log::ProposeError;
use tokio::time::sleep;

use super::support::{NODES, Nodes, read};

#[test]
fn partitioned_replica_serves_only_what_the_level_allows() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        cluster.isolate(&[NODES[2]]);
        nodes.catch_up(0).await;

        let limit = Duration::from_secs(1);
        let [posts, replies] = [0, 1].map(|log| nodes.log(2, log).with_timeout(limit));
        let timed_out = Err(ConsistencyError::Timeout(limit));
        let [mut author, mut reader, mut stranger]: [SessionToken; 3] = Default::default();
        nodes.log(0, 0).propose(&mut author, 1).await.unwrap();

        let before = author.clone();
        assert_eq!(read(&posts, Eventual, &mut author).await, Ok(None));
        assert_eq!(read(&posts, Causal, &mut author).await, timed_out);
        assert_eq!(read(&posts, Sequential, &mut stranger).await, Ok(None));
        assert_eq!(read(&posts, Linearizable, &mut stranger).await, timed_out);

        // A causal read does not count as the change of log that a sequential one needs.
        assert_eq!(read(&replies, Causal, &mut author).await, Ok(None));
        assert_eq!(read(&replies, Sequential, &mut author).await, timed_out);
        assert_eq!(author, before);

        // The reader never saw the post, but inherits it from the reply.
        nodes.log(0, 1).propose(&mut author, 2).await.unwrap();
        sleep(limit).await;
        let reply = read(&nodes.log(1, 1), Causal, &mut reader).await;
        assert_eq!(reply, Ok(Some(2)));
        assert_eq!(read(&posts, Causal, &mut reader).await, timed_out);

        let samples = posts.samples().await.unwrap();
        let counts: Vec<_> = samples.iter().map(|sample| sample.value).collect();
        assert_eq!(counts, [2, 0, 3, 0]);

        cluster.heal_all();
        sleep(limit * 10).await;
        assert_eq!(read(&posts, Causal, &mut reader).await, Ok(Some(1)));
    });
}

#[test]
fn panic_and_shutdown_are_reported_at_every_level() {
    run_cluster(2, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let levels = [Sequential, Causal, Eventual];
        let mut token = SessionToken::default();
        let voter = nodes.log(0, 0);
        for level in levels {
            let panicked = voter
                .read(level, &mut token, |state| state.0.unwrap())
                .await;
            assert_eq!(panicked, Err(ProposeError::QueryPanicked.into()));
        }

        cluster.restart(NODES[0]).await;
        for level in levels {
            let stopped = read(&voter, level, &mut token).await;
            assert_eq!(stopped, Err(ProposeError::Stopped.into()));
        }
    });
}
