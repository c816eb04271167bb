//! Tests of whole storages. [`suite`] is the contract, run against each implementation. The others test the one on
//! disk: power cuts ([`crashes`]), disk use ([`growth`]), limits, copies of other hosts' grains, vacancies,
//! effects.

mod copies;
mod crashes;
mod damage;
mod effects;
mod growth;
mod limits;
pub(super) mod noise;
pub(super) mod suite;
mod vacancies;
