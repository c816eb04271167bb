//! Reads one function of a `#[grain]` block: what it takes and gives, as far as callers see it.

use syn::{
    Attribute, Error, FnArg, Ident, ImplItemFn, Pat, Receiver, ReceiverKind, Result, ReturnType, Safety, Signature,
    Type, parse_quote,
};

use crate::docs;
use crate::effects::Access;
use crate::options::ReadOptions;
use crate::rows::Index;
use crate::tasks::{self, TaskRole};
use crate::types::{self, bare, is_context, is_named, owned, result_parts, speaks_of_context};
use crate::users::UserRule;

/// serde writes tuples of up to sixteen parts, and a client writes its arguments as a tuple.
const MAX_PARAMS: usize = 16;

#[derive(Debug)]
pub(crate) struct Method {
    pub(crate) ident: Ident,
    pub(crate) doc: String,
    /// Doc comments, `#[cfg]` and `#[deprecated]`, for the client.
    pub(crate) attrs: Vec<Attribute>,
    pub(crate) cfgs: Vec<Attribute>,
    /// Set for a `#[read]` method.
    pub(crate) read: Option<ReadOptions>,
    pub(crate) access: Access,
    /// Set for a `#[users]` method.
    pub(crate) users: Option<UserRule>,
    /// `join`, `leave` or `disconnect` for a presence hook.
    pub(crate) presence: Option<&'static str>,
    /// The names in `#[formerly]`.
    pub(crate) formerly: Vec<syn::LitStr>,
    /// Set for a `#[task]` or `#[signal]` method.
    pub(crate) task_role: Option<TaskRole>,
    /// The name and the limit of a task's group.
    pub(crate) group: Option<(String, u32)>,
    /// Set for an `#[http]` method, whose `params` and `value` then have the types that travel.
    pub(crate) is_handler: bool,
    /// `non_atomic` or `serializable`.
    pub(crate) transaction_mark: Option<&'static str>,
    /// `message` or `close` for a socket hook.
    pub(crate) socket: Option<&'static str>,
    /// Set for the `#[row]` method.
    pub(crate) indexes: Option<Vec<Index>>,
    pub(crate) row_version: Option<u32>,
    pub(crate) takes_context: bool,
    pub(crate) params: Vec<Param>,
    pub(crate) value: Type,
    pub(crate) error: Option<Type>,
}

#[derive(Debug)]
pub(crate) struct Param {
    pub(crate) ident: Ident,
    pub(crate) ty: Type,
}

impl Method {
    /// The method's name on the wire.
    pub(crate) fn name(&self) -> String {
        plain(&self.ident)
    }

    pub(crate) fn is_task(&self) -> bool {
        self.task_role == Some(TaskRole::Task)
    }
}

impl Param {
    /// The parameter's name on the wire: without the underscore of a parameter that isn't used.
    pub(crate) fn name(&self) -> String {
        let name = plain(&self.ident);
        name.trim_start_matches('_').to_owned()
    }
}

/// `fn activate(ctx: &Context)`.
#[derive(Debug)]
pub(crate) struct Activate {
    pub(crate) fallible: bool,
}

/// The first parameter is `self`, or the handle if the function `is_task`.
pub(crate) fn parse_method(
    function: &ImplItemFn,
    read: Option<ReadOptions>,
    is_task: bool,
    grain: &Ident,
) -> Result<Method> {
    let signature = &function.sig;
    if is_task {
        tasks::check_signature(function)?;
    } else if let Some(keyword) = &signature.asyncness {
        return Err(Error::new_spanned(
            keyword,
            "a grain method cannot be `async` unless it is a task. Remove `async`, or write `#[task] pub async fn \
             name(task: Task<Self>, ...)`",
        ));
    }
    concrete_and_safe(signature)?;
    unconditional(signature)?;
    let mut inputs = signature.inputs.iter().peekable();
    if let Some(FnArg::Receiver(receiver)) = inputs.next() {
        check_receiver(receiver, read.is_some())?;
    }
    let takes_context = inputs
        .next_if(|input| matches!(input, FnArg::Typed(typed) if is_context(&typed.ty)))
        .is_some();
    let params = inputs
        .map(|input| parse_param(input, grain))
        .collect::<Result<Vec<Param>>>()?;
    distinct(&params)?;
    if let Some(param) = params.get(MAX_PARAMS) {
        return Err(Error::new_spanned(
            &param.ident,
            format!("a method takes at most {MAX_PARAMS} arguments: put them into a struct"),
        ));
    }
    let (value, error) = parse_output(&signature.output, grain)?;
    let named = |names: &[&str]| {
        let kept = |attr: &&Attribute| names.iter().any(|name| attr.path().is_ident(name));
        function.attrs.iter().filter(kept).cloned().collect()
    };
    Ok(Method {
        ident: signature.ident.clone(),
        doc: docs::text(&function.attrs),
        attrs: named(&["doc", "cfg", "deprecated"]),
        cfgs: named(&["cfg"]),
        read,
        access: Access::Public,
        users: None,
        presence: None,
        formerly: Vec::new(),
        task_role: None,
        group: None,
        is_handler: false,
        transaction_mark: None,
        socket: None,
        indexes: None,
        row_version: None,
        takes_context,
        params,
        value,
        error,
    })
}

fn plain_function(signature: &Signature) -> Result<()> {
    if let Some(keyword) = &signature.asyncness {
        return Err(Error::new_spanned(
            keyword,
            "a grain method cannot be `async`: calls to other grains block until they return. Remove `async`",
        ));
    }
    concrete_and_safe(signature)
}

fn concrete_and_safe(signature: &Signature) -> Result<()> {
    if !signature.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &signature.generics,
            "a grain method cannot have type or lifetime parameters: its arguments are deserialized from JSON",
        ));
    }
    if let Safety::Unsafe(keyword) = &signature.safety {
        return Err(Error::new_spanned(
            keyword,
            "a grain method cannot be `unsafe`: any client can call it",
        ));
    }
    Ok(())
}

/// Refuses a `#[cfg]`: `#[grain]` sees it before the compiler does, and can't know whether it holds.
fn unconditional(signature: &Signature) -> Result<()> {
    for input in &signature.inputs {
        let attrs = match input {
            FnArg::Receiver(receiver) => &receiver.attrs,
            FnArg::Typed(typed) => &typed.attrs,
        };
        let is_condition = |attr: &&Attribute| attr.path().is_ident("cfg") || attr.path().is_ident("cfg_attr");
        if let Some(condition) = attrs.iter().find(is_condition) {
            return Err(Error::new_spanned(
                condition,
                "an argument cannot have `#[cfg]`: write the method twice, each with its own `#[cfg]`",
            ));
        }
    }
    Ok(())
}

/// The receiver's type, so that `&mut self` and `self: &mut Self` are treated alike.
pub(crate) fn type_of(receiver: &Receiver) -> Type {
    match &receiver.kind {
        ReceiverKind::Reference(and, lifetime, mutability) => parse_quote!(#and #lifetime #mutability Self),
        ReceiverKind::Typed(_, ty) => (**ty).clone(),
        _ => parse_quote!(Self),
    }
}

fn check_receiver(receiver: &Receiver, read: bool) -> Result<()> {
    let ty = type_of(receiver);
    let reference = match bare(&ty) {
        Type::Reference(reference) if is_named(&reference.elem, "Self") && reference.lifetime.is_none() => reference,
        _ => {
            return Err(Error::new_spanned(
                receiver,
                "a grain method must take `&mut self` or, with `#[read]`, `&self`: the grain outlives the call",
            ));
        }
    };
    if read && reference.mutability.is_some() {
        return Err(Error::new_spanned(
            receiver,
            "a `#[read]` method must take `&self`, because its changes would not be committed. Take `&self`, or \
             remove `#[read]`",
        ));
    }
    Ok(())
}

/// Refuses equal names: callers see no difference between `n` and `_n`.
fn distinct(params: &[Param]) -> Result<()> {
    for (place, param) in params.iter().enumerate() {
        let name = param.name();
        if params[..place].iter().any(|before| before.name() == name) {
            return Err(Error::new_spanned(
                &param.ident,
                format!("duplicate argument name `{name}` (a leading `_` is ignored): rename one of them"),
            ));
        }
    }
    Ok(())
}

fn parse_param(input: &FnArg, grain: &Ident) -> Result<Param> {
    let FnArg::Typed(typed) = input else {
        return Err(Error::new_spanned(input, "`self` must be the first parameter"));
    };
    if is_context(&typed.ty) {
        return Err(Error::new_spanned(
            typed,
            "the context must appear only once, directly after `self`",
        ));
    }
    if speaks_of_context(&typed.ty) {
        return Err(Error::new_spanned(
            &typed.ty,
            "the context must be declared as `ctx: &Context`, directly after `self`",
        ));
    }
    let Pat::Ident(name) = &*typed.pat else {
        return Err(Error::new_spanned(
            &typed.pat,
            "an argument must be a plain name, not a pattern: callers refer to it by name",
        ));
    };
    if plain(&name.ident).trim_start_matches('_').is_empty() {
        return Err(Error::new_spanned(
            name,
            "an argument must have a name: callers refer to it by name",
        ));
    }
    let ty = owned(&typed.ty, grain, "an argument")?;
    Ok(Param {
        ident: name.ident.clone(),
        ty,
    })
}

fn parse_output(output: &ReturnType, grain: &Ident) -> Result<(Type, Option<Type>)> {
    let ReturnType::Type(_, ty) = output else {
        return Ok((parse_quote!(()), None));
    };
    let Some(parts) = result_parts(ty) else {
        return Ok((owned(ty, grain, "a return value")?, None));
    };
    let parts: Vec<&Type> = parts.collect();
    let [value, error] = parts.as_slice() else {
        return Err(Error::new_spanned(
            ty,
            "write both types of `Result<T, E>`: the error type is part of the method's schema",
        ));
    };
    let value = owned(value, grain, "a return value")?;
    Ok((value, Some(types::error(error, grain)?)))
}

pub(crate) fn parse_activate(function: &ImplItemFn, grain: &Ident) -> Result<Activate> {
    let signature = &function.sig;
    plain_function(signature)?;
    let inputs: Vec<&FnArg> = signature.inputs.iter().collect();
    let takes_context = matches!(inputs.as_slice(), [FnArg::Typed(ctx)] if is_context(&ctx.ty));
    let fallible = match &signature.output {
        ReturnType::Type(_, ty) if is_named(ty, "Self") || is_named(ty, &grain.to_string()) => Some(false),
        ReturnType::Type(_, ty) if result_parts(ty).is_some() => Some(true),
        _ => None,
    };
    match fallible {
        Some(fallible) if takes_context => Ok(Activate { fallible }),
        _ => Err(Error::new_spanned(
            signature,
            "`activate` must be declared as `fn activate(ctx: &Context) -> Self`, or `-> Result<Self, E>`",
        )),
    }
}

pub(crate) fn parse_check(function: &ImplItemFn) -> Result<Ident> {
    let signature = &function.sig;
    plain_function(signature)?;
    let reads_self = signature.receiver().is_some_and(
        |receiver| matches!(bare(&type_of(receiver)), Type::Reference(reference) if reference.mutability.is_none() && is_named(&reference.elem, "Self")),
    );
    let is_unit = |ty: &Type| matches!(bare(ty), Type::Tuple(tuple) if tuple.elems.is_empty());
    let fallible = matches!(&signature.output, ReturnType::Type(_, ty)
        if result_parts(ty).is_some_and(|mut parts| parts.next().is_some_and(is_unit)));
    if !reads_self || signature.inputs.len() != 1 || !fallible {
        return Err(Error::new_spanned(
            signature,
            "`#[check]` requires the signature `fn(&self) -> Result<(), E>`",
        ));
    }
    Ok(signature.ident.clone())
}

/// The name without the `r#` of a keyword.
pub(crate) fn plain(ident: &Ident) -> String {
    let name = ident.to_string();
    name.strip_prefix("r#").unwrap_or(&name).to_owned()
}
