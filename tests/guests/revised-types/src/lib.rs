//! The second revisions of small types. Their first revisions are in other crates, so that an upgrade changes the code.

#[path = "../../mixed-types/src/parcel.rs"]
pub mod parcel_2;
pub mod shape_2;
pub mod trader_2;
pub mod values_2;

granary_sdk::export!(parcel_2::Parcel, shape_2::Shape, trader_2::Trader, values_2::Values);
