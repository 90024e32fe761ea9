//! The cost of commands to more entities than fit in memory, and the memory of an idle entity.

use std::num::NonZeroUsize;

use clap::value_parser;
use greenroom_benches::{BoxError, check_eq};

use crate::cost::{self, CALLERS, Meter};
use crate::ledger::ACTIVE;
use crate::node::Request;
use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed};
use crate::workload::Kind;

/// The callers that create the entities, which is not measured.
const CREATORS: u64 = 256;

#[derive(clap::Args)]
pub struct Options {
    /// The number of commands in each measurement.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1_000..))]
    requests: u64,
    /// The number of entities on the embedded store.
    #[arg(long, default_value_t = 500_000, value_parser = value_parser!(u64).range(1..))]
    embedded: u64,
    /// The number of entities on PostgreSQL.
    #[arg(long, default_value_t = 300_000, value_parser = value_parser!(u64).range(1..))]
    postgres: u64,
    /// The number of rounds. The table shows the medians.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
}

#[derive(clap::Args)]
pub struct IdleOptions {
    /// The number of entities. They must fit in the default budget.
    #[arg(long, default_value_t = 90_000, value_parser = value_parser!(u64).range(2_000..))]
    entities: u64,
    /// The number of rounds. The table shows the medians.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
}

struct Store {
    name: &'static str,
    databases: usize,
    entities: u64,
    /// It holds at most a fifth of the entities on the embedded store, and a third otherwise.
    budget_mib: u64,
    /// The column with the CPU time of the process that stores the entities.
    cost_column: &'static str,
}

/// Compares commands to random entities among many with those among few.
pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let embedded = Store {
        name: "embedded",
        databases: 0,
        entities: options.embedded,
        budget_mib: 128,
        cost_column: "nodes_cpu_us",
    };
    let postgres = Store {
        name: "PostgreSQL",
        databases: 1,
        entities: options.postgres,
        budget_mib: 80,
        cost_column: "database_cpu_us",
    };

    Ok([compare(&embedded, options)?, compare(&postgres, options)?].concat())
}

fn compare(store: &Store, options: &Options) -> Result<Vec<Row>, BoxError> {
    let settings = format!("[memory]\nbudget = \"{}MiB\"\n", store.budget_mib);
    let start = |entities| {
        let testbed = Testbed::start_with(Layout::new(1, store.databases), &settings)?;
        let meter = Meter::on(testbed, &[])?;
        meter.run(Kind::Append(entities), entities, CREATORS)?;
        Ok::<_, BoxError>(meter)
    };

    // On one cluster, the few entities would also pay for the data of the many.
    let few = start(ACTIVE)?;
    let many = start(store.entities)?;

    let count = options.requests;
    let setups = [(&few, ACTIVE), (&many, store.entities)];
    let rows = report::rounds(options.rounds, &setups, |(meter, entities)| {
        let work = || meter.run(Kind::RandomAppend(entities), count, CALLERS);
        let loads_before = loads(&meter.testbed)?;
        let mut row = meter.measure(store.name, count, work)?;
        let loaded = (loads(&meter.testbed)? - loads_before) as f64 / count as f64;

        row.extend(row! {
            "entities": entities,
            "budget_mib": store.budget_mib,
            "in_memory_percent": 100.0 * (1.0 - loaded),
        });
        Ok(row)
    })?;

    Ok(cost::with_ratios(rows, store.cost_column))
}

/// Measures how much a new process grows when it reads each entity once. The entities are in
/// PostgreSQL, because the cache of the embedded store would grow too.
pub fn idle(options: &IdleOptions) -> Result<Vec<Row>, BoxError> {
    let entities = options.entities;
    let meter = Meter::on(Testbed::start(Layout::new(1, 1))?, &[])?;
    meter.run(Kind::Append(entities), entities, CREATORS)?;

    let mut testbed = meter.testbed;
    let mut rows = Vec::new();
    for _ in 0..options.rounds.get() {
        testbed.nodes.clear();
        testbed.spawn_next()?;
        testbed.settle()?;

        let node = &testbed.nodes[0];
        let size = Request::Size(testbed.data_dir(0));
        let read_all = || {
            check_eq(
                "events",
                node.call(&Request::CountEvents(entities))?,
                entities,
            )
        };

        let [before, _]: [f64; 2] = node.call(&size)?;
        read_all()?;
        let [after, _]: [f64; 2] = node.call(&size)?;

        // An entity that has left memory would be loaded again.
        let loads_before = loads(&testbed)?;
        read_all()?;
        check_eq("loads", loads(&testbed)?, loads_before)?;

        let row = row! {
            "entities": entities,
            "rss_before_mb": before / 1e6,
            "rss_mb": after / 1e6,
            // Settling has loaded the first ones.
            "entity_bytes": (after - before) / (entities - ACTIVE) as f64,
        };
        report::progress(&row);
        rows.push(row);
    }

    Ok(vec![report::median(&rows)])
}

fn loads(testbed: &Testbed) -> Result<u64, BoxError> {
    testbed.nodes[0].call(&Request::CountLoads)
}
