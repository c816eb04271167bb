//! The search against a model that lets every task end that can.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::rng::Rng;
use granary_core::system::{PendingCall, TaskId, WaitGraph, WaitId, WaitingTask};

use super::{Node, Search, search};

const GRAINS: u64 = 5;
type Graphs = BTreeMap<GrainName, WaitGraph>;

fn name(at: u64) -> GrainName {
    GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(&at.to_string()).unwrap())
}

/// Tasks that await newer tasks, queued tasks and stuck messages, so that every cycle has a held call.
fn world(rng: &mut Rng) -> Graphs {
    let mut tasks: Vec<(GrainName, WaitingTask)> = Vec::new();
    for id in 0..4 + rng.below(12) {
        let (grain, is_held) = (name(rng.below(GRAINS)), rng.below(4) == 0);
        let mut task = WaitingTask {
            id: TaskId(id),
            holds_back: !is_held && rng.below(2) == 0,
            held_since_ms: is_held.then(|| rng.below(3)),
            callers: Vec::new(),
            calls: Vec::new(),
        };
        let (number, since_ms) = (id + 1, rng.below(3));
        let parent = tasks.get_mut(rng.below(id + 2) as usize);
        if let Some((caller, parent)) = parent.filter(|(_, parent)| parent.held_since_ms.is_none()) {
            let (callee, is_stuck) = (grain.clone(), false);
            parent.calls.push(PendingCall {
                number,
                callee,
                since_ms,
                is_stuck,
            });
            task.callers.push((
                caller.clone(),
                WaitId {
                    task: parent.id,
                    number,
                },
            ));
        }
        if !is_held && rng.below(3) == 0 {
            let (callee, is_stuck) = (name(rng.below(GRAINS)), rng.below(4) > 0);
            task.calls.push(PendingCall {
                number: 0,
                callee,
                since_ms,
                is_stuck,
            });
        }
        tasks.push((grain, task));
    }
    let mut graph = || WaitGraph {
        tasks: Vec::new(),
        held_senders: (0..GRAINS).filter(|_| rng.below(4) > 0).map(name).collect(),
    };
    let mut graphs: Graphs = (0..GRAINS).map(|at| (name(at), graph())).collect();
    tasks
        .into_iter()
        .for_each(|(grain, task)| graphs.get_mut(&grain).unwrap().tasks.push(task));
    graphs
}

/// Lets every task end that can, and returns the others.
fn never_ending(graphs: &Graphs) -> BTreeSet<TaskId> {
    let all = || {
        graphs
            .iter()
            .flat_map(|(grain, graph)| graph.tasks.iter().map(move |task| (grain, task)))
    };
    let mut left: BTreeSet<TaskId> = all().map(|(_, task)| task.id).collect();
    loop {
        let is_pinned = |grain: &GrainName| {
            graphs[grain]
                .tasks
                .iter()
                .any(|it| it.holds_back && left.contains(&it.id))
        };
        let can_end = |(grain, task): &Node<'_>| {
            let is_child = |it: &WaitingTask| it.callers.iter().any(|(_, wait)| wait.task == task.id);
            let waits = (task.held_since_ms.is_some() && is_pinned(grain))
                || task.calls.iter().any(|call| {
                    call.is_stuck && graphs[&call.callee].held_senders.contains(grain) && is_pinned(&call.callee)
                })
                || all().any(|(_, other)| is_child(other) && left.contains(&other.id));
            left.contains(&task.id) && !waits
        };
        match all().find(can_end).map(|(_, task)| task.id) {
            Some(id) => left.remove(&id),
            None => return left,
        };
    }
}

/// Searches as a host does, with only the graphs that it is asked for.
fn cycle(graphs: &Graphs, grain: &GrainName, held: Result<TaskId, &GrainName>) -> Option<Vec<(GrainName, TaskId)>> {
    let mut known = Graphs::new();
    loop {
        match search(grain, held, &known) {
            Search::Cycle(path) => return Some(path),
            Search::Needs(grains) if grains.is_empty() => return None,
            Search::Needs(grains) => known.extend(grains.into_iter().map(|it| (it.clone(), graphs[&it].clone()))),
        }
    }
}

#[test]
fn exactly_the_tasks_that_could_never_end_have_a_cycle() {
    let (mut rng, mut longest, mut free) = (Rng::new(1), 0, 0);
    for round in 0..3000 {
        let graphs = world(&mut rng);
        let (stuck, mut found) = (never_ending(&graphs), false);
        for (grain, graph) in &graphs {
            for held in graph.tasks.iter().map(|task| Ok(task.id)).chain(graphs.keys().map(Err)) {
                let path = cycle(&graphs, grain, held).unwrap_or_default();
                assert!(
                    path.iter().all(|(_, id)| stuck.contains(id)),
                    "round {round}: {path:?} can end"
                );
                (found, longest) = (found || !path.is_empty(), longest.max(path.len()));
            }
        }
        assert_eq!(found, !stuck.is_empty(), "round {round}: {graphs:#?}");
        free += u32::from(!found);
    }
    assert!(longest >= 5 && (500..2500).contains(&free), "{longest} {free}");
}

#[test]
fn only_the_newest_call_of_a_cycle_fails() {
    let pin = |at: u64| WaitingTask {
        id: TaskId(at),
        holds_back: true,
        held_since_ms: None,
        callers: Vec::new(),
        calls: vec![PendingCall {
            number: 1,
            callee: name((at + 1) % 3),
            since_ms: [5, 9, 7][at as usize],
            is_stuck: true,
        }],
    };
    let graphs = (0..3)
        .map(|at| {
            (
                name(at),
                WaitGraph {
                    tasks: vec![pin(at)],
                    held_senders: (0..3).map(name).collect(),
                },
            )
        })
        .collect();
    let fails = [0, 1, 2].map(|at| cycle(&graphs, &name((at + 1) % 3), Err(&name(at))).is_some());
    assert_eq!(fails, [false, true, false]);
}
