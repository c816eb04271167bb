//! A revision of a type without its code, and which of its methods a caller reaches.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, ModuleHash, Revision};
use granary_core::message::{Principal, Work};
use granary_schema::description::{Contract, Method, MethodKind};

/// A deployed revision of a type.
#[derive(Clone)]
pub struct Deployed {
    /// The type.
    pub kind: GrainType,
    /// The number, counted from 1.
    pub revision: Revision,
    /// blake3 of the module's bytes.
    pub module: ModuleHash,
    /// The time of the deploy, in milliseconds since 1970.
    pub at_ms: u64,
    /// Methods and promises.
    pub contract: Arc<Contract>,
    /// Whether the code can ask for effects. The turns of one that cannot skip their bookkeeping.
    pub imports_effects: bool,
    /// Whether this revision marks its type as deleted.
    pub is_tombstone: bool,
}

/// A caller's method in the current revision.
#[derive(Clone, Debug)]
pub struct Target {
    /// The method's name, to keep.
    pub method: Arc<str>,
    pub read: bool,
    /// How old the reply may be; zero when it tells of all that was acknowledged before the call.
    pub max_age: Duration,
    /// Whether the type's grains have no state.
    pub stateless: bool,
    /// The revision of the method's parameters.
    pub revision: Revision,
}

impl Target {
    /// A read of this revision, for the host's own ends.
    pub fn read(method: &str, revision: Revision) -> Target {
        Target {
            method: method.into(),
            read: true,
            max_age: Duration::ZERO,
            stateless: false,
            revision,
        }
    }

    /// The work of a call with these arguments.
    pub fn work(&self, args: Vec<u8>) -> Work {
        Work::Call {
            method: self.method.clone(),
            args,
            read: self.read,
            revision: self.revision,
        }
    }
}

impl Deployed {
    /// The [writer](granary_core::system::Row::writer) of the rows that are up to date while this revision is current.
    pub fn row_writer(&self) -> u64 {
        let shared = self
            .contract
            .row
            .as_ref()
            .map(|row| row.writer)
            .filter(|writer| *writer != 0);
        shared.unwrap_or_else(|| u64::from_be_bytes(std::array::from_fn(|at| self.module.0[at])))
    }

    /// A method that `principal` may call, and its name to keep.
    pub fn method_for(&self, principal: Principal, name: &str) -> Result<(&Arc<str>, &Method), CallFailure> {
        let (method, found) = self.contract.method(name).ok_or_else(|| {
            if self.is_tombstone {
                return unknown_type(&self.kind);
            }
            let methods = self.contract.description.methods.iter();
            let visible = methods.filter(|method| method.visibility.admit(&method.name, principal).is_ok());
            let names: Vec<_> = visible.map(|method| method.name.as_str()).collect();
            let detail = format!(
                "`{}` has no method `{name}`; available methods: {}",
                self.kind,
                names.join(", ")
            );
            CallFailure::before(Code::UnknownMethod, detail)
        })?;
        found.visibility.admit(name, principal)?;
        Ok((method, found))
    }

    /// The target of a call of a method that `principal` may call.
    pub fn target(&self, principal: Principal, name: &str) -> Result<Target, CallFailure> {
        let (method, found) = self.method_for(principal, name)?;
        Ok(Target {
            method: method.clone(),
            read: found.kind == MethodKind::Read,
            max_age: Duration::from_millis(found.stale_ms.map_or(0, u64::from)),
            stateless: self.contract.description.stateless,
            revision: self.revision,
        })
    }
}

/// The failure of a request for a type that has no module.
pub fn unknown_type(kind: &GrainType) -> CallFailure {
    let detail = format!("no module of type `{kind}` is deployed: run `granary deploy`");
    CallFailure::before(Code::UnknownType, detail)
}

impl std::fmt::Debug for Deployed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Deployed({} revision {})", self.kind, self.revision.0)
    }
}
