//! Spawning, stopping and restarting actors.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Backoff;
use greenroom_benches::check_eq;

use crate::by_hand::{Sum, SumCalls, Task};
use crate::harness::{Case, Prepared, Side};

pub const CASES: &[Case] = &[
    Case {
        name: "life",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a task and a channel",
        prepare: |system, size| Box::pin(life(system, size)),
    },
    Case {
        name: "life_named",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the same",
        prepare: |system, size| Box::pin(life_named(system, size)),
    },
    Case {
        name: "restart",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the same",
        prepare: |system, size| Box::pin(restart(system, size)),
    },
];

fn by_hand(tasks: u64) -> Side {
    Side::of_tasks(tasks, (), |(), _, count| async move {
        for number in 0..count {
            check_eq("echo", Task::<1>::spawn().echo(number).await?, number)?;
        }
        Ok(())
    })
}

async fn life(system: System, tasks: u64) -> Prepared {
    let ours = Side::of_tasks(tasks, system, |system, _, count| async move {
        for number in 0..count {
            let sum = system.spawn_value(Sum::default()).await?;
            check_eq("echo", sum.echo(number).await?, number)?;
            sum.stop();
        }
        Ok(())
    });
    Ok([ours, by_hand(tasks)])
}

async fn life_named(system: System, tasks: u64) -> Prepared {
    let ours = Side::of_tasks(tasks, system, |system, task, count| async move {
        for number in 0..count {
            let sum = system.spawn(task.to_string(), Sum::default).await?;
            check_eq("echo", sum.echo(number).await?, number)?;
            sum.stop();
            sum.terminated().await;
        }
        Ok(())
    });
    Ok([ours, by_hand(tasks)])
}

async fn restart(system: System, tasks: u64) -> Prepared {
    let mut sums = Vec::new();
    for task in 0..tasks {
        let spawn = system.spawn(task.to_string(), Sum::default);
        sums.push(spawn.backoff(Backoff::constant(Duration::ZERO)).await?);
    }

    let ours = Side::of_tasks(tasks, sums, |sums, task, count| async move {
        let sum = &sums[task as usize];
        for number in 0..count {
            sum.restart_instance();
            check_eq("echo", sum.echo(number).await?, number)?;
        }
        Ok(())
    });
    Ok([ours, by_hand(tasks)])
}
