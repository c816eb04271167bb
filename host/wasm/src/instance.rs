//! A grain's module with its memory: runs turns, one at a time.
//!
//! A fresh start and a restore are the same act: a memory with the base image, and over it whatever is stored.
//! Constructors run in a fresh grain's own first turn, so that what they draw by chance (seeds of hash maps) is the
//! grain's own.
//!
//! **Not here:** which turn is next (the activation), what changed in the memory (`snapshot`).

pub(super) mod checkpoint;
pub(super) mod scratch;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use granary_core::commit::Delta;
use granary_core::guest::wit::tasks::{Report, Step};
use granary_core::guest::{Answer, Fault, TurnFailure, TurnHost};
use granary_core::page::PAGE_SIZE;
use granary_core::system::TASK_METHOD;
use wasmparser::ValType;
use wasmtime::{Extern, Global, Memory, Store, TypedFunc, V128, Val, WasmParams};

use super::engine::Engine;
use super::failure::{Circumstances, StartError, UsedUp};
use super::imports::{Arguments, GuestState, Stepping, Turn, TurnKind};
use super::module::{Entry, INIT_HOOK, Module};
use super::slab::{KeptMemory, Slab, Slot, punch_hole};
use super::stacks::Stacks;
use super::ticker::on_tick;
use crate::snapshot::Span;

/// An instance of a module. Dropping it gives memory and stack back.
pub struct Instance {
    store: Store<GuestState>,
    engine: Arc<Engine>,
    module: Arc<Module>,
    instance: wasmtime::Instance,
    memory: Memory,
    globals: Vec<Global>,
    /// The globals' values; empty if the guest has run since they were read. wasmtime checks the type at every access.
    values: Vec<u128>,
    /// Cloning the function itself would count a reference to its type, which all threads share.
    call: Arc<TypedFunc<(u32, u32, u32, u32), ()>>,
    /// The engine's slab, or a scratch instance's own.
    slab: Arc<Slab>,
    /// A scratch instance's unused slot in the engine's slab. There are only as many stacks as such slots.
    place: Option<Slot>,
    /// Where the memory begins in the slab's file.
    offset: u64,
    /// The stack that the engine keeps for this instance between turns.
    stack: Option<usize>,
    /// Whether constructors have to run first.
    fresh: bool,
    /// Set while a turn runs and once one has failed: then nothing more can be run.
    spent: bool,
    /// Whether that failure was a trap of the guest's own, after which the turn can be undone.
    has_trapped: bool,
    /// How often the guest was entered.
    entries: u64,
}

/// How often a start evicts other grains before it fails for lack of a slot.
const EVICTION_ATTEMPTS: usize = 4;

impl Instance {
    /// Makes an instance with the base image and `parts` applied over it in order. With no parts it's a fresh grain.
    pub fn start(engine: &Arc<Engine>, module: &Arc<Module>, parts: &[Delta]) -> Result<Instance, StartError> {
        let len = match parts.last() {
            Some(last) => checked_len(&engine.slab, module, last.memory_len, last.globals.len())?,
            None => module.facts.memory_minimum as usize,
        };
        let mut instance = Instance::of_base(engine, module, len)?;
        for part in parts {
            part.patches
                .apply(instance.memory_mut())
                .map_err(|error| StartError::State(error.to_string()))?;
        }
        if let Some(last) = parts.last() {
            instance.set_globals(&last.globals)?;
        }
        instance.fresh = parts.is_empty();
        Ok(instance)
    }

    /// Makes an instance whose memory of `len` bytes holds the base image.
    pub(super) fn of_base(engine: &Arc<Engine>, module: &Arc<Module>, len: usize) -> Result<Instance, StartError> {
        let mut slot = engine.slab.take();
        // Other threads may choose the same grains to evict, and take their slots first.
        for _ in 0..EVICTION_ATTEMPTS {
            let Some(gate) = engine.gate.get().filter(|_| slot.is_err()) else {
                break;
            };
            gate.free_slots();
            slot = engine.slab.take();
        }
        let slot = slot.map_err(|full| StartError::Overloaded { slots: full.slots })?;
        let instance = Instance::on(engine, module, slot, len)?;
        let written = module.facts.base.write_to(engine.memory_file(), instance.offset);
        written.map_err(|error| StartError::Host(format!("cannot write the base image: {error}")))?;
        Ok(instance)
    }

    /// Makes a new instance on this one's memory, cut or extended to `len` bytes. An instance's own memory cannot shrink.
    pub(super) fn resize(self, len: usize) -> Result<Instance, StartError> {
        let cut = self.discard(len..self.memory_len() as usize);
        cut.map_err(|error| StartError::Host(format!("cannot shorten a memory: {error}")))?;
        let (engine, module) = (Arc::clone(&self.engine), Arc::clone(&self.module));
        Instance::on(&engine, &module, self.leave().0, len)
    }

    /// Makes an instance that goes on with a memory that another one has left.
    pub fn resume(
        engine: &Arc<Engine>,
        module: &Arc<Module>,
        memory: KeptMemory,
        globals: &[u128],
    ) -> Result<Instance, StartError> {
        let len = checked_len(memory.0.slab(), module, memory.0.used() as u64, globals.len())?;
        let mut instance = Instance::on(engine, module, memory.0, len)?;
        instance.set_globals(globals)?;
        Ok(instance)
    }

    /// Goes on with the same memory and limits under a variant of the module.
    pub fn with_module(mut self, module: &Arc<Module>) -> Result<Instance, StartError> {
        let (engine, globals, place) = (Arc::clone(&self.engine), self.globals(), self.place.take());
        let cpu = self.store.data().state_cpu_limit;
        let mut instance = Instance::resume(&engine, module, self.leave(), &globals)?;
        instance.limit_state_cpu(cpu);
        instance.place = place;
        Ok(instance)
    }

    /// Makes an instance whose memory is the `len` first bytes of `slot`, as they are.
    fn on(engine: &Arc<Engine>, module: &Arc<Module>, slot: Slot, len: usize) -> Result<Instance, StartError> {
        let (offset, slab) = (slot.offset(), Arc::clone(slot.slab()));
        let mut state = GuestState::new(&engine.config, &engine.log_rate, engine.gate.get());
        state.scratch_bytes = (!Arc::ptr_eq(&slab, &engine.slab)).then(|| slab.stride());
        let mut store = Store::new(&engine.wasmtime, state);
        store.limiter_async(|state| state);
        store.set_hostcall_fuel(engine.config.wasi_bytes);
        let ticks = engine.ticker.ticks();
        store.epoch_deadline_callback(move |store| on_tick(store, &ticks));
        // Nothing of the guest runs while the instance is made.
        store.set_epoch_deadline(u64::MAX / 2);
        let (made, stack) = Stacks::watch(|| slot.lend(len, || at_once(module.pre.instantiate_async(&mut store))));
        let instance = made.and_then(|made| made.map_err(|error| StartError::Host(format!("{error:#}"))))?;

        let memory = match instance.get_module_export(&mut store, &module.memory) {
            Some(Extern::Memory(memory)) => memory,
            _ => return Err(missing("memory")),
        };
        store.data_mut().memory = Some(memory);
        let born = memory.data_size(&store);
        assert_eq!(born, len, "a memory is born with the length of its image");
        let mut globals = Vec::with_capacity(module.globals.len());
        for export in &module.globals {
            match instance.get_module_export(&mut store, export) {
                Some(Extern::Global(global)) => globals.push(global),
                _ => return Err(missing("global")),
            }
        }
        let call = match instance.get_module_export(&mut store, &module.call) {
            Some(Extern::Func(call)) => call.typed(&store).map_err(|_| missing("function"))?,
            _ => return Err(missing("function")),
        };
        Ok(Instance {
            store,
            engine: Arc::clone(engine),
            module: Arc::clone(module),
            instance,
            memory,
            globals,
            values: Vec::new(),
            call: Arc::new(call),
            slab,
            place: None,
            offset,
            stack,
            fresh: false,
            spent: false,
            has_trapped: false,
            entries: 0,
        })
    }

    /// Runs one method. After a [`TurnFailure`] (other than one that did not run), or when the returned future is
    /// dropped before it's done, the instance must be dropped, unless [`Occupant::undo`](crate::Occupant::undo) restores it.
    pub async fn call(
        &mut self,
        host: Arc<dyn TurnHost>,
        key: &str,
        request_id: &str,
        method: &str,
        args: &[u8],
    ) -> Result<Answer, TurnFailure> {
        self.construct(&host).await?;
        let arguments = [key.as_bytes(), request_id.as_bytes(), method.as_bytes(), args];
        let lengths = arguments.map(|bytes| bytes.len() as u32);
        let turn = Turn::new(host, TurnKind::Value, Arguments::new(&arguments));
        let call = self.call.clone();
        self.enter(turn, &call, (lengths[0], lengths[1], lengths[2], lengths[3]))
            .await
    }

    /// Runs a step or a poll in a module that [imports `tasks`](Module::imports_tasks). It fails as a call does.
    pub async fn step(
        &mut self,
        host: Arc<dyn TurnHost>,
        key: &str,
        request_id: &str,
        step: Step,
    ) -> Result<Result<Report, Fault>, TurnFailure> {
        self.store.data_mut().stepping = Some(Box::new(Stepping::Given(step)));
        let answer = self.call(host, key, request_id, TASK_METHOD, b"[]").await;
        match (self.store.data_mut().stepping.take().map(|it| *it), answer?) {
            (_, Err(fault)) => Ok(Err(fault)),
            (Some(Stepping::Ended(report)), Ok(_)) => Ok(Ok(report)),
            (_, Ok(_)) => Err(TurnFailure::Abi("a step returned without `tasks.end-step`".to_owned())),
        }
    }

    /// Saves the whole state as bytes that `target`'s `load` understands. Nothing is lost if both modules know the
    /// exact form.
    pub async fn save(&mut self, host: Arc<dyn TurnHost>, target: &Module) -> Result<Answer, TurnFailure> {
        let is_exact = self.module.saves_exactly() && target.saves_exactly();
        self.save_by(host, if is_exact { Entry::SaveExactly } else { Entry::Save })
            .await
    }

    /// Saves the whole state in the form that people can read, as far as the module has one: the SDK's is JSON.
    pub async fn save_readably(&mut self, host: Arc<dyn TurnHost>) -> Result<Answer, TurnFailure> {
        self.save_by(host, Entry::Save).await
    }

    async fn save_by(&mut self, host: Arc<dyn TurnHost>, entry: Entry) -> Result<Answer, TurnFailure> {
        self.construct(&host).await?;
        let save = self.entry(entry)?;
        self.enter(Turn::new(host, TurnKind::State, Arguments::default()), &save, ())
            .await
    }

    /// Makes the state of a fresh instance from the `state` that another revision saved at state version `version`.
    pub async fn load(
        &mut self,
        host: Arc<dyn TurnHost>,
        key: &str,
        request_id: &str,
        version: u32,
        state: impl Into<Bytes>,
    ) -> Result<Result<(), Fault>, TurnFailure> {
        let state = state.into();
        self.construct(&host).await?;
        let lengths = [key.len(), request_id.len(), state.len()].map(|len| len as u32);
        let arguments = Arguments::ending_with(&[key.as_bytes(), request_id.as_bytes()], state);
        let load = self.entry(Entry::Load)?;
        let turn = Turn::new(host, TurnKind::Empty, arguments);
        let answer = self
            .enter(turn, &load, (version, lengths[0], lengths[1], lengths[2]))
            .await?;
        Ok(answer.map(drop))
    }

    /// Whether the guest can go on with its loaded state.
    pub async fn check(
        &mut self,
        host: Arc<dyn TurnHost>,
        key: &str,
        request_id: &str,
    ) -> Result<Result<(), Fault>, TurnFailure> {
        self.construct(&host).await?;
        let arguments = [key.as_bytes(), request_id.as_bytes()];
        let lengths = arguments.map(|bytes| bytes.len() as u32);
        let check = self.entry(Entry::Check)?;
        let turn = Turn::new(host, TurnKind::Empty, Arguments::new(&arguments));
        let answer = self.enter(turn, &check, (lengths[0], lengths[1])).await?;
        Ok(answer.map(drop))
    }

    /// Sets the CPU time of each later `save`, `load` and `check`. Methods keep that of a turn.
    pub fn limit_state_cpu(&mut self, limit: std::time::Duration) {
        self.store.data_mut().state_cpu_limit = limit;
    }

    pub(super) async fn describe(&mut self, host: Arc<dyn TurnHost>) -> Result<Vec<u8>, TurnFailure> {
        self.limit_cpu(self.engine.config.describe_cpu);
        self.construct(&host).await?;
        let describe = self.entry(Entry::Describe)?;
        let answer = self
            .enter(Turn::new(host, TurnKind::Describe, Arguments::default()), &describe, ())
            .await?;
        answer.map_err(|_| TurnFailure::Abi("`describe` must not return a fault".to_owned()))
    }

    /// Runs the constructors and the module's init hook.
    pub(super) async fn initialize(&mut self, host: Arc<dyn TurnHost>) -> Result<(), TurnFailure> {
        self.construct(&host).await?;
        let hook = self.export(INIT_HOOK)?;
        let turn = Turn::new(host, TurnKind::Construct, Arguments::default());
        self.enter(turn, &hook, ()).await.map(drop)
    }

    /// Sets the CPU time of all later turns.
    pub(super) fn limit_cpu(&mut self, limit: std::time::Duration) {
        self.store.data_mut().cpu_limit = limit;
    }

    /// Gives the pages of both stacks back to the system: the one that is kept for this instance, and the dead part of the
    /// one in its memory. The next turn takes new ones. For grains that have been idle for a while.
    pub fn rest(&mut self) {
        assert!(!self.spent, "an instance rests between turns");
        if let Some(stack) = self.stack {
            self.engine.stacks.discard(stack);
        }
        let dead = self.dead_stack();
        let (first, end) = (
            dead.start.div_ceil(PAGE_SIZE),
            dead.end.min(self.memory_len() as usize) / PAGE_SIZE,
        );
        // Pages that stay do no harm.
        let _ = self.discard(first * PAGE_SIZE..end * PAGE_SIZE);
    }

    /// Gives whole pages of the memory back to the system. They read as zeros afterwards.
    pub(super) fn discard(&self, bytes: std::ops::Range<usize>) -> std::io::Result<()> {
        punch_hole(self.slab.file(), self.offset + bytes.start as u64, bytes.len())
    }

    pub(super) fn memory_mut(&mut self) -> &mut [u8] {
        self.memory.data_mut(&mut self.store)
    }

    /// How often the guest was entered. While this stays the same, it has not written to its memory.
    pub(super) fn entries(&self) -> u64 {
        self.entries
    }

    /// Whether constructors have to run before the next turn.
    pub(super) fn is_fresh(&self) -> bool {
        self.fresh
    }

    pub(super) fn set_fresh(&mut self, fresh: bool) {
        self.fresh = fresh;
    }

    /// The memory as it is between two turns, for the dirty tracker.
    pub fn span(&mut self) -> Span<'_> {
        assert!(!self.spent, "after a failed turn the memory is no grain's state");
        let dead = self.dead_stack();
        self.span_with(dead)
    }

    fn span_with(&self, dead: std::ops::Range<usize>) -> Span<'_> {
        Span {
            bytes: self.memory.data(&self.store),
            file: self.slab.file(),
            offset: self.offset,
            dead,
        }
    }

    /// The memory's length in bytes.
    pub fn memory_len(&self) -> u64 {
        self.memory.data_size(&self.store) as u64
    }

    /// All mutable globals in the module's order, as raw bits.
    pub fn globals(&mut self) -> Vec<u128> {
        self.values().to_vec()
    }

    fn values(&mut self) -> &[u128] {
        if self.values.is_empty() {
            let values = self.globals.iter().map(|global| bits(&global.get(&mut self.store)));
            self.values.extend(values);
        }
        &self.values
    }

    pub(super) fn set_globals(&mut self, bits: &[u128]) -> Result<(), StartError> {
        if self.values == bits {
            return Ok(());
        }
        self.values.clear();
        for ((global, ty), bits) in self.globals.iter().zip(&self.module.facts.globals).zip(bits) {
            let set = global.set(&mut self.store, value(*ty, *bits)?);
            set.map_err(|error| StartError::Host(format!("{error:#}")))?;
        }
        Ok(())
    }

    /// Drops the memory's page-table entries, which the end of this program would have to do. The next turn finds its
    /// pages again, one fault each.
    pub fn unmap(&self) {
        self.slab.unmap(self.offset as usize, self.memory_len() as usize);
    }

    /// Ends the instance between two turns. Its memory stays, for [`Instance::resume`].
    pub fn leave(self) -> KeptMemory {
        assert!(!self.spent, "after a failed turn the memory is no grain's state");
        let (slab, slot, len) = (Arc::clone(&self.slab), self.slot(), self.memory_len());
        slab.keep(slot as usize, len as usize, || drop(self))
    }

    /// The memory's slot in the memory file.
    pub fn slot(&self) -> u32 {
        (self.offset / self.slab.stride() as u64) as u32
    }

    /// The instance's module.
    pub fn module(&self) -> &Arc<Module> {
        &self.module
    }

    /// The stack's part that nothing will read: below the stack pointer, if it's sure that only stack is there.
    fn dead_stack(&mut self) -> std::ops::Range<usize> {
        self.values();
        let stack = self.module.facts.stack.as_ref();
        stack.map_or(0..0, |stack| stack.dead(self.values[stack.pointer]))
    }

    fn entry<P: WasmParams>(&mut self, entry: Entry) -> Result<TypedFunc<P, ()>, TurnFailure> {
        self.export(entry.name())
    }

    fn export<P: WasmParams>(&mut self, name: &str) -> Result<TypedFunc<P, ()>, TurnFailure> {
        self.instance
            .get_typed_func(&mut self.store, name)
            .map_err(|error| TurnFailure::Trap {
                message: format!("{error:#}"),
                code: "host",
            })
    }

    async fn construct(&mut self, host: &Arc<dyn TurnHost>) -> Result<(), TurnFailure> {
        if self.fresh && self.module.facts.constructs {
            let construct = self.entry(Entry::Construct)?;
            let turn = Turn::new(Arc::clone(host), TurnKind::Construct, Arguments::default());
            // Boxed, to keep the future of every call small.
            let _ = Box::pin(self.enter(turn, &construct, ())).await?;
        }
        self.fresh = false;
        Ok(())
    }

    /// Runs one entry function to its end. No `async fn`, whose future would hold two copies of the turn.
    fn enter<P: WasmParams + Sync>(
        &mut self,
        turn: Turn,
        entry: &TypedFunc<P, ()>,
        params: P,
    ) -> impl Future<Output = Result<Answer, TurnFailure>> {
        assert!(!self.spent, "an instance whose turn failed must be dropped");
        self.spent = true;
        self.entries += 1;
        self.values.clear();
        let state = self.store.data_mut();
        state.turn = Some(turn);
        state.cpu = std::time::Duration::ZERO;
        self.run(entry, params)
    }

    async fn run<P: WasmParams + Sync>(&mut self, entry: &TypedFunc<P, ()>, params: P) -> Result<Answer, TurnFailure> {
        self.store.set_epoch_deadline(1);
        let ended = {
            let mut call = pin!(entry.call_async(&mut self.store, params));
            let slices = std::future::poll_fn(|cx| {
                let (poll, stack) = Stacks::watch(|| call.as_mut().poll(cx));
                self.stack = stack.or(self.stack);
                poll
            });
            self.engine.ticker.run(slices).await
        };
        let turn = self.store.data_mut().end_turn().expect("set above");
        if let Err(error) = ended {
            let failure = crate::failure::turn_failure(&error, &self.circumstances(&turn));
            self.spent = !failure.did_not_run();
            self.has_trapped = matches!(failure, TurnFailure::Trap { .. }) && error.is::<wasmtime::Trap>();
            return Err(failure);
        }
        let outcome = match (turn.outcome, turn.kind) {
            (Some(outcome), _) => outcome,
            (None, TurnKind::Construct) => Ok(Vec::new()),
            (None, _) => return Err(TurnFailure::Abi("the turn ended without a result".to_owned())),
        };
        self.spent = false;
        Ok(outcome)
    }

    /// The circumstances of the turn that has just failed, for the error's text.
    fn circumstances(&mut self, turn: &Turn) -> Circumstances {
        let stack = self.module.facts.stack_pointer.as_ref();
        let used_up = stack.filter(|stack| {
            let pointer = bits(&self.globals[stack.global].get(&mut self.store)) as u32;
            stack.is_beyond(pointer)
        });
        Circumstances {
            used_up: used_up.map(|stack| UsedUp { bytes: stack.bytes() }),
            refused: turn.refused,
            memory_limit: turn
                .kind
                .memory_limit(&self.engine.config, self.store.data().scratch_bytes),
            transfers_state: turn.kind.transfers_state(),
            words: turn.last_words(),
        }
    }
}

fn missing(what: &str) -> StartError {
    StartError::Host(format!("the rewritten module lacks a {what}"))
}

/// The length that a memory of `len` bytes is born with, if it's one of the module's and has as many globals.
pub(super) fn checked_len(slab: &Slab, module: &Module, len: u64, globals: usize) -> Result<usize, StartError> {
    let facts = &module.facts;
    let most = facts.memory_maximum.unwrap_or(u64::MAX).min(slab.stride() as u64);
    if globals != facts.globals.len() {
        let expected = facts.globals.len();
        return Err(StartError::State(format!(
            "found {globals} globals, expected {expected}"
        )));
    }
    let fits = len.is_multiple_of(PAGE_SIZE as u64 * 16) && len >= facts.memory_minimum;
    if !fits || len > most {
        return Err(StartError::State(format!(
            "its memory size is {len} bytes, expected a multiple of 64 KiB from {} to {most} bytes; check --memory-limit",
            facts.memory_minimum
        )));
    }
    Ok(len as usize)
}

/// Runs a future that has nothing to wait for.
fn at_once<T>(future: impl Future<Output = T>) -> Result<T, StartError> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => Ok(value),
        Poll::Pending => Err(StartError::Host("instantiation blocked unexpectedly".to_owned())),
    }
}

fn bits(value: &Val) -> u128 {
    match value {
        Val::I32(value) => u128::from(*value as u32),
        Val::I64(value) => u128::from(*value as u64),
        Val::F32(bits) => u128::from(*bits),
        Val::F64(bits) => u128::from(*bits),
        Val::V128(value) => value.as_u128(),
        other => unreachable!("the check lets no mutable global be {other:?}"),
    }
}

fn value(ty: ValType, bits: u128) -> Result<Val, StartError> {
    let narrow = || StartError::State("a global's value is too large for its type".to_owned());
    let i32 = || u32::try_from(bits).map_err(|_| narrow());
    let i64 = || u64::try_from(bits).map_err(|_| narrow());
    Ok(match ty {
        ValType::I32 => Val::I32(i32()? as i32),
        ValType::I64 => Val::I64(i64()? as i64),
        ValType::F32 => Val::F32(i32()?),
        ValType::F64 => Val::F64(i64()?),
        ValType::V128 => Val::V128(V128::from(bits)),
        ValType::Ref(_) => return Err(StartError::State("a global holds a reference".to_owned())),
    })
}
