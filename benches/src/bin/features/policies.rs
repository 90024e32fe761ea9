//! The policies that have no peer in `compare`, around an ask.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::resilience::cache::{Cache, CacheConfig};
use greenroom::resilience::coalesce::{SingleFlight, SingleFlightConfig};
use greenroom::resilience::pipeline::{KeyedPipeline, PipelineBuilder};
use greenroom::resilience::{
    AdaptiveLimiterConfig, CircuitBreakerConfig, HedgeConfig, LoadShedderConfig, Pipeline,
    RetryConfig, ThrottleConfig,
};
use greenroom_benches::check_eq;

use crate::by_hand::{Sum, SumCalls, TIMEOUT};
use crate::harness::{Case, Prepared, Side};
use crate::messages::{asks, key_of};

pub const CASES: &[Case] = &[
    Case {
        name: "guarded_ask",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(guarded_ask(system, size)),
    },
    Case {
        name: "hedge",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(through(system, size, hedge)),
    },
    Case {
        name: "adaptive_limit",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(through(system, size, adaptive_limit)),
    },
    Case {
        name: "load_shed",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(through(system, size, load_shed)),
    },
    Case {
        name: "throttle",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(through(system, size, throttle)),
    },
    Case {
        name: "fallback",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(fallback(system, size)),
    },
    Case {
        name: "nested_pipelines",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(nested_pipelines(system, size)),
    },
    Case {
        name: "coalesce",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(coalesce(system, size)),
    },
    Case {
        name: "keyed_pipeline",
        sizes: [10, 10_000],
        unit: "keys",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(keyed_pipeline(system, size)),
    },
    Case {
        name: "cache_hit",
        sizes: [10, 10_000],
        unit: "keys",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(cache_hit(system, size)),
    },
];

/// The callers of the cases whose input is a number of keys.
const CALLERS: u64 = 64;

/// Returns a pipeline like that of the guide, whose timeouts a busy machine does not reach.
fn usual() -> PipelineBuilder {
    let delays = Duration::from_millis(20)..=Duration::from_millis(500);
    Pipeline::builder("features")
        .timeout(3 * TIMEOUT)
        .retry(RetryConfig::exponential(delays))
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .attempt_timeout(TIMEOUT)
        .idempotent()
}

fn hedge(builder: PipelineBuilder) -> PipelineBuilder {
    builder.hedge(HedgeConfig::delay(TIMEOUT)).idempotent()
}

fn adaptive_limit(builder: PipelineBuilder) -> PipelineBuilder {
    let limiter = AdaptiveLimiterConfig::gradient2();
    builder.adaptive_concurrency(limiter.limit_range(100..=1_000).initial_limit(100))
}

fn load_shed(builder: PipelineBuilder) -> PipelineBuilder {
    builder.load_shed(LoadShedderConfig::in_flight(1_000))
}

fn throttle(builder: PipelineBuilder) -> PipelineBuilder {
    builder.throttle(ThrottleConfig::default())
}

async fn through(
    system: System,
    tasks: u64,
    policy: fn(PipelineBuilder) -> PipelineBuilder,
) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let state = (sum.clone(), policy(Pipeline::builder("features")).build()?);
    let ours = Side::of_tasks(tasks, state, |(sum, pipeline), _, count| async move {
        for number in 0..count {
            check_eq("echo", pipeline.call(|| sum.echo(number)).await?, number)?;
        }
        Ok(())
    });
    Ok([ours, asks(tasks, sum)])
}

async fn guarded_ask(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let guarded = sum.guarded(&usual().build()?);
    let ours = Side::of_tasks(tasks, guarded, |guarded, _, count| async move {
        for number in 0..count {
            check_eq("echo", guarded.echo(number).await?, number)?;
        }
        Ok(())
    });
    Ok([ours, asks(tasks, sum)])
}

async fn fallback(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let state = (sum.clone(), usual().build()?);
    let ours = Side::of_tasks(tasks, state, |(sum, pipeline), _, count| async move {
        for number in 0..count {
            let call = pipeline.call_builder().fallback_value(u64::MAX);
            check_eq("echo", call.call(|| sum.echo(number)).await?, number)?;
        }
        Ok(())
    });
    Ok([ours, asks(tasks, sum)])
}

async fn nested_pipelines(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let outer = load_shed(Pipeline::builder("outer")).build()?;
    let state = (sum.clone(), outer, usual().build()?);
    let ours = Side::of_tasks(tasks, state, |(sum, outer, inner), _, count| async move {
        for number in 0..count {
            let call = outer.call(|| inner.call(|| sum.echo(number)));
            check_eq("echo", call.await?, number)?;
        }
        Ok(())
    });
    Ok([ours, asks(tasks, sum)])
}

/// No two calls have the same key, so each pays for the table and saves nothing.
async fn coalesce(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let flights = SingleFlight::<u64, Result<u64, AskError>>::new(&SingleFlightConfig::new(1_000))?;
    let state = (sum.clone(), Arc::new(flights));
    let ours = Side::of_tasks(tasks, state, |(sum, flights), task, count| async move {
        for _ in 0..count {
            check_eq("echo", flights.call(&task, || sum.echo(task)).await?, task)?;
        }
        Ok(())
    });
    Ok([ours, asks(tasks, sum)])
}

async fn keyed_pipeline(system: System, keys: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let pipelines = KeyedPipeline::<u64>::new(usual(), 2 * keys as usize)?;
    (0..keys).for_each(|key| drop(pipelines.get(&key)));

    let state = (sum.clone(), Arc::new(pipelines));
    let ours = Side::of_tasks(
        CALLERS,
        state,
        move |(sum, pipelines), task, count| async move {
            for call in 0..count {
                let pipeline = pipelines.get(&key_of(task, call, keys));
                check_eq("echo", pipeline.call(|| sum.echo(call)).await?, call)?;
            }
            Ok(())
        },
    );
    Ok([ours, asks(CALLERS, sum)])
}

async fn cache_hit(system: System, keys: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let cache = Cache::<u64, u64, AskError>::new(
        &CacheConfig::new(2 * keys as usize).ttl(Duration::from_hours(1)),
    )?;
    for key in 0..keys {
        cache.get_or_call(&key, || sum.echo(key)).await?;
    }

    let state = (sum.clone(), Arc::new(cache));
    let ours = Side::of_tasks(
        CALLERS,
        state,
        move |(sum, cache), task, count| async move {
            for call in 0..count {
                let key = key_of(task, call, keys);
                check_eq(
                    "value",
                    cache.get_or_call(&key, || sum.echo(key)).await?,
                    key,
                )?;
            }
            Ok(())
        },
    );
    Ok([ours, asks(CALLERS, sum)])
}
