//! The functions that a module exports, and the macros that give them symbols.

use std::cell::RefCell;
use std::thread::LocalKey;

use super::generated::granary::grain::tasks;
use super::generated::granary::grain::types::{Context, Fault, FaultKind};
use super::{begin, init_hook};
use crate::Grain;
use crate::instance::Instance;

/// `granary dev` finds this text in a module with all types, and overwrites it with a name and spaces.
static TYPE_NAME: [u8; 63] = *b"granary dev writes the name of the module's grain type here....";

/// The method through which the host runs tasks. No method of a grain can have this name.
const STEP: &str = "#task";

/// What the exported functions do for one grain type.
pub trait Exported {
    fn name(&self) -> &'static str;
    fn init(&self);
    fn describe(&self) -> Vec<u8>;
    fn call(&'static self, context: Context, method: &str, args: &[u8]) -> Result<Vec<u8>, Fault>;
    fn save(&'static self) -> Result<Vec<u8>, Fault>;
    fn save_exactly(&'static self) -> Result<Vec<u8>, Fault>;
    fn load(&'static self, context: Context, version: u32, state: Vec<u8>) -> Result<(), Fault>;
    fn check(&'static self, context: &Context) -> Result<(), Fault>;
}

/// `self` holds the module's one grain.
impl<G: Grain> Exported for LocalKey<RefCell<Instance<G>>> {
    fn name(&self) -> &'static str {
        G::NAME
    }

    fn init(&self) {
        init_hook::init::<G>();
    }

    fn describe(&self) -> Vec<u8> {
        crate::describe::json::<G>()
    }

    fn call(&'static self, context: Context, method: &str, args: &[u8]) -> Result<Vec<u8>, Fault> {
        self.with_borrow_mut(|instance| {
            if !instance.is_made() {
                begin();
                init_hook::prepare::<G>();
            }
            // The condition is a constant, so that a module without tasks does not import their functions.
            let reply = if const { G::TASKS.is_some() } && method == STEP {
                let report = instance.step(&context.into(), tasks::take_step());
                report.map(|report| tasks::end_step(&report)).map(|()| b"null".to_vec())
            } else {
                instance.call(&context.into(), method, args)
            };
            reply.map_err(|fault| {
                let mut fault = Fault::from(fault);
                if !instance.is_made() {
                    fault.kind = FaultKind::ActivationFailed;
                }
                fault
            })
        })
    }

    fn save(&'static self) -> Result<Vec<u8>, Fault> {
        self.with_borrow(|instance| Ok(instance.save()?))
    }

    fn save_exactly(&'static self) -> Result<Vec<u8>, Fault> {
        self.with_borrow(|instance| Ok(instance.save_exactly()?))
    }

    fn load(&'static self, context: Context, version: u32, state: Vec<u8>) -> Result<(), Fault> {
        self.with_borrow_mut(|instance| {
            begin();
            init_hook::prepare::<G>();
            Ok(instance.load(&context.into(), version, state)?)
        })
    }

    fn check(&'static self, context: &Context) -> Result<(), Fault> {
        self.with_borrow(|instance| match context.request_id.as_str() {
            // Reports that the host asks for; see docs/reference/states.md.
            "dropped-fields" => Err(instance.dropped_fields().into()),
            "omitted-fields" => Err(instance.omitted_fields().into()),
            _ => Ok(instance.check()?),
        })
    }
}

/// The one of `types` whose name has been written into the module.
pub fn named(types: &[&'static dyn Exported]) -> &'static dyn Exported {
    // The compiler must not know the text, which changes after it has run.
    let name = std::hint::black_box(&TYPE_NAME).trim_ascii_end();
    let found = types.iter().find(|exported| exported.name().as_bytes() == name);
    *found.expect("GRANARY_EXPORT_ALL is only for `granary dev`")
}

/// A text's bytes, of which there are `N`.
pub const fn bytes<const N: usize>(text: &str) -> [u8; N] {
    match text.as_bytes().first_chunk() {
        Some(bytes) => *bytes,
        None => panic!("a text of another length"),
    }
}

/// Lists a type in the custom sections from which `granary` learns what else the crate has.
#[doc(hidden)]
#[macro_export]
macro_rules! __list {
    ($grain:ty) => {
        const _: () = {
            const __LEN: usize = <$grain as $crate::Grain>::NAME.len() + 1;
            #[allow(dead_code, reason = "read from the module file")]
            // SAFETY: the section's name means nothing to the linker, and the host doesn't run what is in it.
            #[unsafe(link_section = "granary:grain/crate-types")]
            static LINE: [u8; __LEN] = $crate::__private::name_line(<$grain as $crate::Grain>::NAME);

            const __HAS_HOOK: bool = $crate::__has_all_types!() && <$grain as $crate::Grain>::INIT_HOOK.is_some();
            #[allow(dead_code, reason = "read from the module file")]
            // SAFETY: as above.
            #[unsafe(link_section = "granary:grain/crate-hooks")]
            static HOOK_LINE: [u8; __LEN * __HAS_HOOK as usize] = *LINE.first_chunk().unwrap();
        };
    };
}

/// A reference to an [`Exported`] with a grain of its own.
#[doc(hidden)]
#[macro_export]
macro_rules! __exported {
    ($grain:ty) => {{
        ::std::thread_local! {
            // There is one thread: this is a plain static in linear memory, part of the grain's image.
            static INSTANCE: ::std::cell::RefCell<$crate::__private::Instance<$grain>> =
                const { ::std::cell::RefCell::new($crate::__private::Instance::new()) };
        }
        &INSTANCE
    }};
}

/// Makes the symbols. [`export!`](crate::export) is what people write.
///
/// The module is that of `$grain`, unless it is built with all types. The choice is a constant, so the other branch adds
/// nothing to the module.
#[doc(hidden)]
#[macro_export]
macro_rules! __export {
    ($grain:ty $(; $($all:ty),+)?) => {
        const _: () = {
            #[inline(always)]
            fn exported() -> &'static dyn $crate::bindings::Exported {
                $(
                    if const { $crate::__has_all_types!() } {
                        return $crate::bindings::named(&[$($crate::__exported!($all)),+]);
                    }
                )?
                $crate::__exported!($grain)
            }

            // For tools that want the type's name without running the module. A section of its own is in no grain's memory.
            #[used]
            // SAFETY: the section's name means nothing to the linker, and the host doesn't run what is in it.
            #[unsafe(link_section = "granary:grain/type")]
            static NAME: [u8; <$grain as $crate::Grain>::NAME.len()] =
                $crate::bindings::bytes(<$grain as $crate::Grain>::NAME);

            // Not empty if the type has an init hook, which tells `granary` to call the export of the same name.
            #[allow(dead_code, reason = "read from the module file")]
            // SAFETY: as above.
            #[unsafe(link_section = "granary:grain/init")]
            static HAS_INIT_HOOK: [u8; <$grain as $crate::Grain>::INIT_HOOK.is_some() as usize] =
                [1; <$grain as $crate::Grain>::INIT_HOOK.is_some() as usize];

            // SAFETY: nothing else has this name.
            #[unsafe(export_name = "granary:grain/init")]
            extern "C" fn run_init_hook() {
                exported().init();
            }

            struct Exports;

            impl $crate::bindings::exports::granary::grain::handler::Guest for Exports {
                fn describe() -> ::std::vec::Vec<u8> {
                    exported().describe()
                }

                fn call(
                    context: $crate::bindings::granary::grain::types::Context,
                    method: ::std::string::String,
                    args: ::std::vec::Vec<u8>,
                ) -> ::std::result::Result<::std::vec::Vec<u8>, $crate::bindings::granary::grain::types::Fault>
                {
                    exported().call(context, &method, &args)
                }

                fn save() -> ::std::result::Result<::std::vec::Vec<u8>, $crate::bindings::granary::grain::types::Fault>
                {
                    exported().save()
                }

                fn load(
                    context: $crate::bindings::granary::grain::types::Context,
                    version: u32,
                    state: ::std::vec::Vec<u8>,
                ) -> ::std::result::Result<(), $crate::bindings::granary::grain::types::Fault> {
                    exported().load(context, version, state)
                }

                fn check(
                    context: $crate::bindings::granary::grain::types::Context,
                ) -> ::std::result::Result<(), $crate::bindings::granary::grain::types::Fault> {
                    exported().check(&context)
                }
            }

            impl $crate::bindings::exports::granary::grain::exact::Guest for Exports {
                fn save() -> ::std::result::Result<::std::vec::Vec<u8>, $crate::bindings::granary::grain::types::Fault>
                {
                    exported().save_exactly()
                }
            }

            $crate::bindings::export_world!(Exports with_types_in $crate::bindings);
        };
    };
}
