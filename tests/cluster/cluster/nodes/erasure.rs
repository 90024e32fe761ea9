//! The data of a deleted entity is in no later backup or export, and leaves the voters' files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use greenroom::cluster::ClusterBuilder;
use greenroom::cluster::backup::{self, Store};
use greenroom::durable::DurableEntities;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::{Crash, Partition};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage, RecordKey, Storage};
use greenroom::unstable::testkit::SimulatedClusterExt;
use greenroom_support::wait::eventually;
use greenroom_support::{effort, ports};
use tokio::time::sleep;

const ERASED: &str = "41 Quarry Lane, Oldbridge";
const KEPT: &str = "9 Heron Walk, Westmoor";

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);
const TIMEOUT: Duration = Duration::from_secs(90);

struct Customer;

#[entity(name = "customers", state = String, event = String)]
impl Customer {
    fn apply(address: &mut String, moved_to: &String) {
        address.clone_from(moved_to);
    }

    /// Repeats the event, so that the entity also gets a snapshot.
    #[message]
    fn move_to(&self, address: String, events: u32, ctx: &mut EntityContext<Self>) {
        for _ in 0..events {
            ctx.persist(address.clone());
        }
    }

    #[message]
    fn length(&self, ctx: &mut EntityContext<Self>) -> usize {
        ctx.state().len()
    }

    #[message]
    fn forget(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }
}

type Customers = DurableEntities<Customer>;

async fn move_to(customers: &Customers, key: &str, address: &str, events: u32) {
    let customer = customers.get(key);
    let moved = customer
        .move_to(address.to_owned(), events)
        .timeout(TIMEOUT);
    moved.await.expect("the command commits");
}

async fn length(customers: &Customers, key: &str) -> usize {
    let length = customers.get(key).length().timeout(TIMEOUT).await;
    length.expect("the entity loads")
}

fn contains(bytes: &[u8], text: &str) -> bool {
    // Unlike a loop here, this search is optimized in a debug build.
    String::from_utf8_lossy(bytes).contains(text)
}

/// Returns the files below `path` that have `text`. Those that are deleted meanwhile do not.
fn files_with(path: &Path, text: &str) -> Vec<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        let paths = entries.flatten().map(|entry| entry.path());
        return paths.flat_map(|path| files_with(&path, text)).collect();
    }

    let has_text = fs::read(path).is_ok_and(|bytes| contains(&bytes, text));
    Vec::from_iter(has_text.then(|| path.to_owned()))
}

/// Voters on real files.
struct Voters {
    root: tempfile::TempDir,
    addresses: Vec<String>,
}

impl Voters {
    fn new(count: usize) -> Self {
        Self {
            root: tempfile::tempdir().expect("create a directory"),
            addresses: (0..count).map(|_| ports::reserve().to_string()).collect(),
        }
    }

    fn directory(&self, node: usize) -> PathBuf {
        self.root.path().join(format!("n{node}"))
    }

    fn builder(&self, node: usize) -> ClusterBuilder {
        let addresses = self.addresses.iter().enumerate();
        let voters = addresses.map(|(node, address)| (format!("n{node}"), address.clone()));
        Cluster::builder()
            .node_name(format!("n{node}"))
            .voters(voters)
            .data_dir(self.directory(node))
            .toml("sharding.shard_count = 4\ndisk.reserve = '1MiB'")
    }

    async fn start(&self, settings: &str) -> Vec<(Cluster, Customers)> {
        let start = async |node| {
            let builder = self.builder(node).toml(settings);
            let cluster = builder.start(&System::new("shop")).await;
            let cluster = cluster.expect("the node starts");
            let customers = cluster.durable(|_| Customer).await;
            (cluster, customers.expect("the entities start"))
        };
        join_all((0..self.addresses.len()).map(start)).await
    }
}

async fn stop(nodes: Vec<(Cluster, Customers)>) {
    join_all(nodes.iter().map(|(cluster, _)| cluster.system().shutdown())).await;
}

/// `fillers` is the number of other customers, each of which has 500 kB.
async fn erase_from_files(voters: usize, fillers: usize) {
    let voters = Voters::new(voters);
    let nodes = voters.start("").await;
    let (cluster, customers) = &nodes[0];
    let filler = "x".repeat(500_000);

    // The fillers push both addresses out of the buffer.
    move_to(customers, "kept", KEPT, 101).await;
    for half in [0..fillers / 2, fillers / 2..fillers] {
        move_to(customers, "erased", ERASED, 101).await;
        for number in half {
            move_to(customers, &number.to_string(), &filler, 1).await;
        }
    }

    // The key is used again, so the old state is replaced, and not only removed.
    customers.get("erased").forget().await.unwrap();
    move_to(customers, "erased", "elsewhere", 101).await;

    let mut bytes = Vec::new();
    let is_clean = async || {
        bytes.clear();
        let backup = cluster.backup(Store::Replicated, &mut bytes).await;
        backup.is_ok() && !contains(&bytes, ERASED)
    };
    eventually("a backup lacks the erased events", is_clean).await;

    let found = files_with(voters.root.path(), ERASED);
    stop(nodes).await;

    let is_in_table = found.iter().any(|file| file.extension().is_none());
    assert!(
        !found.is_empty() && is_in_table == (fillers > 0),
        "{found:?}"
    );

    let export = voters.root.path().join("export");
    let others = (1..voters.addresses.len()).map(|node| voters.directory(node));
    let exported = voters.builder(0).export(&export, others.collect(), |_| {});
    exported.await.unwrap();
    assert!(files_with(&export, ERASED).is_empty() && !files_with(&export, KEPT).is_empty());

    let nodes = voters.start("disk.purge_interval = '3s'").await;
    let is_purged = async || {
        sleep(Duration::from_secs(1)).await;
        files_with(voters.root.path(), ERASED).is_empty()
    };
    eventually("no file has the erased data", is_purged).await;
    stop(nodes).await;
    assert_eq!(
        files_with(voters.root.path(), ERASED),
        [""; 0].map(PathBuf::from)
    );

    let restored = Voters::new(1);
    let backup = std::io::Cursor::new(bytes);
    let node = "n0".parse().unwrap();
    let restore = backup::restore(backup, restored.directory(0), &node, 1);
    restore.await.unwrap();

    for (voters, settings) in [(&voters, ""), (&restored, "cluster.id = 1")] {
        let nodes = voters.start(settings).await;
        let customers = &nodes[0].1;
        assert_eq!(length(customers, "kept").await, KEPT.len());
        assert_eq!(length(customers, "erased").await, "elsewhere".len());
        for number in 0..fillers {
            assert_eq!(length(customers, &number.to_string()).await, filler.len());
        }
        stop(nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn erased_data_leaves_the_journals_of_all_voters() {
    erase_from_files(3, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn erased_data_leaves_the_tables() {
    // They fill one buffer. With more tables, ordinary compaction would do the work.
    erase_from_files(1, 20).await;
}

fn simulation() -> Simulation<Customers> {
    let setup = async |cluster: Cluster| cluster.durable(|_| Customer).await;
    Simulation::new(3, setup)
}

/// Returns for each voter whether its journals have `text`.
fn voters_with(sim: &SimulatedCluster<Customers>, text: &str) -> [bool; 3] {
    let key = |journal| RecordKey {
        journal,
        keyspace: 0,
        index: 0,
    };

    [0, 1, 2].map(|node| {
        let [disk, _] = sim.disks(node);
        let copy = MemoryDisk::default();
        copy.copy_from(&disk);

        let records = MemoryStorage::with_disk(&copy).read(key(0)..=key(u64::MAX), usize::MAX);
        let records = records.expect("the disk is readable");
        records.iter().any(|(_, record)| contains(record, text))
    })
}

async fn add_and_erase(sim: &SimulatedCluster<Customers>) {
    let customers = sim.node(0).await;
    move_to(&customers, "kept", KEPT, 1).await;
    move_to(&customers, "erased", ERASED, 1).await;
    customers.get("erased").forget().await.unwrap();
    sim.settle().await;
}

async fn is_overdue(sim: &SimulatedCluster<Customers>, node: usize) -> bool {
    let info = sim.cluster(node).await.inspect().await;
    let seconds = |name: &str| {
        let mut samples = info.statistics["purges"]["data_dir"].iter();
        let sample = samples.find(|sample| sample.name == name);
        sample.expect("the node reports it").value
    };
    seconds("greenroom_purge_age_seconds") > seconds("greenroom_purge_deadline_seconds")
}

/// Lets a purge that is due pass its grace period.
async fn await_purge(sim: &SimulatedCluster<Customers>) {
    sleep(MINUTE).await;

    // A skip causes an election. If the period ended with it, the purge's next write could fail,
    // and it would begin again.
    sim.fast_forward(10 * MINUTE).await;
    sleep(MINUTE).await;
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn restarts_do_not_postpone_the_purge() {
    simulation().repeat_every(0).run(0..1, async |sim| {
        add_and_erase(sim).await;
        assert!(!contains(&sim.backup().await, ERASED));

        for _ in 0..3 {
            assert_eq!(voters_with(sim, ERASED), [true; 3]);
            sim.fast_forward(5 * HOUR).await;
            for node in 0..3 {
                sim.inject_for(Crash(node), Duration::from_secs(1)).await;
                sim.settle().await;
            }
        }

        await_purge(sim).await;
        assert_eq!(voters_with(sim, ERASED), [false; 3]);
        assert_eq!(voters_with(sim, KEPT), [true; 3]);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn purge_that_is_held_up_is_reported_and_continues() {
    let often = |_, builder: ClusterBuilder| builder.toml("disk.purge_interval = '10s'");
    let nodes = simulation().configure(often).repeat_every(0);
    nodes.run(0..1, async |sim| {
        add_and_erase(sim).await;
        let partition = Partition(vec![2]);
        sim.inject(partition.clone());

        sleep(MINUTE / 2).await;
        assert_eq!(voters_with(sim, ERASED), [false, false, true]);
        assert!(is_overdue(sim, 2).await && !is_overdue(sim, 0).await);

        sim.heal(&partition);
        sleep(MINUTE / 2).await;
        assert_eq!(voters_with(sim, ERASED), [false; 3]);
        assert!(!is_overdue(sim, 2).await);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn purges_lose_nothing_under_random_faults() {
    let often = |_, builder: ClusterBuilder| builder.toml("disk.purge_interval = '3s'");
    let nodes = simulation().configure(often).repeat_every(0);
    nodes.run(effort::seeds(0..1), async |sim| {
        let write = async {
            for number in 0..40 {
                let key = number.to_string();
                let address = if number % 2 == 0 { KEPT } else { ERASED };
                sim.retry(async |customers| customers.get(&key).move_to(address.into(), 1).await)
                    .await;
                if address == ERASED {
                    sim.retry(async |customers| customers.get(&key).forget().await)
                        .await;
                }
                sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::join!(write, sim.inject_random_faults(MINUTE));

        sim.settle().await;
        sleep(MINUTE).await;
        assert_eq!(voters_with(sim, ERASED), [false; 3]);

        sim.restore(&sim.backup().await).await;
        sim.cluster(0).await.resume_tasks().await.unwrap();
        let customers = sim.node(0).await;
        for number in 0..40 {
            let expected = if number % 2 == 0 { KEPT.len() } else { 0 };
            assert_eq!(length(&customers, &number.to_string()).await, expected);
        }
    });
}
