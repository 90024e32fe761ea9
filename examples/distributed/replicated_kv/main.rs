//! A key-value store replicated on three processes, with a shell to query it and to kill nodes.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example replicated_kv
//! ```
//!
//! ```text
//! > put apple 3
//! version 1
//! > kill 1
//! > get apple
//! 3, version 1
//! ```
//!
//! Each write is applied exactly once despite crashes: the client retries with the same sequence
//! number until it receives a result. `--headless` runs a script that kills each node in turn and
//! checks the responses.

mod client;

use std::error::Error;
use std::io::Write;

use clap::Parser;
use client::Client;
use greenroom::replicated_log::{KvActor, KvCommand};
use greenroom_launcher::{NodeSpec, ProcessCluster};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

const HELP: &str = "\
put KEY VALUE     get KEY     delete KEY     list [PREFIX]
kill NODE         start NODE  (1 to 3)       quit";

#[derive(Parser)]
struct Args {
    /// Instead of the shell, run a script that kills each node in turn and checks the responses.
    #[arg(long)]
    headless: bool,
}

/// Starts three nodes and connects a client to them.
async fn start() -> Result<(ProcessCluster<()>, Client), Box<dyn Error>> {
    let cluster = ProcessCluster::start(3).await?;
    let addresses = (0..3).map(|node| cluster.address(node)).collect();
    let client = Client::connect(addresses).await?;
    Ok((cluster, client))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(spec) = NodeSpec::from_env() {
        return run_node(&spec).await;
    }

    let args = Args::parse();
    let (mut cluster, mut client) = start().await?;
    if args.headless {
        return check(&mut cluster, &mut client).await;
    }

    println!("{HELP}");

    let mut lines = BufReader::new(stdin()).lines();
    loop {
        print!("> ");
        std::io::stdout().flush()?;

        let Some(line) = lines.next_line().await? else {
            return Ok(());
        };
        if line == "quit" {
            return Ok(());
        }

        match run_command(&mut cluster, &mut client, &line).await {
            Ok(output) => println!("{output}"),
            Err(error) => println!("{error}"),
        }
    }
}

/// Runs one replica of the store.
async fn run_node(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = greenroom_launcher::start_node(spec).await?;
    let system = cluster.system();
    let log = cluster.log("store").await?;
    let store = system
        .spawn("store", move || KvActor::new(log.clone()))
        .await?;
    cluster.node().publish("store", &store);

    system.terminated().await;
    Ok(())
}

/// Executes one shell command and returns its output.
async fn run_command(
    cluster: &mut ProcessCluster<()>,
    client: &mut Client,
    line: &str,
) -> Result<String, Box<dyn Error>> {
    let words: Vec<_> = line.split_whitespace().collect();
    let node_index = |number: &str| match number.parse() {
        Ok(number @ 1..=3) => Ok(number - 1),
        _ => Err("NODE must be 1, 2 or 3"),
    };

    Ok(match words[..] {
        ["put", key, value] => {
            let put = KvCommand::Put(key.to_owned(), value.into());
            let version = client.execute(put).await??;
            format!("version {version}")
        }
        ["delete", key] => {
            client.execute(KvCommand::Delete(key.to_owned())).await??;
            "deleted".to_owned()
        }
        ["get", key] => match client.get(key).await? {
            Some(entry) => {
                let value = String::from_utf8_lossy(&entry.value);
                format!("{value}, version {}", entry.version)
            }
            None => "not found".to_owned(),
        },
        ["list"] => client.list("").await?.join("\n"),
        ["list", prefix] => client.list(prefix).await?.join("\n"),
        ["kill", number] => {
            cluster.kill(node_index(number)?).await?;
            String::new()
        }
        ["start", number] => {
            cluster.start_node(node_index(number)?).await?;
            String::new()
        }
        _ => HELP.to_owned(),
    })
}

/// The commands that `--headless` runs, and the output that each must have.
const SCRIPT: &[(&str, &str)] = &[
    ("put apple 3", "version 1"),
    ("kill 1", ""),
    ("get apple", "3, version 1"),
    ("put apple 4", "version 2"),
    ("start 1", ""),
    ("kill 2", ""),
    ("get apple", "4, version 2"),
    ("put apple 5", "version 3"),
    ("start 2", ""),
    ("kill 3", ""),
    ("get apple", "5, version 3"),
    ("put apple 6", "version 4"),
    ("start 3", ""),
    ("list a", "apple"),
];

async fn check(
    cluster: &mut ProcessCluster<()>,
    client: &mut Client,
) -> Result<(), Box<dyn Error>> {
    for &(line, expected) in SCRIPT {
        let output = run_command(cluster, client, line).await?;
        println!("> {line}\n{output}");

        if output != expected {
            return Err(format!("expected {expected:?} in response to {line:?}").into());
        }
    }

    println!("each node was killed once, and each write was applied exactly once");
    Ok(())
}
