//! Finds calls that wait for an upgrade which in turn waits for them, and tasks that wait for each other.
//!
//! A task waits for its calls. A *held* call needs its callee's new code, so it waits for the tasks that pin that grain.
//! Each attempt of a held call makes its host collect the [`WaitGraph`]s on the way and [`search`] them. Of the held
//! calls in a cycle only the newest finds it, so one failure breaks it. Attempts go on until then, also after a crash.
//!
//! The graphs are read at different times. A cycle stays as it is, so only one that is just dissolving can be misjudged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::id::GrainName;
use granary_core::system::{Held, SystemWork, TaskId, WaitGraph, WaitId, WaitingTask};

/// Tasks that an error names.
const SHOWN: usize = 8;

/// The result of a [`search`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Search {
    /// The call has to fail. These tasks wait for each other in this order, from the one that holds the upgrade back.
    Cycle(Vec<(GrainName, TaskId)>),
    /// No cycle is known. Search again with the graphs of these grains, if there are any.
    Needs(BTreeSet<GrainName>),
}

/// A held call, ordered by age. All messages between two grains are one, since the first holds up the others.
type Edge<'a> = (u64, &'a GrainName, Result<TaskId, &'a GrainName>);
type Node<'a> = (&'a GrainName, &'a WaitingTask);

/// The request with which `grain` breaks a cycle through `held`, and its explanation. Otherwise the grains whose graphs are
/// needed to go on, if there are any.
pub fn remedy(
    grain: &GrainName,
    held: &Held,
    graphs: &BTreeMap<GrainName, WaitGraph>,
) -> Result<(SystemWork, Arc<str>), BTreeSet<GrainName>> {
    let mut own = graphs.get(grain).into_iter().flat_map(|graph| &graph.tasks);
    if let Some(task) = own.find(|task| Ok(task.id) == key_of(held) && task.held_since_ms.is_none()) {
        return search_waits((grain, task), graphs);
    }
    match search(grain, key_of(held), graphs) {
        Search::Needs(needed) => Err(needed),
        Search::Cycle(cycle) => {
            let detail: Arc<str> = describe(grain, &cycle).into();
            Ok((SystemWork::BreakCycle(held.clone(), detail.clone()), detail))
        }
    }
}

/// Looks for a task that `origin` waits for, and that waits for `origin`.
fn search_waits<'a>(
    origin: Node<'a>,
    graphs: &'a BTreeMap<GrainName, WaitGraph>,
) -> Result<(SystemWork, Arc<str>), BTreeSet<GrainName>> {
    let mut walk = Walk::new(graphs);
    walk.enter(origin, None);
    for at in 0.. {
        let Some(&((here, task), _)) = walk.reached.get(at) else {
            break;
        };
        for call in &task.calls {
            let wait = WaitId {
                task: task.id,
                number: call.number,
            };
            match walk.started.get(&(here, wait)).copied() {
                Some((grain, callee)) if (grain, callee.id) == (origin.0, origin.1.id) => {
                    let detail: Arc<str> =
                        format!("these tasks would wait for each other: {}", listed(&walk.path(at))).into();
                    return Ok((SystemWork::BreakWait((here.clone(), wait), detail.clone()), detail));
                }
                Some(child) => walk.enter(child, Some(at)),
                None => _ = walk.graph(&call.callee),
            }
        }
    }
    Err(walk.missing)
}

/// Looks for a cycle through a call that `grain` holds, in which that is the newest held call. The call is a queued
/// task, or else the next message of a sender.
pub fn search(grain: &GrainName, held: Result<TaskId, &GrainName>, graphs: &BTreeMap<GrainName, WaitGraph>) -> Search {
    let mut walk = Walk::new(graphs);
    let Some(origin) = walk.edge(grain, held) else {
        return Search::Needs(walk.missing);
    };
    walk.enter_pins(grain, None);
    for at in 0.. {
        let Some(&((here, task), _)) = walk.reached.get(at) else {
            break;
        };
        let mut held = BTreeSet::new();
        held.extend(task.held_since_ms.map(|_| (here, Ok(task.id))));
        for call in &task.calls {
            let wait = WaitId {
                task: task.id,
                number: call.number,
            };
            match walk.started.get(&(here, wait)).copied() {
                Some(child) => walk.enter(child, Some(at)),
                None if walk
                    .graph(&call.callee)
                    .is_some_and(|it| call.is_stuck && it.held_senders.contains(here)) =>
                {
                    _ = held.insert((&call.callee, Err(here)))
                }
                None => {}
            }
        }
        for (callee, what) in held {
            match walk.edge(callee, what) {
                Some(edge) if edge == origin => return Search::Cycle(walk.path(at)),
                Some(edge) if edge < origin => walk.enter_pins(callee, Some(at)),
                _ => {}
            }
        }
    }
    Search::Needs(walk.missing)
}

/// A breadth-first search over tasks.
struct Walk<'a> {
    graphs: &'a BTreeMap<GrainName, WaitGraph>,
    /// The task that each call has started.
    started: BTreeMap<(&'a GrainName, WaitId), Node<'a>>,
    /// When the newest stuck call from one grain to another was made.
    stuck: BTreeMap<(&'a GrainName, &'a GrainName), u64>,
    /// Each task with the index of the one that waits for it.
    reached: Vec<(Node<'a>, Option<usize>)>,
    seen: BTreeSet<(&'a GrainName, Option<TaskId>)>,
    missing: BTreeSet<GrainName>,
}

impl<'a> Walk<'a> {
    fn new(graphs: &'a BTreeMap<GrainName, WaitGraph>) -> Walk<'a> {
        let (mut started, mut stuck) = (BTreeMap::new(), BTreeMap::new());
        for (grain, graph) in graphs {
            for task in &graph.tasks {
                started.extend(
                    task.callers
                        .iter()
                        .map(|(caller, wait)| ((caller, *wait), (grain, task))),
                );
                for call in task.calls.iter().filter(|call| call.is_stuck) {
                    let newest = stuck.entry((grain, &call.callee)).or_insert(0);
                    *newest = call.since_ms.max(*newest);
                }
            }
        }
        Walk {
            graphs,
            started,
            stuck,
            reached: Vec::new(),
            seen: BTreeSet::new(),
            missing: BTreeSet::new(),
        }
    }

    fn graph(&mut self, grain: &GrainName) -> Option<&'a WaitGraph> {
        let graph = self.graphs.get(grain);
        self.missing.extend(graph.is_none().then(|| grain.clone()));
        graph
    }

    fn edge(&mut self, callee: &'a GrainName, what: Result<TaskId, &'a GrainName>) -> Option<Edge<'a>> {
        let since_ms = match what {
            Ok(id) => {
                self.graph(callee)?
                    .tasks
                    .iter()
                    .find(|task| task.id == id)?
                    .held_since_ms?
            }
            Err(sender) => *self.graph(sender).and_then(|_| self.stuck.get(&(sender, callee)))?,
        };
        Some((since_ms, callee, what))
    }

    fn enter_pins(&mut self, grain: &'a GrainName, from: Option<usize>) {
        if let Some(graph) = self.graph(grain).filter(|_| self.seen.insert((grain, None))) {
            let pins = graph.tasks.iter().filter(|task| task.holds_back);
            pins.for_each(|task| self.enter((grain, task), from));
        }
    }

    fn enter(&mut self, node: Node<'a>, from: Option<usize>) {
        if self.seen.insert((node.0, Some(node.1.id))) {
            self.reached.push((node, from));
        }
    }

    fn path(&self, last: usize) -> Vec<(GrainName, TaskId)> {
        let indexes = std::iter::successors(Some(last), |at| self.reached[*at].1);
        let mut path: Vec<_> = indexes
            .map(|at| self.reached[at].0)
            .map(|(grain, task)| (grain.clone(), task.id))
            .collect();
        path.reverse();
        path
    }
}

/// What [`search`] needs to know of a held call.
pub fn key_of(held: &Held) -> Result<TaskId, &GrainName> {
    held.as_ref().copied().map_err(|batch| &batch.sender.grain)
}

/// Says why a call that `grain` holds has to fail.
fn describe(grain: &GrainName, cycle: &[(GrainName, TaskId)]) -> String {
    format!(
        "the call needs the new revision of {grain}, whose upgrade waits for it: {}",
        listed(cycle)
    )
}

fn listed(cycle: &[(GrainName, TaskId)]) -> String {
    let mut tasks: Vec<_> = cycle
        .iter()
        .map(|(grain, id)| format!("task {id} of {grain}"))
        .collect();
    if tasks.len() > SHOWN {
        tasks.splice(SHOWN - 1..tasks.len() - 1, ["…".to_owned()]);
    }
    tasks.join(" → ")
}

#[cfg(test)]
mod tests;
