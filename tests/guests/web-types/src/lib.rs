//! Small types with HTTP handlers or connections.

pub mod seats;
pub mod site;

granary_sdk::export!(seats::Seats, site::Site, site::Door);
