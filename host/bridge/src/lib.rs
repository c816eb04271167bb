//! Lets the TypeScript SDK's test host run its guests on `granary_local`, over standard input and output.
//!
//! The test's process has the modules and their memories, and this one has the engine. Each message is a line of JSON, and only one
//! side runs at a time:
//!
//! ```text
//! test   {"command":[1,{"call":[{"grain":["counter","a"],"method":"add",...}]}]}
//! engine {"is":"start","instance":7,...}
//! engine {"is":"call","instance":7,"method":"add",...}
//! test   {"import":{"id":0}}
//! engine {"is":"resume","instance":7,"answer":...}
//! test   {"value":"5"}
//! engine {"is":"snapshot","instance":7,"memory":8}
//! engine {"is":"reply","value":["5"]}
//! ```
//!
//! `granary build` writes the SDK that matches its binary, so no release has to understand another's messages.
//!
//! **Not here:** any rule about a grain (`granary_grain`), and the test API (`guest-sdk/typescript/src/testing`).

mod commands;
mod config;
mod crypto;
mod guest;
mod imports;
mod notes;
mod pipe;
mod sessions;
mod values;

use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Code};
use serde::Deserialize;
use serde_json::{Value, json};

use self::commands::{Command, Opening};
use self::crypto::GivenRequest;
use self::values::{Binary, failure_json};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Open(u64, Opening),
    /// A [`Command`]. It has the test's own values, whose types nobody may have checked.
    Command(u64, Value),
    Close(u64),
    /// It belongs to no run. A guest asks in the middle of a turn, so the test sends this to a second process.
    Crypto(Box<GivenRequest>, Option<Binary>),
}

/// Answers the test's requests. The process ends when the test's does.
pub fn serve() -> ! {
    let mut runs = BTreeMap::new();
    loop {
        let result = match pipe::receive() {
            Request::Open(number, opening) => {
                runs.insert(number, opening.open());
                continue;
            }
            Request::Close(number) => {
                runs.remove(&number);
                // The test has forgotten these instances. It is also still writing, so both sides could block on a full pipe.
                pipe::discard_unsent();
                continue;
            }
            Request::Crypto(request, secret) => Ok(crypto::perform(*request, secret)),
            Request::Command(number, command) => Command::deserialize(command)
                .map_err(|error| {
                    CallFailure::before(Code::BadArguments, format!("the test host cannot use this: {error}"))
                })
                .and_then(|command| command.run(&runs[&number])),
        };
        pipe::send(&match result {
            Ok(value) => json!({ "is": "reply", "value": value }),
            Err(failure) => json!({ "is": "reply", "failure": failure_json(&failure) }),
        });
    }
}
