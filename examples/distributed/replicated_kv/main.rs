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
    let client = Client::connect((0..3).map(|node| cluster.address(node)).collect()).await?;
    Ok((cluster, client))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(node_args) = NodeSpec::from_env() {
        return run_node(&node_args).await;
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

        match lines.next_line().await?.as_deref() {
            None | Some("quit") => return Ok(()),
            Some(line) => match run_command(&mut cluster, &mut client, line).await {
                Ok(output) => println!("{output}"),
                Err(error) => println!("{error}"),
            },
        }
    }
}

/// Runs one replica of the store.
async fn run_node(node_args: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = greenroom_launcher::start_node(node_args).await?;
    let system = cluster.system();
    let log = cluster.log("store").await?;
    let store = system.spawn("store", move || KvActor::new(log.clone()));
    cluster.node().publish("store", &store.await?);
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
    let node = |number: &str| match number.parse() {
        Ok(number @ 1..=3) => Ok(number - 1),
        _ => Err("NODE must be 1, 2 or 3"),
    };

    Ok(match words[..] {
        ["put", key, value] => {
            let put = KvCommand::Put(key.to_owned(), value.into());
            format!("version {}", client.execute(put).await??)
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
            cluster.kill(node(number)?).await?;
            String::new()
        }
        ["start", number] => {
            cluster.start_node(node(number)?).await?;
            String::new()
        }
        _ => HELP.to_owned(),
    })
}

async fn check(
    cluster: &mut ProcessCluster<()>,
    client: &mut Client,
) -> Result<(), Box<dyn Error>> {
    let mut lines = vec![("put apple 3".to_owned(), "version 1".to_owned())];
    for (node, version) in (1..=3).zip(2..) {
        lines.extend([
            (format!("kill {node}"), String::new()),
            (
                "get apple".to_owned(),
                format!("{}, version {}", version + 1, version - 1),
            ),
            (
                format!("put apple {}", version + 2),
                format!("version {version}"),
            ),
            (format!("start {node}"), String::new()),
        ]);
    }

    lines.push(("list a".to_owned(), "apple".to_owned()));
    for (line, expected) in lines {
        let output = run_command(cluster, client, &line).await?;
        println!("> {line}\n{output}");
        if output != expected {
            return Err(format!("expected {expected:?} in response to {line:?}").into());
        }
    }

    println!("each node was killed once, and each write was applied exactly once");
    Ok(())
}
