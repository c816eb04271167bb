//! Grains that a task holds back on an old revision, and the calls that wait for their new code.

use std::collections::BTreeSet;

use crate::Fault;
use crate::call::Failure;
use crate::testing::Host;
use crate::testing::catalog::{Catalog, Known};
use crate::testing::kind::GrainKind;
use crate::testing::name::GrainName;
use crate::testing::turn::failure;

use super::Waiting;
use super::table::{self, Record, Stage, Table, WaitId};

impl Host {
    /// Upgrades a grain unless a task holds it back, and starts the tasks again that waited at restart points.
    pub(in crate::testing) fn upgrade_with_tasks(&self, grain: &GrainName, kind: GrainKind) -> Result<(), Fault> {
        let catalog = &self.place().catalog;
        let mut known = catalog.known();
        known.tasks.pinned.remove(grain);
        if let Some(why) = known.tasks.pin(grain) {
            known.tasks.pinned.insert(grain.clone());
            return Err(Fault {
                code: Some("held_back".to_owned()),
                ..Fault::state(why)
            });
        }
        known.release(grain);
        drop(known);
        self.upgrade_state(grain, kind)?;
        self.memories.borrow_mut().remove(grain);
        for task in catalog
            .known()
            .tasks
            .running
            .values_mut()
            .filter(|task| task.grain == *grain)
        {
            let renamed = kind.former_names.iter().find(|(former, _)| *former == task.method);
            task.method = renamed.map_or(task.method.as_str(), |(_, current)| current).to_owned();
            if let Some((point, args)) = task.restart() {
                task.stage = Stage::Queued(args.clone());
                task.waits
                    .retain(|number, wait| *number == point && matches!(wait.what, Waiting::Sleep(_)));
                task.is_ready = task.waits.is_empty();
                task.consumed.clear();
            }
        }
        Ok(())
    }

    /// A grain whose state then fails to load stays on its revision, as after [`Host::upgrade`].
    pub(super) fn upgrade_if_unpinned(&self, grain: &GrainName) -> bool {
        let current = self.place().catalog.known().types.get(&grain.grain_type).copied();
        current.is_some_and(|kind| self.upgrade_with_tasks(grain, kind).is_ok())
    }
}

impl Catalog {
    /// The revision that a task keeps the grain from.
    pub(in crate::testing) fn awaited_kind(&self, grain: &GrainName) -> Option<GrainKind> {
        let known = self.known();
        let current = known.types.get(&grain.grain_type).copied();
        current.filter(|_| known.tasks.pinned.contains(grain))
    }
}

impl Known {
    /// Lets the messages and tasks run that have waited for a grain's new code.
    pub(super) fn release(&mut self, grain: &GrainName) {
        self.agenda.held.retain(|_, to| to != grain);
        for task in self.tasks.running.values_mut().filter(|task| task.grain == *grain) {
            task.is_ready |= std::mem::take(&mut task.awaits_upgrade);
        }
    }

    /// The failure of a task's call that needs the new code of `grain`, if that upgrade is waiting for the task.
    pub(in crate::testing) fn upgrade_deadlock(&self, grain: &GrainName, (caller, _): WaitId) -> Option<Failure> {
        let pins = |grain| self.tasks.pins(grain).map(|(number, _)| number);
        let (mut next, mut seen): (Vec<u64>, _) = (pins(grain).collect(), BTreeSet::new());
        while let Some(number) = next.pop() {
            if number == caller {
                let id = table::id(caller);
                let why = format!("the call needs the new revision of {grain}, whose upgrade waits for its task {id}");
                return Some(failure("deadlock", &why));
            }
            let Some(task) = self.tasks.running.get(&number).filter(|_| seen.insert(number)) else {
                continue;
            };
            let is_pending = |(by, wait): &WaitId| *by == number && task.waits.contains_key(wait);
            let children = (self.tasks.running.iter()).filter(|(_, child)| child.parents.iter().any(is_pending));
            next.extend(children.map(|(number, _)| *number));
            let held = self.agenda.held_waits().filter(|(_, wait)| is_pending(wait));
            let upgrades = held.map(|(to, _)| to).chain(task.awaits_upgrade.then_some(&task.grain));
            next.extend(upgrades.flat_map(pins));
        }
        None
    }
}

impl Table {
    fn pins<'t>(&'t self, grain: &'t GrainName) -> impl Iterator<Item = (u64, &'t Record)> {
        let pins = |task: &Record| !matches!(task.stage, Stage::Queued(_)) && task.restart().is_none();
        self.of(grain).filter(move |(_, task)| pins(task))
    }

    /// Why a grain cannot be upgraded now.
    fn pin(&self, grain: &GrainName) -> Option<String> {
        let (number, task) = self.pins(grain).next()?;
        let (id, method) = (table::id(number), &task.method);
        Some(format!(
            "task {id} (`{method}`) keeps {grain} on its revision until it ends or reaches a restart point"
        ))
    }
}
