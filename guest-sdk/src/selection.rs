//! Selects the type of a module when a crate exports several: `export!(Order, Stock)`.
//!
//! `granary build` compiles the crate once for each type, with the type's name in `GRANARY_EXPORT`. The selection
//! happens at compile time, so a module holds no code or constants of the other types and does not change with them.
//!
//! `granary dev` sets `GRANARY_EXPORT_ALL` instead. That builds one module with all types, which selects at run time.

use std::marker::PhantomData;

/// `A` if the condition holds, else `B`.
#[derive(Debug)]
pub struct If<const CONDITION: bool, A, B>(PhantomData<(A, B)>);

pub trait Select {
    type Grain;
}

impl<A, B> Select for If<true, A, B> {
    type Grain = A;
}

impl<A, B> Select for If<false, A, B> {
    type Grain = B;
}

/// Whether the type `name` is the wanted one. If none is wanted, the first is.
pub const fn is_selected(name: &str, wanted: Option<&str>) -> bool {
    match wanted {
        Some(wanted) => name.eq_ignore_ascii_case(wanted),
        None => true,
    }
}

/// Fails the build if no type has the wanted name.
pub const fn check_exports(names: &[&str], wanted: Option<&str>) {
    match names {
        [name, ..] if is_selected(name, wanted) => {}
        [_, rest @ ..] => check_exports(rest, wanted),
        [] => panic!("GRANARY_EXPORT names none of the exported grain types"),
    }
}

/// A name and a line feed, `N` bytes together.
pub const fn name_line<const N: usize>(name: &str) -> [u8; N] {
    let mut line = [b'\n'; N];
    line.split_at_mut(name.len()).0.copy_from_slice(name.as_bytes());
    line
}

/// The selected one of several types.
#[doc(hidden)]
#[macro_export]
macro_rules! __selected {
    ($last:ty) => { $last };
    ($first:ty, $($rest:ty),+) => {
        <$crate::__private::If<
            { $crate::__private::is_selected(<$first as $crate::Grain>::NAME, ::core::option_env!("GRANARY_EXPORT")) },
            $first,
            $crate::__selected!($($rest),+),
        > as $crate::__private::Select>::Grain
    };
}

/// Whether the module gets all types.
#[doc(hidden)]
#[macro_export]
macro_rules! __has_all_types {
    () => {
        ::core::option_env!("GRANARY_EXPORT_ALL").is_some()
    };
}
