//! The `greenroom` command, which operates a cluster through the admin API of any of its nodes.

mod actors;
mod backup;
mod bench;
mod certs;
mod client;
mod database;
mod drain;
mod entity;
mod history;
mod in_doubt;
mod journal;
mod members;
mod new;
mod output;
mod parked;
mod projections;
mod sagas;
mod shards;
mod sql;
mod status;
mod tasks;
mod timers;
mod transactions;
mod transfer;
mod verify;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::client::Connection;
use crate::output::Output;

/// Creates a Greenroom service, and inspects and operates its cluster.
///
/// Exits with 0 on success, 1 if the command failed, and 2 if its arguments are invalid.
#[derive(Parser)]
#[command(name = "greenroom", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Print JSON instead of tables
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Subcommand)]
enum Command {
    /// Create a service with an entity, a saga, a projection, the dashboard and tests
    New(new::New),
    /// Show whether a node is ready, and the state of its logs
    Status(status::Status),
    /// List the nodes, or remove one that has stopped permanently
    Members(members::Members),
    /// Show the actors of a node
    Actors(actors::Actors),
    /// Move a node's shards, leaderships and singletons to other nodes
    Drain(drain::Drain),
    /// Make a voter the leader of the logs
    TransferLeader(members::TransferLeader),
    /// Add or remove a voter
    #[command(subcommand)]
    Voter(members::Voter),
    /// Show, rebuild or delete one durable entity
    #[command(subcommand)]
    Entity(entity::Entity),
    /// Show the events of a durable entity
    History(history::History),
    /// List, retry or discard the parked messages of durable entities
    #[command(subcommand)]
    Parked(parked::Parked),
    /// List, retry or cancel the tasks of durable entities, or pause and resume all work
    #[command(subcommand)]
    Tasks(tasks::Tasks),
    /// Cancel the timers for which the running release has no handler
    #[command(subcommand)]
    Timers(timers::Timers),
    /// List, pause, resume, rebuild or remove the projections of durable entities
    #[command(subcommand)]
    Projections(projections::Projections),
    /// List, show, resume, cancel or erase sagas
    #[command(subcommand)]
    Sagas(sagas::Sagas),
    /// List or resolve in-doubt transactions
    #[command(subcommand)]
    Transactions(transactions::Transactions),
    /// List all work that is in doubt after a restore, with the commands that decide it
    InDoubt,
    /// Move shards to another PostgreSQL database
    #[command(subcommand)]
    Shards(shards::Shards),
    /// Check the files of the embedded Raft for damage, and start its repair
    Verify(verify::Verify),
    /// Save, verify or restore a backup
    #[command(subcommand)]
    Backup(backup::Backup),
    /// Write the data of a stopped service to a file, to change its store or its shard count
    Export(transfer::Export),
    /// Import such a file into PostgreSQL, or for ONE stopped voter, which the others then join
    Import(transfer::Import),
    /// Make one stopped node the only voter, after permanent loss of a majority; can lose writes
    ForceNewCluster(backup::Target),
    /// Accept the database of a cluster on PostgreSQL alone after a restore, and pause its work
    RaiseClusterId(transfer::RaiseClusterId),
    /// Print the SQL that creates the tables, for your own migrations
    #[command(subcommand)]
    Sql(sql::Sql),
    /// Read the journals of a stopped node
    #[command(subcommand)]
    Journal(journal::Journal),
    /// Create a CA and node certificates for development
    Certs(certs::Certs),
    /// Measure the throughput and the latency of a mailbox on this machine
    Bench(bench::Bench),
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let connection = &arguments.connection;
    let output = Output::new(arguments.json);

    let result = match arguments.command {
        Command::New(command) => command.run(&output),
        Command::Status(command) => command.run(connection, &output).await,
        Command::Members(command) => command.run(connection, &output).await,
        Command::Actors(command) => command.run(connection, &output).await,
        Command::Drain(command) => command.run(connection, &output).await,
        Command::TransferLeader(command) => command.run(connection, &output).await,
        Command::Voter(command) => command.run(connection, &output).await,
        Command::Entity(command) => command.run(connection, &output).await,
        Command::History(command) => command.run(connection, &output).await,
        Command::Tasks(command) => command.run(connection, &output).await,
        Command::Timers(command) => command.run(connection, &output).await,
        Command::Parked(command) => command.run(connection, &output).await,
        Command::Projections(command) => command.run(connection, &output).await,
        Command::Sagas(command) => command.run(connection, &output).await,
        Command::Transactions(command) => command.run(connection, &output).await,
        Command::InDoubt => in_doubt::run(connection, &output).await,
        Command::Shards(command) => command.run(&output).await,
        Command::Verify(command) => command.run(connection, &output).await,
        Command::Backup(command) => command.run(connection, &output).await,
        Command::ForceNewCluster(target) => target.force_new_cluster(&output).await,
        Command::Export(command) => command.run(&connection.database, &output).await,
        Command::Import(command) => command.run(&connection.database, &output).await,
        Command::RaiseClusterId(command) => command.run(&connection.database, &output).await,
        Command::Sql(command) => command.run(&connection.database, &output),
        Command::Journal(command) => command.run(&output),
        Command::Certs(command) => command.run(&output),
        // It has a runtime of its own, with the chosen number of threads.
        Command::Bench(command) => tokio::task::block_in_place(|| command.run(&output)),
    };

    connection.database.close().await;

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output.error(&error);
            ExitCode::FAILURE
        }
    }
}
