//! What guests do to their rows, and how a turn claims the unique values that it needs.

use std::sync::Arc;

use granary_core::system::{Contest, Stance, UniqueValue};
use granary_grain::rows::claims::Claims;

use super::activations::Reply;
use super::history::{Version, unique_values};
use super::plans::{grain_of, unique_index};
use super::rounds::Round;
use super::world::World;
use crate::rows::layout::{IndexId, Members};
use crate::rows::page::{HostPage, Range};
use crate::rows::rules::Rule;

/// So few that grains often want the same.
const VALUES: usize = 3;

pub(super) struct Turn {
    pub(super) claims: Claims,
    revision: usize,
    json: Arc<str>,
    /// The values that it has yet to claim, as by several calls of `claim`.
    batches: Vec<Vec<UniqueValue>>,
    /// The values that it is claiming.
    values: Vec<UniqueValue>,
    check: Option<Check>,
}

/// One attempt to show that nobody else has the values.
struct Check {
    round: u64,
    /// How many values are free.
    done: usize,
    scan: Option<Round<HostPage>>,
    rivals: Option<Vec<usize>>,
    pending: Option<Reply>,
}

enum Progress {
    Running,
    Free,
    Taken,
}

impl World {
    /// Begins a turn that changes some fields. It ends at once unless it needs new unique values.
    pub(super) fn write(&mut self, ballot: u64, changes_unique: bool) {
        self.clear_leftovers(ballot);
        let (upgrades, is_new_on_old_code) = (self.chance(4), self.chance(8));
        let state = self.state(ballot).filter(|it| it.exists());
        let revision = match state {
            Some(state) if !upgrades => state.revision,
            None if is_new_on_old_code => 0,
            _ => self.deployed,
        };
        let old = state.and_then(Version::json).cloned();
        let members = old.as_deref().and_then(Members::of).unwrap_or_default();
        let mut field = |name: &str, odds: usize| match members.get(name) {
            Some(json) if !self.chance(odds) => json.get().to_owned(),
            _ => self.below(3).to_string(),
        };
        // No index has `z`. It tells versions apart, although not always.
        let mut json = format!(r#"{{"x":{},"y":{},"z":{}"#, field("x", 2), field("y", 3), field("z", 2));
        if revision == 3 {
            json += &format!(r#","w":{}"#, field("w", 3));
        }
        let unique = match changes_unique {
            true => format!("{:?}", Vec::from_iter((0..VALUES).filter(|_| self.chance(4)))),
            false => members.get("u").map_or("[]", |json| json.get()).to_owned(),
        };
        if revision == 0 || self.chance(10) {
            return self.commit_memory(ballot, revision, None);
        }
        let is_stepwise = self.chance(4);
        self.begin_turn(ballot, revision, &format!(r#"{json},"u":{unique}}}"#), is_stepwise);
    }

    pub(super) fn begin_turn(&mut self, ballot: u64, revision: usize, json: &str, is_stepwise: bool) {
        let state = self.state(ballot);
        let (held, mut values) = (
            state.map(Version::unique_values).unwrap_or_default(),
            unique_values(json),
        );
        values.retain(|value| !held.contains(value));
        if values.is_empty() {
            return self.commit_memory(ballot, revision, Some(json.into()));
        }
        let batches = values.chunks(if is_stepwise { 1 } else { VALUES });
        self.activation(ballot).turn = Some(Turn {
            claims: Claims::default(),
            revision,
            json: json.into(),
            batches: batches.map(<[_]>::to_vec).collect(),
            values: Vec::new(),
            check: None,
        });
    }

    /// One step of an activation's running turn.
    pub(super) fn continue_turn(&mut self, ballot: u64) {
        // Its own claims are not contested meanwhile: it asks only other grains.
        let Some(mut turn) = self.activation(ballot).turn.take() else {
            return;
        };
        if turn.values.is_empty() {
            if turn.batches.is_empty() {
                return self.commit_memory(ballot, turn.revision, Some(turn.json));
            }
            turn.values = turn.batches.remove(self.below(turn.batches.len()));
            assert!(turn.claims.want(turn.values.clone()));
            self.commit_wanted(ballot, turn.claims.wanted());
        } else if let Some(check) = &mut turn.check {
            match self.check(self.activations[&ballot].grain, &turn.values[check.done], check) {
                Progress::Running => {}
                Progress::Free if check.done + 1 < turn.values.len() => check.done += 1,
                Progress::Free => {
                    let round = if Rule::Rounds.holds() {
                        check.round
                    } else {
                        turn.claims.round()
                    };
                    if turn.claims.pass(round, &turn.values) {
                        turn.values.clear();
                    }
                    turn.check = None;
                }
                // The guest catches the error, and carries on without any value.
                Progress::Taken if !turn.batches.is_empty() => {
                    turn.claims.give_up(&std::mem::take(&mut turn.values));
                    (turn.json, turn.check) = (r#"{"x":0,"y":0,"w":0,"u":[]}"#.into(), None);
                }
                Progress::Taken => return,
            }
        } else if self.activations[&ballot].is_durable() || !Rule::DurableAnnouncement.holds() {
            turn.check = Some(Check {
                round: turn.claims.round(),
                done: 0,
                scan: None,
                rivals: None,
                pending: None,
            });
        }
        self.activation(ballot).turn = Some(turn);
    }

    fn check(&mut self, grain: usize, value: &UniqueValue, check: &mut Check) -> Progress {
        let Some(rivals) = &mut check.rivals else {
            return self.find_rivals(grain, value, check);
        };
        let Some(&rival) = rivals.last() else {
            check.rivals = None;
            return Progress::Free;
        };
        let contest = Contest {
            value: value.clone(),
            has_priority: grain < rival,
        };
        let Some(reply) = self.ask(rival, Some(&contest), &mut check.pending) else {
            return Progress::Running;
        };
        if reply
            .state
            .is_some_and(|id| self.history.versions[id].unique_values().contains(value))
        {
            return Progress::Taken;
        }
        rivals.pop_if(|_| reply.stance == Stance::Clear);
        Progress::Running
    }

    fn find_rivals(&mut self, grain: usize, value: &UniqueValue, check: &mut Check) -> Progress {
        let range = Range::prefix(IndexId::of(value).unwrap().1);
        let scan = check.scan.get_or_insert_with(|| Round::new(self.some_stage()));
        if !scan.step(self, |_, host| {
            host.store.scan(unique_index(), &range, usize::MAX, true)
        }) {
            return Progress::Running;
        }
        let Some(page) = check.scan.take().and_then(|scan| scan.merge(&range)) else {
            return Progress::Running;
        };
        if page.rows.iter().any(|row| grain_of(&row.entry.key().unwrap()) != grain) {
            return Progress::Taken;
        }
        let rivals = page.open.iter().chain(&page.wanting).map(grain_of);
        check.rivals = Some(rivals.filter(|rival| *rival != grain).collect());
        Progress::Running
    }
}
