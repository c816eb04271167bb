//! A call that runs later. Its arguments are kept by name, because its grain may be upgraded in between.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::value::RawValue;

use crate::RawCall;
use crate::describe::{Description, Method, Param};
use crate::effects::EffectError;
use crate::testing::catalog::Catalog;
use crate::testing::kind::GrainKind;
use crate::testing::name::GrainName;
use crate::testing::tasks::WaitId;

/// As on a real host.
const ARGUMENT_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(super) struct StoredCall {
    pub(super) method: String,
    args: BTreeMap<String, Box<RawValue>>,
    /// The wait of the task that has made this call.
    pub(super) reply_to: Option<WaitId>,
}

impl StoredCall {
    /// Checks the call against its type. `supplied` is the number of trailing arguments that the host adds.
    pub(super) fn new(description: &Description, call: &RawCall, supplied: usize) -> Result<Self, EffectError> {
        if call.args.len() > ARGUMENT_BYTES {
            return Err(EffectError::new("too_large", "the arguments exceed 1 MiB"));
        }
        let params = params(description, &call.method, supplied)?;
        let args = match serde_json::from_slice::<Vec<Box<RawValue>>>(&call.args) {
            Ok(values) if values.len() <= params.len() => {
                params.iter().map(|param| param.name.to_owned()).zip(values).collect()
            }
            Ok(_) => return Err(bad_arguments(format!("too many arguments for `{}`", call.method))),
            Err(_) => serde_json::from_slice(&call.args)
                .map_err(|_| bad_arguments("the arguments must be a JSON array or object".to_owned()))?,
        };
        let method = call.method.clone();
        let stored = Self {
            method,
            args,
            reply_to: None,
        };
        stored.values(params)?;
        Ok(stored)
    }

    /// The arguments by position for this revision, followed by `last`.
    pub(super) fn positional(&self, description: &Description, last: Option<&str>) -> Result<Vec<u8>, EffectError> {
        let mut values = self.values(params(description, &self.method, usize::from(last.is_some()))?)?;
        values.extend(last);
        Ok(format!("[{}]", values.join(",")).into_bytes())
    }

    pub(super) fn bytes(&self) -> usize {
        self.args.values().map(|value| value.get().len()).sum()
    }

    pub(super) fn named(&self) -> serde_json::Value {
        serde_json::to_value(&self.args).unwrap_or_default()
    }

    fn values(&self, params: &[Param]) -> Result<Vec<&str>, EffectError> {
        let method = &self.method;
        let given = self.args.iter().filter(|(_, value)| value.get() != "null");
        if let Some(name) = given
            .map(|(name, _)| name)
            .find(|name| params.iter().all(|param| param.name != *name))
        {
            return Err(bad_arguments(format!("`{method}` has no parameter `{name}`")));
        }
        let value = |Param { name, required, .. }: &Param| match self.args.get(*name) {
            Some(value) => Ok(value.get()),
            None if *required => Err(bad_arguments(format!("`{method}` requires the argument `{name}`"))),
            None => Ok("null"),
        };
        params.iter().map(value).collect()
    }
}

impl Catalog {
    /// The description of the revision that answers for a grain.
    pub(in crate::testing) fn description(&self, grain: &GrainName) -> Result<Arc<Description>, EffectError> {
        let Some(kind) = self.kind(grain) else {
            let name = &grain.grain_type;
            let why = format!("the test host has no grain type `{name}`: register it with `.with::<...>()`");
            return Err(EffectError::new("unknown_type", why));
        };
        Ok(self.describe(kind))
    }

    pub(super) fn describe(&self, kind: GrainKind) -> Arc<Description> {
        let mut known = self.known();
        let description = known.agenda.descriptions.entry(kind.type_id);
        Arc::clone(description.or_insert_with(|| Arc::new((kind.describe)())))
    }

    /// Refuses a client's call of an internal method.
    pub(in crate::testing) fn check_public(&self, call: &RawCall) -> Result<(), EffectError> {
        let description = self.description(&call.into())?;
        match find(&description, &call.method) {
            Some(method) if method.visibility.is_some() => Err(EffectError::new(
                "internal_method",
                format!(
                    "`{}` is internal: to call it as a grain would, use `host.context(key).grain(..)`",
                    call.method
                ),
            )),
            _ => Ok(()),
        }
    }
}

pub(super) fn find<'d>(description: &'d Description, name: &str) -> Option<&'d Method> {
    description.methods.iter().find(|method| method.name == name)
}

fn params<'d>(description: &'d Description, method: &str, supplied: usize) -> Result<&'d [Param], EffectError> {
    let unknown = || {
        EffectError::new(
            "unknown_method",
            format!("`{}` has no method `{method}`", description.name),
        )
    };
    let params = &find(description, method).ok_or_else(unknown)?.params;
    Ok(&params[..params.len().saturating_sub(supplied)])
}

fn bad_arguments(why: String) -> EffectError {
    EffectError::new("bad_arguments", why)
}
