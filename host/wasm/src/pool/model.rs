//! Runs any bytes as turns of a few grains that share instances, and compares them with plain byte arrays. For the
//! property test and the fuzz target.
//!
//! The guest declares a stack that covers its data and reaches beyond its initial memory, as a hostile module may.

use std::sync::{Arc, LazyLock};

use granary_core::codec::Reader;
use granary_core::commit::Delta;
use granary_core::id::ModuleHash;
use granary_core::page::PAGE_SIZE;
use wasm_encoder::{
    BlockType, CodeSection, ConstExpr, DataSection, ExportKind, ExportSection, Function, FunctionSection,
    GlobalSection, GlobalType, MemArg, MemArgTarget, MemorySection, MemoryType, TypeSection, ValType,
};

use super::{Occupant, Parked, Pool, Undo};
use crate::describe::Listener;
use crate::snapshot::{Choice, SnapshotConfig, Tracker, Tracking};
use crate::{Engine, Instance, Module, WasmConfig};

const WASM_PAGE: usize = 1 << 16;
const MINIMUM: usize = 2 * WASM_PAGE;
const MAXIMUM: usize = 8 * WASM_PAGE;
/// The first page holds only the arguments and the result, and is zero between turns.
const STACK: std::ops::Range<usize> = PAGE_SIZE..3 * WASM_PAGE;
const INITIAL_GLOBALS: [u128; 2] = [4 * PAGE_SIZE as u128, 7];
/// Where the base image has bytes of [`BASE_BYTE`].
const DATA: [std::ops::Range<usize>; 2] = [9_000..14_000, 70_000..80_000];
const BASE_BYTE: u8 = 0xf0;
const GRAINS: usize = 4;
/// The most steps of a run.
const STEPS: usize = 256;

struct Host {
    engine: Arc<Engine>,
    module: Arc<Module>,
    trackings: [Arc<Tracking>; 2],
}

static HOST: LazyLock<Host> = LazyLock::new(|| {
    let config = WasmConfig {
        memory_limit: MAXIMUM,
        max_instances: 256,
        ..WasmConfig::default()
    };
    let engine = Engine::new(&config).expect("this machine can run guests");
    let tracking = |choice| {
        // Few copies and quick cooling bring pages into every state within a few turns.
        let config = SnapshotConfig {
            choice,
            hot_bytes: 6 * PAGE_SIZE,
            quiet_commits: 2,
        };
        Tracking::new(&config, engine.slab().range()).expect("neither choice needs userfaultfd")
    };
    Host {
        trackings: [Choice::Auto, Choice::Compare].map(tracking),
        module: engine.compile(ModuleHash([0; 32]), &guest()).expect("a valid module"),
        engine,
    }
});

/// A grain's memory and globals.
#[derive(Clone)]
struct State {
    memory: Vec<u8>,
    globals: [u128; 2],
}

enum Residence {
    Stored,
    Parked(Parked),
    Running(Box<(Instance, Occupant)>),
}

struct Grain {
    /// The high four bits of every byte that the grain writes.
    marker: u8,
    residence: Residence,
    expected: State,
    /// The commits so far, and the state that they make.
    deltas: Vec<Delta>,
    committed: State,
    /// Whether the last undo has failed for a forgotten page.
    wants_copies: bool,
    undone: usize,
}

/// What a run has exercised.
#[derive(Default)]
pub(crate) struct Coverage {
    /// Turns in an instance that was used before.
    pub(crate) reused: usize,
    /// Turns that were undone in place.
    pub(crate) undone: usize,
}

/// Runs eight bytes per step, with each way of tracking.
pub(crate) fn run(bytes: &[u8]) -> Coverage {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime without drivers");
    let mut coverage = Coverage::default();
    for tracking in &HOST.trackings {
        let pool = Pool::new(&HOST.engine, tracking);
        if let Ok(parked) = Parked::decode(&mut Reader::new(bytes)) {
            // It may be refused, and must leave nothing behind.
            let _ = pool.unpark(&HOST.module, parked);
        }
        let mut grains: Vec<Grain> = (1..=GRAINS).map(|number| Grain::new(number as u8)).collect();
        for step in bytes.as_chunks::<8>().0.iter().take(STEPS) {
            let grain = &mut grains[usize::from(step[0]) % GRAINS];
            let vacant = pool.vacant();
            let mut running = grain.instance(&pool);
            coverage.reused += usize::from(pool.vacant() < vacant);
            grain.check(&mut running.0);
            grain.residence = match runtime.block_on(grain.turn(&mut running, step)) {
                true => leave(&pool, running, step[2]),
                false => Residence::Stored,
            };
            check_vacant(&pool);
        }
        coverage.undone += grains.iter().map(|grain| grain.undone).sum::<usize>();
    }
    coverage
}

/// What becomes of a grain after its turn.
fn leave(pool: &Pool, mut running: Box<(Instance, Occupant)>, choice: u8) -> Residence {
    let (instance, occupant) = &mut *running;
    let parked = match choice % 16 {
        0 => return Residence::Stored,
        1..=3 => None,
        4 => occupant.rest(instance).expect("tracking works"),
        5 => return Residence::Running(Box::new(restarted(pool, *running))),
        _ => occupant.park(instance).expect("tracking works"),
    };
    let Some(mut parked) = parked else {
        return Residence::Running(running);
    };
    pool.release(running.0, running.1);
    if choice % 16 == 6 {
        let mut bytes = Vec::new();
        parked.encode(&mut bytes);
        parked = Parked::decode(&mut Reader::new(&bytes)).expect("a state is read back");
    }
    Residence::Parked(parked)
}

/// A grain with an instance after a planned restart.
fn restarted(pool: &Pool, (mut instance, occupant): (Instance, Occupant)) -> (Instance, Occupant) {
    let uncommitted = occupant.uncommitted(&mut instance).expect("tracking works");
    let globals = instance.globals();
    let mut instance =
        Instance::resume(&HOST.engine, &HOST.module, instance.leave(), &globals).expect("its own memory");
    let tracker = Tracker::resume(&pool.tracking, &instance.span(), HOST.module.base(), uncommitted);
    (instance, Occupant::new(tracker.expect("tracking works")))
}

fn check_vacant(pool: &Pool) {
    for vacant in pool.lock().by_module.values_mut().flatten() {
        let mut base = State::new();
        base.memory.resize(vacant.lease.memory_len as usize, 0);
        let is_base = *vacant.instance.memory_mut() == *base.memory;
        assert!(is_base, "a released instance differs from the base image");
        assert_eq!(
            vacant.instance.globals(),
            INITIAL_GLOBALS,
            "a released instance's globals"
        );
    }
}

impl State {
    fn new() -> State {
        let mut memory = vec![0; MINIMUM];
        DATA.into_iter().for_each(|range| memory[range].fill(BASE_BYTE));
        let globals = INITIAL_GLOBALS;
        State { memory, globals }
    }

    /// The whole pages below the stack pointer, whose content is unspecified.
    fn dead(&self) -> std::ops::Range<usize> {
        STACK.start..(self.globals[0] as usize / PAGE_SIZE * PAGE_SIZE).min(self.memory.len())
    }

    fn has_live_bytes_of(&self, memory: &[u8]) -> bool {
        let (ours, dead) = (&self.memory, self.dead());
        ours.len() == memory.len()
            && ours[..dead.start] == memory[..dead.start]
            && ours[dead.end..] == memory[dead.end..]
    }
}

impl Grain {
    fn new(marker: u8) -> Grain {
        Grain {
            marker,
            residence: Residence::Stored,
            expected: State::new(),
            deltas: Vec::new(),
            committed: State::new(),
            wants_copies: false,
            undone: 0,
        }
    }

    fn instance(&mut self, pool: &Pool) -> Box<(Instance, Occupant)> {
        let started = match std::mem::replace(&mut self.residence, Residence::Stored) {
            Residence::Running(running) => return running,
            Residence::Parked(parked) => pool.unpark(&HOST.module, parked),
            Residence::Stored => {
                self.expected = self.committed.clone();
                pool.start(&HOST.module, &self.deltas)
            }
        };
        let (mut instance, mut occupant) = started.expect("there are enough slots");
        if std::mem::take(&mut self.wants_copies) {
            occupant.keep_all_pages(&mut instance).expect("tracking works");
        }
        Box::new((instance, occupant))
    }

    /// The instance holds this grain's state, and in its dead stack nothing of another grain.
    fn check(&self, instance: &mut Instance) {
        assert_eq!(instance.globals(), self.expected.globals, "a grain's globals");
        let memory = instance.memory_mut();
        assert!(self.expected.has_live_bytes_of(memory), "a grain's memory");
        let is_foreign = |byte: &u8| ![0, BASE_BYTE >> 4, self.marker].contains(&(byte >> 4));
        // Pages are mostly uniform, which is quicker to check.
        let has_foreign = |page: &[u8]| match page[1..] == page[..PAGE_SIZE - 1] {
            true => is_foreign(&page[0]),
            false => page.iter().any(is_foreign),
        };
        let leaks = memory[self.expected.dead()].chunks(PAGE_SIZE).any(has_foreign);
        assert!(!leaks, "another grain's bytes are in the dead stack");
    }

    /// Runs a write, a read, or a turn that traps or is undone. Returns whether the instance is still usable.
    async fn turn(&mut self, (instance, occupant): &mut (Instance, Occupant), step: &[u8; 8]) -> bool {
        let [_, kind, _, high, low, size, value, stack] = step.map(usize::from);
        let (state, traps) = (&mut self.expected, kind % 16 < 2);
        let grow = usize::from(kind / 16 == 1 && state.memory.len() < MAXIMUM);
        let len = state.memory.len() + grow * WASM_PAGE;
        state.memory.resize(len, 0);
        let start = PAGE_SIZE + (high << 8 | low) * 37 % (len - PAGE_SIZE);
        let count = [1, 9, 300, 1_500, PAGE_SIZE, 3 * PAGE_SIZE, 20_000, size * 800][size % 8].min(len - start);
        let own = self.marker << 4 | value as u8 & 15;
        let byte = if value >= 224 { 0 } else { own };
        // Like a real stack, what becomes live is written first.
        let dead = state.dead();
        if stack >= 192 {
            state.globals[0] = (STACK.start + 1 + (stack - 192) * 3_000) as u128;
        }
        state.globals[1] += u128::from(own);
        let pushed = state.dead().end.min(dead.end)..dead.end;
        state.memory[pushed.clone()].fill(own);
        state.memory[start..start + count].fill(byte);
        let (own, byte, pointer) = (own.into(), byte.into(), state.globals[0] as usize);
        let words = [
            grow,
            pushed.start,
            own,
            pushed.len(),
            start,
            byte,
            count,
            pointer,
            traps.into(),
        ];
        let args = words.map(|word| (word as u32).to_le_bytes()).concat();
        let answer = instance.call(Arc::new(Listener::default()), "", "", "", &args).await;
        assert_eq!(answer.is_err(), traps, "{answer:?}");
        if traps || kind % 16 == 2 {
            return self.undo(instance, occupant);
        }
        self.check(instance);
        if kind % 16 > 6 {
            self.commit(occupant.take_delta(instance).expect("tracking works"));
        }
        true
    }

    /// Returns whether the instance is still usable.
    fn undo(&mut self, instance: &mut Instance, occupant: &mut Occupant) -> bool {
        let undo = occupant.undo(instance).expect("tracking works");
        self.wants_copies = undo == Undo::PageForgotten;
        if undo != Undo::Restored {
            return false;
        }
        self.undone += 1;
        self.expected = self.committed.clone();
        self.check(instance);
        assert_eq!(instance.is_fresh(), self.deltas.is_empty(), "whether constructors run");
        true
    }

    fn commit(&mut self, delta: Delta) {
        let committed = &mut self.committed;
        committed.memory.resize(delta.memory_len as usize, 0);
        delta.patches.apply(&mut committed.memory).expect("pages of the memory");
        committed.globals = [delta.globals[0], delta.globals[1]];
        assert_eq!(committed.globals, self.expected.globals, "committed globals");
        assert!(
            self.expected.has_live_bytes_of(&committed.memory),
            "a commit lacks changes"
        );
        self.deltas.push(delta);
    }
}

/// A module whose `call` follows the nine words of its arguments, at address 0.
fn guest() -> Vec<u8> {
    let (mut types, mut functions) = (TypeSection::new(), FunctionSection::new());
    let (mut exports, mut code) = (ExportSection::new(), CodeSection::new());
    let handler = [("call", 8), ("describe", 0), ("save", 0), ("load", 7), ("check", 4)];
    let handler = handler.map(|(name, params)| (format!("granary:grain/handler@0.1.0#{name}"), params));
    for (index, (name, params)) in (0..).zip(handler.into_iter().chain([("cabi_realloc".to_owned(), 4)])) {
        types.ty().function(vec![ValType::I32; params], [ValType::I32]);
        functions.function(index);
        exports.export(&name, ExportKind::Func, index);
        let mut function = if index == 0 { call() } else { Function::new([]) };
        function.instructions().i32_const(0).end();
        code.function(&function);
    }
    let mut globals = GlobalSection::new();
    let [pointer, sum] = INITIAL_GLOBALS.map(|bits| bits as usize);
    let names = ["__stack_pointer", "sum", "__stack_low", "__stack_high"];
    for ((index, name), value) in (0..).zip(names).zip([pointer, sum, STACK.start, STACK.end]) {
        let ty = GlobalType {
            val_type: ValType::I32,
            mutable: index < 2,
            shared: false,
        };
        globals.global(ty, &ConstExpr::i32_const(value as i32));
        exports.export(name, ExportKind::Global, index);
    }
    let mut memories = MemorySection::new();
    memories.memory(MemoryType {
        minimum: (MINIMUM / WASM_PAGE) as u64,
        maximum: None,
        memory64: false,
        shared: false,
        page_size_log2: None,
    });
    let mut data = DataSection::new();
    for range in DATA {
        data.active(
            0,
            &ConstExpr::i32_const(range.start as i32),
            vec![BASE_BYTE; range.len()],
        );
    }
    let mut module = wasm_encoder::Module::new();
    module
        .section(&types)
        .section(&functions)
        .section(&memories)
        .section(&globals);
    module.section(&exports).section(&code).section(&data);
    module.finish()
}

/// Grows, fills twice, sets both globals, perhaps traps, and clears its arguments, which leaves an empty result.
fn call() -> Function {
    let word = |number: u64| MemArg {
        offset: 4 * number,
        align: 2,
        target: MemArgTarget::Memory(0),
        ordering: None,
    };
    let mut function = Function::new([]);
    let mut sink = function.instructions();
    sink.i32_const(0).i32_load(word(0)).memory_grow(0).drop();
    for first in [1, 4] {
        for number in first..first + 3 {
            sink.i32_const(0).i32_load(word(number));
        }
        sink.memory_fill(0);
    }
    sink.i32_const(0).i32_load(word(7)).global_set(0);
    sink.i32_const(0)
        .i32_load(word(2))
        .global_get(1)
        .i32_add()
        .global_set(1);
    sink.i32_const(0)
        .i32_load(word(8))
        .if_(BlockType::Empty)
        .unreachable()
        .end();
    sink.i32_const(0).i32_const(0).i32_const(36).memory_fill(0);
    function
}
