//! Small types that use no effects, so that their modules import nothing but calls and the log.

pub mod outlet;
pub mod probe_stateless;
pub mod probe_volatile;
pub mod rows;
pub mod shape_1;
pub mod sync_bank;
pub mod trader_1;

granary_sdk::export!(
    outlet::Outlet,
    probe_stateless::ProbeStateless,
    probe_volatile::ProbeVolatile,
    rows::Rows,
    shape_1::Shape,
    sync_bank::Account,
    trader_1::Trader
);
