//! The files in the data directory.

use std::fs;

use greenroom_cluster::Cluster;
use greenroom_protocols::journal::{FileStorage, JournalExt, WriteBatch};
use tempfile::TempDir;

use crate::shop::{add, assert_contains, counters, refusal, start, stop};

#[cfg(unix)]
#[tokio::test]
async fn only_a_new_data_directory_is_made_private() {
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use greenroom_cluster::backup::restore;

    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    let dir = TempDir::new().unwrap();
    let [existing, created, restored] = ["a", "b/data", "c"].map(|name| dir.path().join(name));
    fs::create_dir(&existing).unwrap();

    let default_mode = mode(&existing);
    for data in [&existing, &created] {
        stop(&start(Cluster::builder().data_dir(data)).await).await;
    }

    // The directory is created before the backup is read.
    let node = "n1".parse().unwrap();
    restore(&[][..], &restored, &node, 1).await.unwrap_err();
    assert_eq!([mode(&created), mode(&restored)], [0o700; 2]);
    assert_eq!(
        [mode(&existing), mode(&dir.path().join("b"))],
        [default_mode; 2]
    );
}

#[cfg(unix)]
#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn settings_and_exports_are_private_and_an_export_replaces_no_file() {
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use greenroom::testkit::MemoryNetwork;
    use greenroom_cluster::backup::TransferProgress;

    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    let dir = TempDir::new().unwrap();

    let builder = || Cluster::builder().data_dir(dir.path().join("data"));
    let node = start(builder()).await;
    add(&counters(&node).await, "visits", 1).await;
    stop(&node).await;

    let exports = dir.path().join("exports");
    fs::create_dir(&exports).unwrap();
    let finished = exports.join("finished");
    let exported = builder().export(&finished, Vec::new(), |_| {}).await;
    exported.unwrap();
    assert_eq!(mode(&finished), 0o600);
    fs::remove_file(finished).unwrap();

    // Another program creates the file while the export is running.
    let file = exports.join("contested");
    let contested = file.clone();
    let interfere = move |_: TransferProgress<'_>| {
        if !contested.exists() {
            let scratch = fs::read_dir(&exports).unwrap().next().unwrap().unwrap();
            assert_eq!(mode(&scratch.path()), 0o700);
            fs::write(&contested, "precious").unwrap();
        }
    };

    let exported = builder().export(&file, Vec::new(), interfere).await;
    assert_contains(&exported.unwrap_err().to_string(), &["the file exists"]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "precious");

    let network = MemoryNetwork::default();
    let voters = [("n1", "n1:7000"), ("n2", "n2:7000"), ("n3", "n3:7000")];
    let voter = Cluster::builder().voters(voters).node_name("n1");
    let voter = voter.configure_node(move |node| node.with_network(&network));
    stop(&start(voter.data_dir(dir.path())).await).await;
    assert_eq!(mode(&dir.path().join("shared-settings")), 0o600);
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn default_node_keeps_its_data_and_refuses_other_owners() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("new/data");
    let builder = || Cluster::builder().data_dir(&data);
    for run in 1..=2 {
        let node = start(builder()).await;
        assert_eq!(add(&counters(&node).await, "runs", 1).await, run);

        let mut batch = WriteBatch::default();
        batch.put(0, run, Vec::new());
        node.journal("runs")
            .expect("the node has a name")
            .write(batch)
            .await
            .unwrap();
        stop(&node).await;
    }

    let owner = "`node.data_dir`: the data belongs to node local of cluster \"greenroom\"";
    assert_contains(
        &refusal(builder().node_name("n2")).await,
        &[owner, "not to node n2"],
    );
    assert_contains(
        &refusal(builder().cluster_name("shop")).await,
        &[owner, "\"shop\""],
    );

    let resharded = refusal(builder().toml("sharding.shard_count = 8")).await;
    assert_contains(
        &resharded,
        &["`sharding.shard_count`", "set it back to 256"],
    );

    // Emptying the replicas keeps the node-local journals, and the directory keeps its owner.
    fs::remove_dir_all(data.join("replicated")).unwrap();
    assert_contains(&refusal(builder().node_name("n2")).await, &[owner]);

    let node = start(builder()).await;
    assert_eq!(
        node.journal("runs")
            .expect("the node has a name")
            .read_all(0)
            .await
            .unwrap()
            .len(),
        2
    );

    stop(&node).await;

    fs::remove_dir_all(data.join("local")).unwrap();
    assert_contains(&refusal(builder().node_name("n2")).await, &[owner]);

    // The refused node has not claimed the new local storage.
    stop(&start(builder()).await).await;
}

#[tokio::test]
async fn corrupt_storage_is_reported_with_its_remedy() {
    for (name, remedy) in [("replicated", "copies the logs"), ("local", "its backup")] {
        let dir = TempDir::new().unwrap();
        let storage = dir.path().join(name);
        drop(FileStorage::open(&storage).unwrap());
        fs::write(storage.join("manifest"), [7; 512]).unwrap();

        let error = refusal(Cluster::builder().data_dir(dir.path())).await;
        let parts = ["data is damaged", "manifest is corrupt at offset 0", remedy];
        assert_contains(&error, &parts);
    }
}

#[tokio::test(start_paused = true)]
async fn unusable_directory_is_refused() {
    let dir = TempDir::new().unwrap();
    let refusal = async |path| refusal(Cluster::builder().data_dir(dir.path().join(path))).await;
    fs::write(dir.path().join("replicated"), [7; 4096]).unwrap();
    assert_contains(
        &refusal("replicated").await,
        &["`node.data_dir`: cannot create"],
    );
    assert_contains(
        &refusal("").await,
        &["`node.data_dir`: cannot open", "replicated"],
    );

    fs::create_dir(dir.path().join("used")).unwrap();
    let _other_node = FileStorage::open(dir.path().join("used/replicated")).unwrap();
    assert_contains(
        &refusal("used").await,
        &["`node.data_dir`", "in use by another node"],
    );
}
