//! The metrics of a cluster that loses its nodes, as Prometheus scrapes them.

use greenroom_support::wait::eventually;
use metrics::set_default_local_recorder;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use tokio::time::sleep;

use super::hosts::{Hosts, NODES, SECOND};

/// Returns the value of the only series of `greenroom_{name}` on `host`, of the log `counter`, the
/// actor type `idle` or the members that are alive.
#[track_caller]
fn value(recorder: &PrometheusRecorder, host: &str, name: &str) -> f64 {
    let text = recorder.handle().render();
    let prefix = format!("greenroom_{name}{{system=\"{host}\",");
    let labels = ["group=\"counter\"", "name=\"idle\"", "state=\"alive\""];
    let is_wanted =
        |line: &&str| line.starts_with(&prefix) && labels.iter().any(|label| line.contains(label));
    let [line] = text.lines().filter(is_wanted).collect::<Vec<_>>()[..] else {
        panic!("expected one series of {name} on {host} in:\n{text}");
    };

    let value = line.rsplit(' ').next().and_then(|text| text.parse().ok());
    value.expect("the line ends with a number")
}

#[test]
fn metrics_follow_a_leader_failure() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _guard = set_default_local_recorder(&recorder);

    let read = |host: &str, name: &str| value(&recorder, host, name);
    Hosts::run(1, &NODES, async |hosts| {
        hosts.start_all().await;
        for name in NODES {
            let cluster = hosts.service(name).cluster;
            cluster.system().spawn_task(cluster.report_metrics(SECOND));
        }

        sleep(3 * SECOND).await;
        let [old, a, b] = hosts.by_role();
        let leaders = [old, a, b].map(|host| read(host, "raft_is_leader"));
        assert_eq!(leaders, [1.0, 0.0, 0.0]);
        assert_eq!(read(old, "raft_max_follower_lag_entries"), 0.0);
        assert_eq!(read(a, "members"), 3.0);

        let local = NODES.map(|host| read(host, "shards_local"));
        assert_eq!(local.iter().sum::<f64>(), read(a, "shards"));
        assert!(local.iter().all(|count| *count > 0.0), "{local:?}");

        let term = read(a, "raft_term");
        let elections = read(a, "raft_elections_total");

        hosts.world.kill(old);
        sleep(6 * SECOND).await;
        eventually("two members are alive", async || read(a, "members") == 2.0).await;

        let [leader, follower] = match hosts.service(a).log.leadership() {
            Some(_) => [a, b],
            None => [b, a],
        };
        assert_eq!(read(leader, "raft_is_leader"), 1.0);
        assert_eq!(read(follower, "raft_has_leader"), 1.0);
        assert!(read(a, "raft_term") > term);
        assert_eq!(read(a, "raft_elections_total"), elections + 1.0);
        assert_eq!(read(a, "shards_unassigned"), 0.0);

        let per_command = [
            (leader, "raft_max_follower_lag_entries"),
            (follower, "raft_commit_index"),
            (follower, "raft_applied_index"),
            (follower, "raft_fsync_duration_seconds_count"),
        ];

        let expected = per_command.map(|(host, name)| read(host, name) + 7.0);
        for _ in 0..7 {
            hosts.increment(leader).await.unwrap();
        }

        sleep(2 * SECOND).await;
        assert_eq!(per_command.map(|(host, name)| read(host, name)), expected);

        hosts.world.kill(follower);
        sleep(5 * SECOND).await;

        for name in ["raft_has_leader", "raft_is_leader", "shards_local"] {
            assert_eq!(read(leader, name), 0.0, "{name}");
        }

        assert_eq!(read(leader, "raft_max_follower_lag_entries"), 0.0);
    });
}
