//! The type `system`, which the tests build for both `wasm32-wasip1` and `wasm32-wasip2`.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{IsTerminal, Read};
use std::net::{TcpStream, UdpSocket};
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;

static SQUARES: OnceLock<HashMap<u32, u32>> = OnceLock::new();

fn fill_squares() {
    SQUARES.get_or_init(|| (0..100).map(|n| (n, n * n)).collect());
}

/// Counts the lines that it has printed.
#[derive(Default, Serialize, Deserialize)]
pub struct System {
    printed: HashMap<String, u32>,
}

#[grain(name = "system", init = fill_squares)]
impl System {
    /// Prints a line on each stream, and returns how often it has printed this text.
    #[allow(clippy::print_stdout, reason = "that is what it tests")]
    pub fn print(&mut self, text: String) -> u32 {
        let count = self.printed.entry(text.clone()).or_default();
        *count += 1;
        println!("out {text} {count}");
        eprintln!("err {text} {count}");
        *count
    }

    /// Calls another grain, and sends it a message.
    pub fn relay(&mut self, ctx: &Context, to: String) -> Result<u32, EffectError> {
        ctx.send::<Self>(&to).print("sent".to_owned())?;
        Ok(ctx.grain::<Self>(to).print("called".to_owned()).unwrap_or(0))
    }

    /// How often it has printed this text.
    #[read]
    pub fn count(&self, text: String) -> u32 {
        self.printed.get(&text).copied().unwrap_or(0)
    }

    /// Reads the table that the init hook has filled.
    #[read]
    pub fn square(&self, n: u32) -> Option<u32> {
        SQUARES.get()?.get(&n).copied()
    }

    /// What a guest sees of the world outside.
    #[read]
    pub fn surroundings(&self) -> Vec<String> {
        vec![
            format!("variables {:?}", std::env::vars().collect::<Vec<_>>()),
            format!("arguments {}", std::env::args().count()),
            format!("input {:?}", std::io::stdin().read(&mut [0; 8]).ok()),
            format!("terminal {}", std::io::stdout().is_terminal()),
            format!("file {}", std::fs::read("/etc/hostname").is_ok()),
            format!("tcp {}", TcpStream::connect("127.0.0.1:9").is_ok()),
            format!("name {}", TcpStream::connect("example.invalid:9").is_ok()),
            format!("udp {}", UdpSocket::bind("127.0.0.1:0").is_ok()),
        ]
    }

    /// Sleeps. Returns for how many milliseconds, the Unix time in seconds, and a hash with a random seed.
    #[read]
    pub fn sleep(&self, ms: u64) -> (u64, u64, u64) {
        let began = Instant::now();
        std::thread::sleep(Duration::from_millis(ms));
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        (
            began.elapsed().as_millis() as u64,
            now.as_secs(),
            RandomState::new().hash_one(0),
        )
    }

    /// Changes the state, and then panics or exits.
    pub fn fail(&mut self, exits: bool) {
        self.printed.clear();
        assert!(exits, "asked to fail");
        std::process::exit(1);
    }
}

granary_sdk::export!(System);
