//! A grain's row and its claims on unique values: what is committed when, and what rivals hear.
//!
//! **Not here:** several grains and their replicas (the model in `granary_protocol::rows`).

use granary_core::system::{Contest, Encoding, Row, RowReply, Stance, SystemState, SystemWork, UniqueValue};

use super::*;
use crate::rows::claims::Claims;

/// The token of a request for a seal.
const SEAL: u64 = 99;

/// One grain with a log, which a new activation can take over.
struct Grain {
    machine: Activation,
    now: Now,
    stored: Loaded,
    /// While set, a load does not end.
    is_loading_slowly: bool,
    log: Vec<String>,
}

fn value(name: &str) -> UniqueValue {
    name.as_bytes().into()
}

fn row(json: &str) -> Row {
    Row {
        shape: 1,
        json: Some(json.into()),
        table_version: Some(1),
        ..Row::default()
    }
}

/// A row's JSON, and then what it wants.
fn show(row: Option<&Arc<Row>>) -> String {
    let Some(row) = row else { return "no row".into() };
    let wanted = row.wanted.iter().map(|it| format!(" +{}", String::from_utf8_lossy(it)));
    format!("{}{}", row.json.as_deref().unwrap_or("null"), String::from_iter(wanted))
}

impl Grain {
    fn new(durability: Durability) -> Grain {
        Grain {
            machine: Activation::new(durability, Limits::default()),
            now: Now::default(),
            stored: Loaded {
                revision: Revision(1),
                durability,
                ..Loaded::default()
            },
            is_loading_slowly: false,
            log: Vec::new(),
        }
    }

    /// A grain whose first commit is durable, and has the row `old`.
    fn with_row(durability: Durability) -> Grain {
        let mut grain = Grain::new(durability);
        grain.call(1);
        grain.end_with("old");
        grain.sync();
        grain.log.clear();
        grain
    }

    /// Another activation takes over, with everything that is in the log.
    fn restart(&mut self) {
        self.machine = Activation::new(self.stored.durability, Limits::default());
        (self.now.durable, self.stored.seed) = (self.stored.lsn, self.stored.seed + 1);
        self.log.clear();
    }

    fn input(&mut self, input: Input) {
        let mut out = Vec::new();
        self.machine.handle(self.now, input, &mut out);
        for output in out {
            match output {
                Output::Load if self.is_loading_slowly => {}
                Output::Load => self.load(),
                Output::Run(request) => self.log.push(format!("run {}", request.token.0)),
                Output::Upgrade => self.log.push("upgrade".into()),
                Output::Commit(order) => self.commit(&order),
                Output::Answer { token, .. } if token.0 == SEAL => self.log.push("sealed".into()),
                // Tokens from 100 on are those of requests for the row.
                Output::Answer { token, reply, .. } if token.0 >= 100 => {
                    assert_eq!(reply.rests_on, RestsOn::State, "a quorum has to confirm it");
                    let reply = RowReply::from_bytes(&reply.result.unwrap()).unwrap();
                    self.log
                        .push(format!("{}: {}", reply.stance.as_str(), show(reply.row.as_ref())));
                }
                _ => {}
            }
        }
    }

    fn load(&mut self) {
        let system = self.stored.system.clone();
        self.input(Input::Loaded(Loaded { system, ..self.stored }));
    }

    fn commit(&mut self, order: &CommitOrder) {
        assert_eq!(order.seq, self.stored.seq.next());
        let row = order.system.row().map(|row| format!(": {}", show(row)));
        self.log.push(format!("{:?}{}", order.makes, row.unwrap_or_default()));
        if order.makes == Makes::Deletion {
            self.stored.system = SystemState::default();
        }
        self.stored.system.apply(order.system.clone());
        self.stored.exists = matches!(order.makes, Makes::Changes | Makes::SystemOnly);
        (self.stored.seq, self.stored.lsn) = (order.seq, Lsn(order.seq.0));
        let lsn = self.stored.lsn;
        self.input(Input::Appended { lsn, bytes: 100 });
    }

    fn call(&mut self, token: u64) {
        self.input(Input::Arrive(Box::new(request(token))));
    }

    fn send(&mut self, token: u64, work: Work) {
        self.input(Input::Arrive(Box::new(Request { work, ..request(token) })));
    }

    fn want(&mut self, names: &[&str]) {
        self.input(Input::Want(names.iter().map(|name| value(name)).collect()));
    }

    fn contest(&mut self, name: &str, has_priority: bool) {
        let value = value(name);
        let work = SystemWork::ReadRow(Some(Contest { value, has_priority }));
        self.send(100, Work::System(work.into()));
    }

    fn claims(&mut self) -> &mut Claims {
        self.machine.claims().unwrap().0
    }

    fn end(&mut self, end: TurnEnd) {
        self.input(Input::Ended { end, seen: Lsn(0) });
    }

    fn end_with(&mut self, json: &str) {
        let mut effects = self.machine.begin_turn();
        effects.row = Some(row(json).into());
        self.machine.stage(effects);
        self.end(TurnEnd::Done(Outcome::Value(b"ok".to_vec())));
    }

    fn fail(&mut self) {
        self.end(TurnEnd::Undone(CallFailure::before(Code::Duplicate, "taken")));
    }

    fn sync(&mut self) {
        self.now.durable = self.stored.lsn;
        self.input(Input::Durable);
    }

    fn row_id(&self) -> u64 {
        self.stored.system.row().unwrap().id
    }

    #[track_caller]
    fn expect(&mut self, log: &[&str]) {
        assert_eq!(std::mem::take(&mut self.log), log);
    }
}

#[test]
fn a_commit_carries_the_row_if_it_has_changed_or_is_the_activation_s_first() {
    let mut grain = Grain::with_row(Durability::Committed);
    let old = grain.row_id();
    grain.call(2);
    grain.end_with("old");
    grain.expect(&["run 2", "Changes"]);
    grain.restart();
    grain.call(3);
    grain.end_with("old");
    assert_eq!(grain.row_id(), old, "it is the same version");
    grain.call(4);
    grain.end_with("new");
    assert_ne!(grain.row_id(), old);
    grain.expect(&["run 3", "Changes: old", "run 4", "Changes: new"]);
}

#[test]
fn a_turn_announces_each_value_once_and_its_commit_ends_that() {
    let mut grain = Grain::with_row(Durability::Committed);
    let mut ids = BTreeSet::from([grain.row_id()]);
    grain.call(2);
    grain.want(&["a"]);
    assert!(ids.insert(grain.row_id()));
    grain.want(&["a"]);
    grain.want(&["a", "b"]);
    assert!(ids.insert(grain.row_id()));
    assert_eq!(grain.machine.claims().unwrap().1, Lsn(3), "the check waits for this");
    grain.end_with("old");
    assert!(
        ids.insert(grain.row_id()),
        "no replica may confuse it with the row before"
    );
    grain.expect(&["run 2", "SystemOnly: old +a", "SystemOnly: old +a +b", "Changes: old"]);
    assert!(grain.claims().is_empty());
}

#[test]
fn a_new_grain_whose_claim_fails_leaves_nothing() {
    let mut grain = Grain::new(Durability::Committed);
    grain.call(1);
    grain.want(&["a"]);
    grain.fail();
    grain.expect(&["run 1", "Vacancy: null +a", "Vacancy: no row"]);
    assert!(!grain.machine.exists());
    grain.sync();
    grain.input(Input::Evict);
    grain.expect(&["Deletion"]);
}

#[test]
fn what_a_failed_turn_has_wanted_is_committed_away_before_the_next_turn() {
    let mut grain = Grain::with_row(Durability::Committed);
    grain.call(2);
    grain.call(3);
    grain.want(&["a"]);
    grain.fail();
    grain.expect(&["run 2", "SystemOnly: old +a", "SystemOnly: old", "run 3"]);
    grain.contest("a", false);
    grain.expect(&[]);
    grain.sync();
    grain.expect(&["clear: old"]);
}

#[test]
fn a_running_turn_yields_only_to_a_lower_key_and_only_until_it_has_passed() {
    let mut grain = Grain::with_row(Durability::Committed);
    grain.call(2);
    grain.want(&["a"]);
    grain.sync();
    grain.log.clear();
    let first = grain.claims().round();
    grain.contest("b", true);
    grain.contest("a", false);
    assert_eq!(grain.claims().round(), first);
    grain.contest("a", true);
    grain.expect(&["clear: old +a", "busy: old +a", "clear: old +a"]);
    assert!(!grain.claims().pass(first, &[value("a")]));
    let second = grain.claims().round();
    assert!(grain.claims().pass(second, &[value("a")]));
    grain.contest("a", true);
    grain.expect(&["busy: old +a"]);
}

#[test]
fn a_turn_gives_up_only_the_values_that_have_not_passed() {
    let (mut claims, values) = (Claims::default(), [value("a"), value("b")]);
    assert!(claims.want(values.to_vec()));
    assert!(claims.pass(claims.round(), &values[..1]));
    claims.give_up(&values);
    assert_eq!(
        values.each_ref().map(|it| claims.contest(it, false)),
        [Stance::Busy, Stance::Clear]
    );
    assert!(claims.want(values.to_vec()), "it has to be announced again");
    assert_eq!(values.map(|it| claims.has_passed(&it)), [Some(true), Some(false)]);
}

#[test]
fn a_rival_hears_of_a_row_only_once_it_is_durable_whatever_the_type_promises() {
    for durability in [Durability::Committed, Durability::Relaxed] {
        let mut grain = Grain::with_row(durability);
        grain.call(2);
        grain.end_with("new");
        grain.contest("a", true);
        grain.expect(&["run 2", "Changes: new"]);
        grain.sync();
        grain.expect(&["clear: new"]);
    }
}

#[test]
fn a_new_activation_commits_before_it_gives_up_what_an_earlier_one_has_wanted() {
    let mut grain = Grain::with_row(Durability::Committed);
    grain.call(2);
    grain.want(&["a"]);
    grain.restart();
    grain.contest("a", false);
    grain.expect(&["SystemOnly: old"]);
    grain.sync();
    grain.expect(&["clear: old"]);
}

#[test]
fn a_rival_that_has_arrived_during_the_load_does_not_wait_for_a_turn() {
    let mut grain = Grain::with_row(Durability::Committed);
    grain.call(2);
    grain.want(&["a"]);
    grain.restart();
    grain.is_loading_slowly = true;
    // The call is repeated. Its turn will wait for the rival, which must not wait for it in turn.
    grain.call(2);
    grain.contest("a", true);
    grain.load();
    grain.sync();
    grain.expect(&["SystemOnly: old", "run 2", "clear: old"]);
}

#[test]
fn a_failed_upgrade_ends_its_claims() {
    let mut grain = Grain::with_row(Durability::Committed);
    grain.now.target = Revision(2);
    grain.send(2, Work::Upgrade);
    grain.want(&["a"]);
    grain.sync();
    grain.contest("a", false);
    grain.expect(&["upgrade", "SystemOnly: old +a", "busy: old +a"]);
    grain.input(Input::Upgraded(UpgradeEnd::Failed(CallFailure::before(
        Code::Duplicate,
        "taken",
    ))));
    grain.contest("a", false);
    grain.sync();
    grain.expect(&["SystemOnly: old", "clear: old"]);
}

#[test]
fn an_ousted_turn_can_neither_announce_nor_pass() {
    let mut grain = Grain::with_row(Durability::Committed);
    grain.call(2);
    grain.input(Input::Oust);
    grain.want(&["a"]);
    grain.expect(&["run 2"]);
    assert!(grain.machine.claims().is_none());
}

#[test]
fn a_deletion_leaves_a_vacancy_while_a_row_is_in_flight() {
    let mut grain = Grain::with_row(Durability::Committed);
    grain.call(2);
    grain.end_with("new");
    grain.send(3, Work::Delete);
    grain.expect(&["run 2", "Changes: new", "Vacancy: no row"]);
    let mut grain = Grain::with_row(Durability::Committed);
    grain.send(2, Work::Delete);
    grain.expect(&["Deletion"]);
}

#[test]
fn a_seal_commits_and_no_fence_takes_a_repeated_row_for_a_new_one() {
    let mut grain = Grain::with_row(Durability::Committed);
    let version = |grain: &Grain| grain.stored.system.row().unwrap().table_version;
    assert_eq!(version(&grain), Some(1));
    grain.restart();
    grain.send(SEAL, Work::System(SystemWork::Seal.into()));
    grain.expect(&["SystemOnly: old"]);
    assert_eq!(version(&grain), None);
    grain.call(3);
    grain.end_with("new");
    grain.call(4);
    grain.want(&["a"]);
    assert_eq!(version(&grain), None);
}

#[test]
fn the_seal_of_an_absent_grain_is_durable_before_its_reply_and_leaves_nothing() {
    for durability in [Durability::Committed, Durability::Relaxed] {
        let mut grain = Grain::new(durability);
        grain.send(SEAL, Work::System(SystemWork::Seal.into()));
        grain.expect(&["Vacancy"]);
        grain.sync();
        grain.input(Input::Evict);
        grain.expect(&["sealed", "Deletion"]);
    }
}
