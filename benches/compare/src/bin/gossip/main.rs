//! Compares the gossip state machine with foca and chitchat on one virtual network.
//!
//! `benches/gossip.md` has the method and the results.

mod network;
mod node;
mod script;
mod systems;

use clap::{Parser, ValueEnum};
use serde_json::json;

use crate::network::Condition;
use crate::script::Measurements;

#[derive(Clone, Copy, ValueEnum)]
enum System {
    Greenroom,
    Foca,
    Chitchat,
}

/// Prints one line of JSON for each size, condition and system.
#[derive(Parser)]
struct Args {
    /// The sizes of the cluster.
    #[arg(long, value_delimiter = ',', default_value = "10,100")]
    #[arg(value_parser = clap::value_parser!(u16).range(10..))]
    nodes: Vec<u16>,
    /// The conditions of the network. The default is all.
    #[arg(long, value_delimiter = ',')]
    conditions: Vec<Condition>,
    /// The systems. The default is all.
    #[arg(long, value_delimiter = ',')]
    only: Vec<System>,
    /// The number of seeds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
}

fn chosen_or_all<T: ValueEnum>(chosen: &[T]) -> &[T] {
    if chosen.is_empty() {
        T::value_variants()
    } else {
        chosen
    }
}

fn name(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no variant is skipped");
    value.get_name().to_owned()
}

fn main() {
    let args = Args::parse();

    for &nodes in &args.nodes {
        for &condition in chosen_or_all(&args.conditions) {
            for system in chosen_or_all(&args.only) {
                let run = match system {
                    System::Greenroom => script::run::<systems::Greenroom>,
                    System::Foca => script::run::<systems::Foca>,
                    System::Chitchat => script::run::<systems::Chitchat>,
                };

                let mut measurements = Measurements::default();
                for seed in 1..=args.rounds {
                    run(nodes.into(), condition, seed, &mut measurements);
                }

                let row = json!({
                    "nodes": nodes,
                    "condition": name(&condition),
                    "system": name(system),
                    "medians": measurements.medians(),
                });
                println!("{row}");
            }
        }
    }
}
