//! Messages, schedules and outgoing HTTP on the test host.

mod events;
mod former_names;
mod messages;
mod names;
mod requests;
mod schedules;
mod users;
