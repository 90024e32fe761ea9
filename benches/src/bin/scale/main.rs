//! Measures how the cost of durable entities grows with their data and with the cluster. Each node
//! is a process of its own. Needs Linux.
//!
//! This crate's `services.md` has the method and results.

mod baseline;
mod callers;
mod catch_up;
mod cold;
mod cost;
mod cpu_overload;
mod inbox;
#[cfg(feature = "simulator")]
mod latency;
mod ledger;
mod link;
mod load;
mod load_burst;
mod node;
mod overload;
mod process;
mod projection;
mod quota;
mod report;
mod restate;
mod sagas;
mod scale_out;
mod soak;
mod states;
mod storage;
mod tasks;
mod testbed;
mod transfer;
mod usage;
mod workload;

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use greenroom_benches::BoxError;

/// Measures how the cost of durable entities grows with their data and with the cluster.
#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    command: Command,
    /// Also write the results to `CASE.jsonl` in this directory.
    #[arg(long, global = true, value_name = "DIRECTORY")]
    save: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Writes, disk use and restarts of one node whose data grows.
    Storage(storage::Options),
    /// The speed and the memory of an export and an import, against the appends.
    Transfer(transfer::Options),
    /// CPU time per command with three voters and 0, 2 or 6 further nodes.
    Nodes(scale_out::Options),
    /// CPU time per command with one and with three PostgreSQL servers.
    Databases(scale_out::Options),
    /// Commands per second of three nodes on PostgreSQL alone, against Raft beside PostgreSQL.
    Backends(scale_out::Options),
    /// The rate of a projection's rebuild, and its lag.
    Projection(projection::Options),
    /// CPU time per command with a projection of states, against none.
    States(states::Options),
    /// Transactions per second with a row for the inbox, against an `INSERT`, and the row's delay.
    Inbox(inbox::Options),
    /// Jobs per second through the inbox, against apalis.
    Jobs(inbox::Options),
    /// The time that an empty voter needs to catch up under load.
    CatchUp(catch_up::Options),
    /// CPU time per saga, and the memory of a node with many waiting ones.
    Sagas(sagas::Options),
    /// CPU time per task, against a command.
    Tasks(cost::Options),
    /// The start delay of a task while many of another tenant wait, and their memory.
    Backlog(tasks::Options),
    /// The throughput of a counter, a saga and a loop over HTTP, against Restate.
    Restate(restate::Options),
    /// PostgreSQL's CPU time and WAL per command, against an `INSERT` of pgbench.
    Sql(cost::Options),
    /// CPU time per command, against a put to a plain log and with a projection.
    Commands(cost::Options),
    /// Allocations per command.
    Allocations(cost::Options),
    /// Goodput against offered load, beside hand-written services on the same PostgreSQL.
    Overload(overload::Options),
    /// Goodput at three times the capacity, if each call loads its entity from a slow database.
    LoadBurst(load_burst::Options),
    /// Goodput and recovery of three nodes at three times what their CPUs can take.
    CpuOverload(cpu_overload::Options),
    /// CPU time per command with random keys among more entities than fit in memory, against few.
    Cold(cold::Options),
    /// The resident memory of an idle entity.
    Idle(cold::IdleOptions),
    /// CPU time per tick after many timers were consumed or cancelled, against the first ticks.
    Timers(cost::Options),
    /// The memory, descriptors, store and p99 of a service over two hours of load and faults.
    Soak(soak::Options),
    /// The latency of a command and of a restart, in virtual time.
    #[cfg(feature = "simulator")]
    Latency,
    /// Runs one node, which reads its requests from standard input.
    #[command(hide = true)]
    Serve { config: String },
    /// Runs one node of the soak.
    #[command(hide = true)]
    Parcels,
    /// Runs one export or import.
    #[command(hide = true)]
    TransferStep(transfer::Step),
}

fn main() -> Result<(), BoxError> {
    let args = Args::parse();
    let (case, rows) = match args.command {
        Command::Storage(options) => ("storage", storage::run(&options)?),
        Command::Transfer(options) => ("transfer", transfer::run(&options)?),
        Command::Nodes(options) => ("nodes", scale_out::nodes(&options)?),
        Command::Databases(options) => ("databases", scale_out::databases(&options)?),
        Command::Backends(options) => ("backends", scale_out::backends(&options)?),
        Command::Projection(options) => ("projection", projection::run(&options)?),
        Command::States(options) => ("states", states::run(&options)?),
        Command::Inbox(options) => ("inbox", inbox::callers(&options)?),
        Command::Jobs(options) => ("jobs", inbox::jobs(&options)?),
        Command::CatchUp(options) => ("catch-up", catch_up::run(&options)?),
        Command::Sagas(options) => ("sagas", sagas::run(&options)?),
        Command::Tasks(options) => ("tasks", cost::tasks(&options)?),
        Command::Backlog(options) => ("backlog", tasks::run(&options)?),
        Command::Restate(options) => ("restate", restate::run(&options)?),
        Command::Sql(options) => ("sql", cost::sql(&options)?),
        Command::Commands(options) => ("commands", cost::commands(&options)?),
        Command::Allocations(options) => ("allocations", cost::allocations(&options)?),
        Command::Overload(options) => ("overload", overload::run(&options)?),
        Command::LoadBurst(options) => ("load-burst", load_burst::run(options)?),
        Command::CpuOverload(options) => ("cpu-overload", cpu_overload::run(&options)?),
        Command::Cold(options) => ("cold", cold::run(&options)?),
        Command::Idle(options) => ("idle", cold::idle(&options)?),
        Command::Timers(options) => ("timers", cost::timers(&options)?),
        Command::Soak(options) => ("soak", soak::run(&options)?),
        #[cfg(feature = "simulator")]
        Command::Latency => ("latency", latency::run()),
        Command::TransferStep(step) => return transfer::step(step),
        Command::Parcels => {
            return soak::parcels::serve().map_err(|error| format!("{error:#}").into());
        }
        Command::Serve { config } => return node::serve(config),
    };

    report::print(&rows);
    args.save
        .map_or(Ok(()), |directory| report::save(&rows, &directory, case))
}
