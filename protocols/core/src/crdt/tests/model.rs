//! Random histories of each type, checked against a model and the merge laws.
//!
//! The laws alone do not detect a merge that is consistent but restores removed data. The model is
//! the set of updates that a replica knows, each with the earlier updates that it cancels.

use std::collections::BTreeSet;
use std::fmt::Debug;

use greenroom_machine::SeededRng;
use greenroom_sim::for_seeds;
use greenroom_support::effort;

use super::*;

/// The keys that lead to a value, followed by that value.
type Path = Vec<i64>;

/// An operation, the prefix of the paths that it cancels, and the path that it adds.
type Update<O> = (O, Option<Path>, Option<Path>);

struct Event<T> {
    node: usize,
    delta: T,
    cancels: Vec<usize>,
    adds: Option<Path>,
}

#[derive(Clone, Copy, PartialEq)]
enum Delivery {
    AnyOrder,
    /// The delta of a counter includes the earlier updates of its writer.
    PerWriterOrder,
}

fn live<'a, T>(events: &'a [Event<T>], known: &BTreeSet<usize>) -> Vec<(usize, &'a Path)> {
    let is_cancelled = |id| known.iter().any(|by| events[*by].cancels.contains(id));
    let live = known.iter().filter(|id| !is_cancelled(*id));
    live.filter_map(|id| Some((*id, events[*id].adds.as_ref()?)))
        .collect()
}

fn check_laws<T: Crdt + PartialEq + Debug>([a, b, c]: [&T; 3]) {
    assert_eq!(merged(a, b), merged(b, a), "commutative");
    assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
    assert_eq!(merged(a, a), *a, "idempotent");
    assert_eq!(merged(&T::default(), a), *a, "identity");
    assert_eq!(a.clone().merge(b), merged(a, b) != *a, "reports changes");
}

/// Runs random updates on three replicas that exchange deltas and states. `check` receives a state
/// and the sorted paths that the model expects in it.
fn check_histories<T: Crdt + PartialEq + Debug>(
    delivery: Delivery,
    update: impl Fn(&mut SeededRng) -> Update<T::Op>,
    check: impl Fn(&T, Vec<Path>),
) {
    for_seeds(effort::seeds(0..60), |seed| {
        let mut rng = SeededRng::new(seed);
        let mut replicas: [(T, BTreeSet<usize>); 3] = Default::default();
        let mut events = Vec::<Event<T>>::new();
        for _ in 0..40 {
            let other = replicas[rng.random_below(3) as usize].clone();
            let node = rng.random_below(3) as usize;
            let (state, known) = &mut replicas[node];
            let choice = rng.random_below(5);
            if choice < 2 || events.is_empty() {
                let (op, prefix, adds) = update(&mut rng);
                let mut observed = live(&events, known);
                observed.retain(|(_, path)| prefix.as_ref().is_some_and(|p| path.starts_with(p)));

                let cancels = observed.iter().map(|(id, _)| *id).collect();
                // The clocks jump in both directions, and are often equal.
                let delta = state.apply(op, &writer(node, rng.random_below(3)));
                known.insert(events.len());

                events.push(Event {
                    node,
                    delta: delta.expect("no overflow"),
                    cancels,
                    adds,
                });
            } else if choice < 4 {
                let last = rng.random_below(events.len() as u64) as usize;
                let first = if delivery == Delivery::AnyOrder {
                    last
                } else {
                    0
                };

                for id in (first..=last).filter(|id| events[*id].node == events[last].node) {
                    state.merge(&events[id].delta);
                    known.insert(id);
                }
            } else {
                let bytes = postcard::to_vec(&other.0).expect("serialize");
                let decoded = postcard::from_bytes(&bytes).expect("deserialize");
                assert_eq!(other.0, decoded);
                state.merge(&decoded);
                known.extend(other.1);
            }

            let paths = live(&events, known).into_iter();
            check(state, sorted(paths.map(|(_, path)| path.clone())));
            let delta = &events[rng.random_below(events.len() as u64) as usize].delta;
            check_laws([&replicas[0].0, &replicas[1].0, &replicas[2].0]);
            check_laws([&replicas[node].0, delta, &other.0]);
        }
    });
}

fn sorted(paths: impl Iterator<Item = Path>) -> Vec<Path> {
    let mut paths: Vec<_> = paths.collect();
    paths.sort();
    paths
}

fn distinct(mut paths: Vec<Path>) -> Vec<Path> {
    paths.dedup();
    paths
}

fn small(rng: &mut SeededRng) -> i64 {
    rng.random_below(3) as i64
}

fn set_update(rng: &mut SeededRng) -> Update<SetOp<i64>> {
    let element = small(rng);
    let path = Some(vec![element]);
    match rng.random_below(8) {
        0 => (SetOp::Clear, Some(vec![]), None),
        1 | 2 => (SetOp::Remove(element), path, None),
        3 => (SetOp::AddAll(vec![element; 2]), path.clone(), path),
        _ => (SetOp::Add(element), path.clone(), path),
    }
}

fn register_update(rng: &mut SeededRng) -> Update<i64> {
    let value = rng.random_below(1_000_000) as i64;
    (value, Some(vec![]), Some(vec![value]))
}

fn map_update<O>(
    rng: &mut SeededRng,
    value_update: impl Fn(&mut SeededRng) -> Update<O>,
) -> Update<MapOp<i64, O>> {
    let key = small(rng) % 2;
    let prefixed = |path: Option<Path>| path.map(|path| [vec![key], path].concat());
    match rng.random_below(10) {
        0 => (MapOp::Clear, Some(vec![]), None),
        1 | 2 => (MapOp::Remove(key), Some(vec![key]), None),
        _ => {
            let (op, cancels, adds) = value_update(rng);
            (MapOp::Update(key, op), prefixed(cancels), prefixed(adds))
        }
    }
}

fn set_paths(set: &SetStore<i64>) -> Vec<Path> {
    set.iter().map(|element| vec![*element]).collect()
}

fn register_paths(register: &RegisterStore<i64>) -> Vec<Path> {
    sorted(register.values().map(|value| vec![*value]))
}

fn map_paths<S>(map: &MapStore<i64, S>, value_paths: impl Fn(&S) -> Vec<Path>) -> Vec<Path> {
    let paths = map.iter().flat_map(|(key, value)| {
        let paths = value_paths(value);
        assert!(!paths.is_empty(), "a key with an empty value is present");
        paths.into_iter().map(|path| [vec![*key], path].concat())
    });
    paths.collect()
}

#[test]
fn counters_equal_the_sum_of_the_known_updates() {
    let sum = |paths: Vec<Path>| i128::from(paths.concat().iter().sum::<i64>());
    let add = |amount| (amount, None, Some(vec![amount]));
    check_histories(
        Delivery::PerWriterOrder,
        |rng| add(small(rng) * 3 - 4),
        |counter: &PnCounter, paths| assert_eq!(counter.value(), sum(paths)),
    );

    let add = |amount| (amount as u64, None, Some(vec![amount]));
    check_histories(
        Delivery::PerWriterOrder,
        |rng| add(small(rng)),
        |counter: &GCounter, paths| assert_eq!(i128::from(counter.value()), sum(paths)),
    );
}

#[test]
fn grow_only_set_has_all_known_elements() {
    let add = |element| (element, None, Some(vec![element]));
    check_histories(
        Delivery::AnyOrder,
        |rng| add(rng.random_below(20) as i64),
        |set: &GSet<i64>, paths| assert!(set.iter().eq(&distinct(paths).concat())),
    );
}

#[test]
fn or_set_has_the_adds_that_no_remove_observed() {
    check_histories(Delivery::AnyOrder, set_update, |set: &OrSet<_>, paths| {
        assert_eq!(set_paths(set), distinct(paths));
    });
}

#[test]
fn mv_register_has_the_writes_that_no_write_observed() {
    let check = |register: &MvRegister<_>, paths| assert_eq!(register_paths(register), paths);
    check_histories(Delivery::AnyOrder, register_update, check);
}

#[test]
fn lww_register_has_a_write_that_no_write_observed() {
    let check = |register: &LwwRegister<i64>, paths: Vec<Path>| match register.value() {
        Some(value) => assert!(paths.contains(&vec![*value])),
        None => assert!(paths.is_empty()),
    };
    check_histories(Delivery::AnyOrder, register_update, check);
}

#[test]
fn maps_have_the_updates_that_no_remove_observed() {
    check_histories(
        Delivery::AnyOrder,
        |rng| map_update(rng, set_update),
        |map: &OrMap<_, OrSet<i64>>, paths| assert_eq!(map_paths(map, set_paths), distinct(paths)),
    );

    check_histories(
        Delivery::AnyOrder,
        |rng| map_update(rng, register_update),
        |map: &OrMap<_, MvRegister<i64>>, paths| assert_eq!(map_paths(map, register_paths), paths),
    );

    check_histories(
        Delivery::AnyOrder,
        |rng| map_update(rng, |rng| map_update(rng, register_update)),
        |map: &OrMap<_, OrMap<i64, MvRegister<i64>>>, paths| {
            assert_eq!(map_paths(map, |map| map_paths(map, register_paths)), paths);
        },
    );
}
