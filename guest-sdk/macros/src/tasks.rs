//! Reads `#[task]`, `#[signal]` and the type's options for tasks. Writes the function that starts a task, and the
//! client through which tasks call a grain.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Attribute, Error, FnArg, Ident, ImplItemFn, LitInt, LitStr, Meta, Result, Signature, Type, Visibility};

use crate::client;
use crate::expand;
use crate::options::Options;
use crate::parse::{GrainBlock, Mistakes};
use crate::signature::Method;
use crate::types::{bare, speaks_of_context};

const SHAPE: &str = "`pub async fn name(task: Task<Self>, ...)`";

/// How a method takes part in tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskRole {
    Task,
    Signal,
}

/// The options of `#[grain]` that concern tasks.
#[derive(Debug, Default)]
pub(crate) struct TaskOptions {
    pub(crate) workflow: bool,
    pub(crate) retention: Option<String>,
    pub(crate) drain: Option<String>,
    pub(crate) delete_after: Option<String>,
    /// The first of them that was written.
    pub(crate) first: Option<Ident>,
}

impl TaskOptions {
    pub(crate) const NAMES: [&str; 4] = ["workflow", "task_retention", "task_drain", "delete_after"];
}

/// Checks what only a task's signature must have.
pub(crate) fn check_signature(function: &ImplItemFn) -> Result<()> {
    let signature = &function.sig;
    if let Some(receiver) = signature.receiver() {
        let why = "a `#[task]` method cannot take `self`, because other calls change the state while it waits. Take \
                   `task: Task<Self>`, and reach the state with `task.with(|state| ...)`";
        return Err(Error::new_spanned(receiver, why));
    }
    let is_context = |input: &&FnArg| matches!(input, FnArg::Typed(typed) if speaks_of_context(&typed.ty));
    if let Some(context) = signature.inputs.iter().find(is_context) {
        let why = "a `#[task]` method takes no context: `task: Task<Self>` has the context's methods";
        return Err(Error::new_spanned(context, why));
    }
    if !looks_like_task(function) {
        let why = format!("a `#[task]` method must be declared as {SHAPE}");
        return Err(Error::new_spanned(&signature.ident, why));
    }
    Ok(())
}

/// Whether a function has a task's signature, with or without the attribute.
pub(crate) fn looks_like_task(function: &ImplItemFn) -> bool {
    matches!(function.vis, Visibility::Public(_)) && function.sig.asyncness.is_some() && takes_handle(&function.sig)
}

fn takes_handle(signature: &Signature) -> bool {
    let Some(FnArg::Typed(first)) = signature.inputs.first() else {
        return false;
    };
    let Type::Path(path) = bare(&first.ty) else {
        return false;
    };
    let last = path.path.segments.last();
    last.is_some_and(|last| last.ident == "Task" && !last.arguments.is_none())
}

/// Applies a method's `#[task]` or `#[signal]` attribute, after all others.
pub(crate) fn mark(
    mut method: Method,
    [task, signal]: [Option<Attribute>; 2],
    options: Option<&Options>,
) -> Result<Method> {
    let (mark, role, name) = match (task, signal) {
        (None, None) => return Ok(method),
        (Some(_), Some(mark)) => {
            return Err(Error::new_spanned(mark, "a method cannot be both a task and a signal"));
        }
        (Some(mark), None) => (mark, TaskRole::Task, "`#[task]`"),
        (None, Some(mark)) => (mark, TaskRole::Signal, "`#[signal]`"),
    };
    let options = options.filter(|_| role == TaskRole::Task);
    if role == TaskRole::Task && !matches!(mark.meta, Meta::Path(_)) {
        method.group = Some(group(&mark)?);
    }
    let why = if role == TaskRole::Signal && !matches!(mark.meta, Meta::Path(_)) {
        "this attribute takes no options".to_owned()
    } else if method.read.is_some() {
        format!("a {name} method cannot be a `#[read]`, because it commits: remove `#[read]`")
    } else if method.presence.is_some() {
        format!("a {name} method cannot be a presence hook: send it a message from one")
    } else if options.is_some_and(|options| options.stateless) {
        "a `stateless` grain cannot have tasks, because they wait in its memory: remove `stateless`".to_owned()
    } else if options.is_some_and(|options| options.durability == "Volatile") {
        "a volatile grain cannot have tasks, because a crash would lose them: use another `durability`".to_owned()
    } else {
        method.task_role = Some(role);
        return Ok(method);
    };
    Err(Error::new_spanned(mark, why))
}

/// Reads `#[task(group = "name", limit = 3)]`.
fn group(mark: &Attribute) -> Result<(String, u32)> {
    const RULE: &str = "expected `#[task]`, `#[task(group = \"name\")]` or `#[task(group = \"name\", limit = 3)]`, with a limit from 1 to 1024";
    let (mut name, mut limit) = (None, 1);
    let parsed = mark.parse_nested_meta(|meta| {
        match meta.path.get_ident().map(Ident::to_string).as_deref() {
            Some("group") => name = Some(meta.value()?.parse::<LitStr>()?.value()),
            Some("limit") => limit = meta.value()?.parse::<LitInt>()?.base10_parse()?,
            _ => return Err(meta.error(RULE)),
        }
        Ok(())
    });
    let name = name.filter(|name| parsed.is_ok() && !name.is_empty() && (1..=1024).contains(&limit));
    name.map(|name| (name, limit))
        .ok_or_else(|| Error::new_spanned(mark, RULE))
}

/// Refuses signals and options that no task could use.
pub(crate) fn check(methods: &[Method], options: &TaskOptions, mistakes: &mut Mistakes) {
    // A task that has a mistake of its own is not among the methods.
    if mistakes.any() || methods.iter().any(Method::is_task) {
        return;
    }
    if let Some(option) = &options.first {
        let why = format!("`{option}` requires a `#[task]` method: add one as {SHAPE}");
        mistakes.add(Error::new_spanned(option, why));
    } else if let Some(signal) = methods.iter().find(|method| method.task_role.is_some()) {
        let why = "a `#[signal]` method requires a `#[task]` method in the same block, which awaits `task.signal(..)`";
        mistakes.add(Error::new_spanned(&signal.ident, why));
    }
}

/// The items of the `Grain` implementation, unless the type has no task.
pub(crate) fn implementation(grain: &GrainBlock) -> Option<TokenStream> {
    let with_role = |role| grain.methods.iter().filter(move |it| it.task_role == Some(role));
    with_role(TaskRole::Task).next()?;
    let [methods, signals] = [TaskRole::Task, TaskRole::Signal].map(|role| {
        let names = with_role(role).map(|method| {
            let (cfgs, name) = (&method.cfgs, method.name());
            quote!(#(#cfgs)* #name)
        });
        quote!(&[#(#names),*])
    });
    let options = &grain.options.tasks;
    let workflow = options.workflow;
    let [retention, drain, delete_after] =
        [&options.retention, &options.drain, &options.delete_after].map(|time| match time {
            Some(time) => quote!(::core::option::Option::Some(#time)),
            None => quote!(::core::option::Option::None),
        });
    let groups = grain.methods.iter().filter_map(|method| {
        let (cfgs, name, (group, limit)) = (&method.cfgs, method.name(), method.group.as_ref()?);
        Some(quote!(#(#cfgs)* (#name, #group, #limit)))
    });
    let arms = with_role(TaskRole::Task).map(start_arm);
    Some(quote! {
        const TASKS: ::core::option::Option<::granary_sdk::__private::TaskOptions> =
            ::core::option::Option::Some(::granary_sdk::__private::TaskOptions {
                methods: #methods,
                signals: #signals,
                workflow: #workflow,
                retention: #retention,
                drain: #drain,
                delete_after: #delete_after,
                groups: &[#(#groups),*],
            });

        #[allow(unused_variables, deprecated, reason = "as in `dispatch`")]
        fn start_task(
            task: ::granary_sdk::tasks::Task<Self>,
            method: &str,
            args: &[u8],
        ) -> ::core::result::Result<::granary_sdk::__private::TaskBody, ::granary_sdk::Fault> {
            #[allow(unused_imports, reason = "not every task has arguments or a value")]
            use ::granary_sdk::__private::{Mistaken as _, Required as _, Value as _};
            match method {
                #(#arms)*
                _ => ::core::result::Result::Err(::granary_sdk::Fault::unknown_method(
                    <Self as ::granary_sdk::Grain>::NAME,
                    method,
                    #methods,
                )),
            }
        }
    })
}

fn start_arm(method: &Method) -> TokenStream {
    let Method { ident, cfgs, .. } = method;
    let name = method.name();
    let (read, args) = expand::arguments(method);
    let reply = expand::reply(method, &quote!(body.await));
    quote! {
        #(#cfgs)*
        #name => {
            #read
            let body = Self::#ident(task, #(#args),*);
            ::core::result::Result::Ok(::std::boxed::Box::pin(async move { #reply }))
        }
    }
}

/// The module and the name of the type behind `task.grain`. It is not re-exported, so it collides with no user's name.
pub(crate) fn client_name(grain: &GrainBlock) -> (Ident, Ident) {
    let span = Span::call_site();
    (
        format_ident!("{}_tasks", client::home(grain), span = span),
        format_ident!("{}TaskClient", grain.ident, span = span),
    )
}

pub(crate) fn client(grain: &GrainBlock) -> TokenStream {
    let (home, name) = client_name(grain);
    let methods = grain.callable().map(client_method);
    quote! {
        #[allow(dead_code, unnameable_types, reason = "only `Task` makes this type, and only if a crate asks")]
        mod #home {
            /// Has the grain's methods, as futures for a task.
            #[derive(Debug, Clone)]
            pub struct #name(pub(super) ::granary_sdk::__private::TaskTarget);

            impl ::core::convert::From<::granary_sdk::__private::TaskTarget> for #name {
                fn from(target: ::granary_sdk::__private::TaskTarget) -> Self {
                    Self(target)
                }
            }
        }

        #[allow(dead_code, clippy::too_many_arguments, reason = "mirrors the grain's own methods")]
        impl #home::#name {
            #(#methods)*
        }
    }
}

fn client_method(method: &Method) -> TokenStream {
    let Method {
        ident, attrs, value, ..
    } = method;
    let (error, place) = client::error(method);
    let future = quote_spanned!(place=> ::granary_sdk::tasks::PendingCall<#value, #error>);
    let (receiver, params) = (client::receiver(method), client::params(method));
    let call = client::prepared(method, &quote!(self.0.to()));
    quote! {
        #(#attrs)*
        pub fn #ident(#receiver, #(#params),*) -> #future {
            #[allow(unused_imports, reason = "only a mistake takes this")]
            use ::granary_sdk::__private::Mistaken as _;
            self.0.run(#call)
        }
    }
}
