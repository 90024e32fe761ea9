//! How a node reads the variables of its process, and values as people really set them.

use std::env;

use greenroom::testkit;
use greenroom_cluster::{Cluster, ClusterBuilderExt};
use greenroom_protocols::journal::MemoryStorage;
use greenroom_protocols::sharding::ShardingConfig;
use tempfile::TempDir;

use crate::program::{self, Program, Variables, outcome};
use crate::shop::{assert_contains, refusal, start, stop};

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn variables_rank_below_the_program_unless_they_are_passed() {
    if program::run_if_child().await {
        return;
    }

    for (variables, toml, expected) in [
        (Variables::ByDefault, "", "variable"),
        (Variables::ByDefault, "node.data_dir = 'code'", "code"),
        (Variables::Passed, "node.data_dir = 'code'", "variable"),
        (Variables::Ignored, "", "greenroom-data"),
    ] {
        let home = TempDir::new().unwrap();
        let program = Program::new("variables_rank_below", home.path());
        let program = program.variables(variables).toml(toml);

        assert_eq!(program.set("NODE__DATA_DIR", "variable").run(), "1");
        let created = home.path().join(expected).join("replicated");
        assert!(created.exists(), "{variables:?}, {toml:?}");
    }
}

#[test]
fn test_kit_and_sections_from_code_are_not_overridden() {
    let builder = || Cluster::builder().storage(MemoryStorage::default(), MemoryStorage::default());

    if env::var_os("PROGRAM_TOML").is_none() {
        let home = TempDir::new().unwrap();
        let program = Program::new("test_kit_and_sections_from_code", home.path());
        let program = program.set("SHARDING__SHARD_COUNT", "0");
        return assert_eq!(program.set("SHARDING__WEIGHT", "heavy").run(), "checked");
    }

    testkit::run(1, async |system| {
        builder()
            .start(&system)
            .await
            .expect("it reads no variable");
    });

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let sharding = ShardingConfig::default();
        let error = refusal(builder().sharding(sharding.clone())).await;
        assert_contains(&error, &["GREENROOM__SHARDING__WEIGHT"]);

        let error = refusal(builder().weight(1)).await;
        assert_contains(&error, &["GREENROOM__SHARDING__SHARD_COUNT"]);

        stop(&start(builder().weight(1).sharding(sharding)).await).await;
    });
    program::report("checked");
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn reading_or_trimming_a_variable_never_abandons_a_directory() {
    if program::run_if_child().await {
        return;
    }

    let home = TempDir::new().unwrap();
    let program = || Program::new("never_abandons_a_directory", home.path());
    let passed = || program().variables(Variables::Passed);

    assert_eq!(program().run(), "1");
    for program in [program(), program().set("NODE__NAME", "n1")] {
        let error = program.set("NODE__DATA_DIR", "volume").run();
        assert_contains(&error, &["\"volume\"", "\"greenroom-data\"", "DATA_DIR"]);
    }
    assert!(!home.path().join("volume").exists());

    // The default directory is not the data of another service.
    let forum = program().env("PROGRAM_NAME", "forum");
    assert_eq!(forum.set("NODE__DATA_DIR", "forum").run(), "1");

    assert_eq!(
        program()
            .set("NODE__DATA_DIR", "./greenroom-data\r\n")
            .run(),
        "2"
    );
    assert_eq!(passed().set("NODE__DATA_DIR", "volume").run(), "1");

    // This directory is from a release that did not trim.
    #[cfg(unix)]
    {
        let untrimmed = || program().toml(r#"node.data_dir = "data\r""#);
        assert_eq!(untrimmed().run(), "1");
        for program in [passed(), program()] {
            let error = program.set("NODE__DATA_DIR", "data\r").run();
            assert_contains(&error, &[r#""data""#, r#""data\r""#]);
        }

        let path = home.path().join("data\r");
        let export = Cluster::builder().env([("GREENROOM__NODE__DATA_DIR", path)]);
        let export = export.export(home.path().join("export"), Vec::new(), |_| {});
        assert_contains(
            &export.await.unwrap_err().to_string(),
            &["once it is trimmed"],
        );
        assert_eq!(untrimmed().run(), "2");
    }
}

/// The README's steps: one node, and then three terminals, whose nodes race to create the secret.
#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn three_terminals_start_beside_the_data_of_one_node() {
    if program::run_if_child().await {
        return;
    }

    let home = TempDir::new().unwrap();
    let program = || Program::new("three_terminals_start_beside", home.path());
    let names = ["n1", "n2", "n3"];
    let voters = names.map(|name| format!("{name}={}", greenroom_support::ports::reserve()));
    let terminal = |name| {
        let program = program().set("CLUSTER__VOTERS", &voters.join(","));
        program.set("NODE__NAME", name).set("NODE__DATA_DIR", name)
    };

    // A node that has ignored these variables is the same node.
    assert_eq!(terminal("n1").variables(Variables::Ignored).run(), "1");
    assert_contains(&terminal("n1").run(), &["\"n1\"", "\"greenroom-data\""]);

    assert_eq!(program().run(), "2");
    let mut terminals = names.map(|name| terminal(name).spawn());

    let mut runs = terminals.each_mut().map(outcome);
    runs.sort();
    assert_eq!(runs, ["1", "2", "3"]);
}

/// A valid value for each type of key.
const VALUES: &[(&str, &str)] = &[
    ("CLUSTER__NAME", "shop"),
    ("CLUSTER__ID", "3"),
    ("CLUSTER__SECRET", "$7(k${-x)a6c4f1d08b7e39255e0c1d7f3a9b"),
    ("CLUSTER__VOTERS", "a=a:1,b=b:1,c=c:1"),
    ("CLUSTER__EXPECTED_VOTERS", "3"),
    ("CLUSTER__MUST_EXIST", "true"),
    ("DISCOVERY__ADDRESSES", "a:1,b:1"),
    ("DISCOVERY__INTERVAL", "2s"),
    ("DISK__RESERVE", "5GiB"),
    ("ETCD__ENDPOINTS", "http://a:1"),
    ("ETCD__PREFIX", "/shop"),
    ("NODE__DATA_DIR", "my data"),
    ("NODE__LISTEN", "a:1"),
];

#[tokio::test]
async fn value_from_a_file_is_read_like_a_clean_one_or_refused_with_the_cause() {
    for (key, value) in VALUES {
        let name = format!("GREENROOM__{key}");
        let builder = |value: &str| Cluster::builder().env([(&name, value)]);
        let settings = |value: &str| {
            let debug = format!("{:?}", builder(value));
            assert_contains(&debug, &["error: None"]);
            debug[..debug.find("origins").unwrap()].to_owned()
        };

        for form in ["@\n", "@\r", "@\r\n", " @ ", "@\u{a0}", "\u{feff}@\r\n"] {
            let written = form.replace('@', value);
            assert_eq!(settings(&written), settings(value), "{key}={written:?}");
        }

        for (form, cause) in [
            ("\"@\"\r", "in quotes"),
            ("'@'", "in quotes"),
            ("“@”", "in quotes"),
            ("@ # the default", "a comment"),
            ("$(POD_NAME)@", "not expanded"),
            ("${HOME:-/}@", "not expanded"),
            ("$HOME/@", "not expanded"),
            ("@\nGREENROOM__NODE__NAME=n1", "other variables"),
        ] {
            let error = refusal(builder(&form.replace('@', value))).await;
            assert_contains(&error, &[&name, cause]);
        }
    }
}
