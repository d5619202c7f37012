use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use super::*;

const JOBS: usize = 7;

/// The dependencies in a graph such as `"ab bc"`, where a depends on b, and b on c.
fn links(graph: &str) -> impl Fn(char) -> Vec<char> {
    move |job| graph.split(' ').filter_map(|link| link.strip_prefix(job)?.chars().next()).collect()
}

fn text(jobs: Vec<char>) -> String {
    jobs.into_iter().collect()
}

#[test]
fn dependencies_start_first_and_other_jobs_keep_their_order() {
    assert_eq!(text(start_order("zayb".chars(), links("ac ab bc"))), "zcbay");
}

#[test]
fn a_cycle_is_cut_where_it_is_met_and_named_without_the_way_to_it() {
    let graph = "ab bc cb dd";
    assert_eq!(text(start_order("ad".chars(), links(graph))), "cbad");
    assert_eq!(cycles("ad".chars(), links(graph)).map(text).collect::<Vec<_>>(), ["bcb", "dd"]);
}

#[test]
fn the_cycle_through_a_job_takes_its_first_dependency_and_the_last_of_the_others() {
    let through_a = |graph| cycle_through('a', links(graph)).map(text);
    assert_eq!(through_a("ax ab ae bc bd ca da ea").as_deref(), Some("abda"));
    assert_eq!(through_a("aa").as_deref(), Some("aa"));
    assert_eq!(through_a("ab bc cb"), None);
}

#[test]
fn dependents_are_removed_first_and_a_cycle_goes_with_all_that_it_needs() {
    let waves = |graph| removal_waves("abcd".chars(), links(graph)).into_iter().map(text).collect::<Vec<_>>();
    assert_eq!(waves("ba ca cb dx"), ["cd", "b", "a"]);
    assert_eq!(waves("ab bc cb cd"), ["a", "bcd"]);
}

#[test]
fn a_long_chain_needs_no_deep_stack() {
    let order = start_order([50_000_u32], |job| job.checked_sub(1));
    assert!(order.into_iter().eq(0..=50_000));
}

fn any_graph() -> impl Strategy<Value = Vec<Vec<usize>>> {
    vec(vec(0..JOBS, 0..3), JOBS)
}

/// The search of releases 0.1.0 and 0.2.0, whose managers must reject a job with the same words.
fn released_cycle(graph: &[Vec<usize>], root: usize) -> Option<Vec<usize>> {
    let mut reached = BTreeMap::new();
    for &direct in &graph[root] {
        let mut edges = vec![(root, direct)];
        while let Some((from, to)) = edges.pop() {
            if to == root {
                let mut path: Vec<usize> =
                    std::iter::successors(Some(from), |job| reached.get(job).copied()).collect();
                path.reverse();
                path.push(root);
                return Some(path);
            }
            if let std::collections::btree_map::Entry::Vacant(entry) = reached.entry(to) {
                entry.insert(from);
                edges.extend(graph[to].iter().map(|&next| (to, next)));
            }
        }
    }
    None
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_job_starts_once_and_only_a_reported_cycle_puts_it_before_a_dependency(graph in any_graph()) {
        let order = start_order(0..JOBS, |job| graph[job].clone());
        let found: Vec<Vec<usize>> = cycles(0..JOBS, |job| graph[job].clone()).collect();
        let mut sorted = order.clone();
        sorted.sort_unstable();
        prop_assert!(sorted.into_iter().eq(0..JOBS));
        for (position, &job) in order.iter().enumerate() {
            for &dependency in &graph[job] {
                let is_cut = found.iter().any(|cycle| cycle.ends_with(&[job, dependency]));
                prop_assert_ne!(order[..position].contains(&dependency), is_cut);
            }
        }
        for cycle in found {
            prop_assert_eq!(cycle.first(), cycle.last());
            prop_assert!(cycle.windows(2).all(|link| graph[link[0]].contains(&link[1])));
        }
    }

    #[test]
    fn the_cycle_through_a_job_is_the_one_that_released_managers_name(graph in any_graph()) {
        prop_assert_eq!(cycle_through(0, |job: usize| graph[job].clone()), released_cycle(&graph, 0));
    }

    #[test]
    fn without_cycles_a_job_is_removed_in_the_wave_after_its_last_dependent(graph in any_graph()) {
        let earlier = |job: usize| graph[job].iter().copied().filter(move |other| *other < job);
        let waves = removal_waves(0..JOBS, earlier);
        prop_assert_eq!(waves.concat().len(), JOBS);
        let wave_of = |job: usize| waves.iter().position(|wave| wave.contains(&job)).unwrap();
        for job in 0..JOBS {
            let dependents = (0..JOBS).filter(|other| earlier(*other).any(|needed| needed == job));
            prop_assert_eq!(wave_of(job), dependents.map(|other| wave_of(other) + 1).max().unwrap_or(0));
        }
    }
}
