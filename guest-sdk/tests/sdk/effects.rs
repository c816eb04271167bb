//! Messages, schedules and events on the test host.

mod events;
mod former_names;
mod messages;
mod names;
mod schedules;
mod users;
