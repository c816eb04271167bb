//! The connection to the test's process.

use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::process;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

thread_local! {
    /// Most messages need no response, so they wait here until this process does.
    static UNSENT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static LAST_NUMBER: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn send(message: &Value) {
    UNSENT.with_borrow_mut(|unsent| {
        serde_json::to_writer(&mut *unsent, message).expect("a value can be written to memory");
        unsent.push(b'\n');
    });
}

pub(crate) fn discard_unsent() {
    UNSENT.take();
}

/// Waits for the test's next message. This may be in the middle of a turn, so the process ends here if there is none.
pub(crate) fn receive<T: DeserializeOwned>() -> T {
    let mut line = String::new();
    let exchange = |line| {
        io::stdout().write_all(&UNSENT.take())?;
        io::stdout().flush()?;
        io::stdin().read_line(line)
    };
    let error = match exchange(&mut line) {
        Ok(0) => process::exit(0),
        Ok(_) => match serde_json::from_str(&line) {
            Ok(message) => return message,
            Err(error) => format!("{error}. If another release has built the project, run `granary build`"),
        },
        Err(error) => error.to_string(),
    };
    _ = writeln!(io::stderr(), "error: cannot read the test's message: {error}");
    process::exit(1)
}

/// Waits for the test's answer, for which it runs no guest.
pub(crate) fn ask<T: DeserializeOwned>(question: &Value) -> T {
    send(&json!({ "is": "ask", "question": question }));
    receive()
}

/// Names an instance or a memory in messages.
pub(crate) fn new_number() -> u64 {
    LAST_NUMBER.set(LAST_NUMBER.get() + 1);
    LAST_NUMBER.get()
}
