//! Small types with rows, tasks or effects. None may ask for its caller, or hosts would stop sharing the live reads of
//! `board` among users.

pub mod board;
pub mod job;
pub mod login;
pub mod parcel;

granary_sdk::export!(board::Board, job::Job, login::Login, parcel::Parcel);
