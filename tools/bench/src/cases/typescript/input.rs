//! The host's CPU time for large typed arguments and for decoding text, optionally against another binary.

use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use serde_json::{Value, json};

use crate::cases::{Effort, Found};
use crate::host::{Server, binary};
use crate::table::{Row, median};
use crate::{Outcome, cpu_time};

/// Names the binary to compare with.
pub(crate) const BASELINE_VARIABLE: &str = "GRANARY_BENCH_BASELINE";
/// It is among the SDK's test guests so that the SDK's type check and lint cover it.
const GUEST: &str = include_str!("../../../../../guest-sdk/typescript/test/guests/inputs.ts");
const ARGUMENT_BYTES: usize = 500 << 10;
const TEXT_BYTES: usize = 250_000;
/// The least CPU time of a call that decodes, so that decoding outweighs the call itself.
const DECODING_CALL_US: f64 = 50_000.0;
/// The most that arguments may cost, relative to release b32cbec.
const BAR_ARGUMENTS: f64 = 0.2;
/// The most that a byte of text may cost, relative to ASCII.
const BAR_TEXT: f64 = 2.0;

const LATIN: Range<u32> = 0x61..0x7b;
/// Each writing system's letters, and its spaces per 100 characters. ASCII comes first.
const SCRIPTS: [(&str, &[Range<u32>], u32); 8] = [
    ("ASCII", &[LATIN], 16),
    ("French", &[LATIN, 0xe8..0xea], 16),
    ("Vietnamese", &[LATIN, 0xe0..0xe4, 0x1ea0..0x1ea6], 20),
    ("Russian", &[0x430..0x440, 0x440..0x450], 16),
    ("Korean", &[0xac00..0xc000, 0xc000..0xd7a4], 25),
    ("Chinese", &[0x3400..0x3500, 0x4e00..0x9000], 0),
    ("Adlam", &[0x1e900..0x1e922, 0x1e922..0x1e944], 16),
    ("emoji", &[0x1f300..0x1f320, 0x1f600..0x1f640], 30),
];

struct Call<'a> {
    server: &'a Server,
    path: String,
    body: String,
}

impl Call<'_> {
    /// Makes the call until the host has used that much CPU time, and at least once. Returns the time per call.
    fn repeat_us(&self, least_us: f64) -> Outcome<f64> {
        let before_us = cpu_time::total_us(&[self.server.pid()])?;
        let mut count = 0.0;
        loop {
            self.server.request("POST", &self.path, self.body.as_bytes())?;
            count += 1.0;
            let used_us = cpu_time::total_us(&[self.server.pid()])? - before_us;
            if used_us >= least_us {
                return Ok(used_us / count);
            }
        }
    }
}

pub(in crate::cases) fn measure(effort: Effort) -> Outcome<Found> {
    let mut servers = vec![start(&binary()?)?];
    if let Some(baseline) = env::var_os(BASELINE_VARIABLE) {
        servers.push(start(baseline.as_ref()).map_err(|error| format!("{BASELINE_VARIABLE}: {error}"))?);
    }
    let mut found = Found::default();
    for (method, argument) in arguments() {
        let body = json!([argument]).to_string();
        let path = format!("/v1/grains/inputs/{method}/{method}");
        let calls = servers.iter().map(|server| Call {
            server,
            path: path.clone(),
            body: body.clone(),
        });
        let calls: Vec<Call> = calls.collect();
        found.rows.push(arguments_row(method, &cpu_ms(effort, &calls)?));
    }
    found.rows.extend(text_rows(&decoding_ms_per_mb(effort, &servers[0])?));
    if let Some(baseline) = servers.get(1) {
        let costs = SCRIPTS.iter().zip(decoding_ms_per_mb(effort, baseline)?);
        let costs: Vec<String> = costs.map(|((name, ..), ms)| format!("{name} {ms:.2}")).collect();
        let note = format!("TypeScript: the baseline decodes in ms/MB: {}", costs.join(", "));
        found.notes.push(note);
    }
    Ok(found)
}

/// Starts a host of a binary, with the guest as that binary builds it.
fn start(binary: &Path) -> Outcome<Server> {
    let binary = fs::canonicalize(binary)?;
    let directory = tempfile::tempdir()?;
    let project = directory.path().join("counter");
    run(&binary, &["new", "counter", "--lang", "typescript"], directory.path())?;
    fs::write(project.join("src/inputs.ts"), GUEST)?;
    // The template's class stays, because its tests import it.
    let script = project.join("src/index.ts");
    fs::write(&script, fs::read_to_string(&script)? + "export * from './inputs.ts';\n")?;
    run("npm".as_ref(), &["install", "--no-audit", "--no-fund"], &project)?;
    run(&binary, &["build"], &project)?;
    let server = Server::of_binary(&binary, &["--idle-timeout", "1h"])?;
    let module = fs::read(project.join(".granary/modules/inputs.wasm"))?;
    server.request("PUT", "/v1/modules/inputs", &module)?;
    Ok(server)
}

/// Returns what the program printed.
pub(in crate::cases) fn run(program: &Path, args: &[&str], directory: &Path) -> Outcome<String> {
    let failed = |why: &dyn std::fmt::Display| format!("`{} {}` failed: {why}", program.display(), args.join(" "));
    let output = Command::new(program).args(args).current_dir(directory).output();
    let output = output.map_err(|error| failed(&error))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// The host's CPU time for each of these calls: the median of rounds in which they alternate.
fn cpu_ms(effort: Effort, calls: &[Call]) -> Outcome<Vec<f64>> {
    // The first call activates the grain and grows its memory.
    for call in calls {
        call.repeat_us(0.0)?;
    }
    // The clock ticks every 10 ms, so a run lasts for an amount of CPU time and not for a number of calls.
    let least_us = effort.seconds() / 2.0 * 1e6;
    let mut runs = vec![Vec::new(); calls.len()];
    for _ in 0..effort.rounds() {
        for (call, runs) in calls.iter().zip(&mut runs) {
            runs.push(call.repeat_us(least_us)? / 1000.0);
        }
    }
    Ok(runs.into_iter().map(median).collect())
}

/// `ms` has our cost, and then the baseline's if there is one.
fn arguments_row(method: &str, ms: &[f64]) -> Row {
    let row = Row {
        case: format!("TypeScript: 500 KiB of typed arguments, {method}, CPU time per call"),
        ours: format!("{:.1} ms", ms[0]),
        ..Row::default()
    };
    let &[ours, baseline] = ms else { return row };
    Row {
        against: format!("{baseline:.1} ms in the baseline"),
        ratio: format!("{:.2}x", ours / baseline),
        bar: format!("<= {BAR_ARGUMENTS}x b32cbec"),
        holds: Some(ours <= baseline * BAR_ARGUMENTS),
        ..row
    }
}

/// In the order of [`SCRIPTS`].
fn decoding_ms_per_mb(effort: Effort, server: &Server) -> Outcome<Vec<f64>> {
    let (mut calls, mut megabytes) = (Vec::new(), Vec::new());
    for (name, letters, spaces) in SCRIPTS {
        let body = json!([text(letters, spaces)]).to_string();
        server.request("POST", &format!("/v1/grains/inputs/{name}/store"), body.as_bytes())?;
        // A count that suits a fast decoder would make a slow one miss the call's deadline.
        let decode = |times: usize| Call {
            server,
            path: format!("/v1/grains/inputs/{name}/decode"),
            body: format!("[{times}]"),
        };
        let mut times = 1;
        while decode(times).repeat_us(0.0)? < DECODING_CALL_US {
            times *= 2;
        }
        calls.push(decode(times));
        megabytes.push((TEXT_BYTES * times) as f64 / 1e6);
    }
    let costs = cpu_ms(effort, &calls)?;
    Ok(costs
        .iter()
        .zip(megabytes)
        .map(|(ms, megabytes)| ms / megabytes)
        .collect())
}

fn text_rows(costs: &[f64]) -> impl Iterator<Item = Row> {
    let ascii = costs[0];
    SCRIPTS.iter().zip(costs).skip(1).map(move |((name, ..), ms)| Row {
        case: format!("TypeScript: decoding {name}, CPU time"),
        ours: format!("{ms:.2} ms/MB"),
        against: format!("{ascii:.2} ms/MB for ASCII"),
        ratio: format!("{:.2}x", ms / ascii),
        bar: format!("<= {BAR_TEXT}x"),
        holds: Some(*ms <= ascii * BAR_TEXT),
    })
}

/// Random letters and spaces, since a branch predictor would learn a repeated sample.
fn text(letters: &[Range<u32>], spaces: u32) -> String {
    let letters: Vec<char> = letters.iter().cloned().flatten().filter_map(char::from_u32).collect();
    let (mut text, mut random) = (String::new(), Lehmer(1));
    while text.len() < TEXT_BYTES {
        let letter = letters[random.below(letters.len() as u32) as usize];
        text.push(if random.below(100) < spaces { ' ' } else { letter });
    }
    text
}

/// The guest's methods, each with its argument.
fn arguments() -> [(&'static str, Value); 4] {
    let mut random = Lehmer(1);
    let mut number = || f64::from(random.below(100_000)) / 100.0;
    let records = fill(|id| {
        let mut line = json!({
            "id": id, "sku": format!("SKU-{id}"), "name": format!("Item number {id}"), "price": number(),
            "tags": ["a", "bb"], "active": true, "place": { "x": number(), "y": number() },
        });
        if id % 3 > 0 {
            line["note"] = json!("gift");
        }
        line
    });
    let at = "2030-01-15T12:00:00Z";
    let events = fill(|id| match id % 3 {
        0 => json!({ "kind": "click", "at": at, "target": format!("#b{id}"), "user": (1 << 60) + id }),
        1 => json!({ "kind": "scroll", "at": at, "by": number(), "ref": null }),
        _ => json!({ "kind": "key", "at": at, "key": "a" }),
    });
    // Each of these strings is as long as the member that it stands for.
    let members = fill(|id| json!(format!("key-{id}:{id}"))).len();
    let table = (0..members).map(|id| (format!("key-{id}"), json!(id)));
    [
        ("records", records.into()),
        ("events", events.into()),
        ("numbers", fill(|_| json!(number())).into()),
        ("table", Value::Object(table.collect())),
    ]
}

/// The items of a JSON array of [`ARGUMENT_BYTES`].
fn fill(mut item: impl FnMut(u64) -> Value) -> Vec<Value> {
    let (mut items, mut bytes) = (Vec::new(), 0);
    while bytes < ARGUMENT_BYTES {
        let item = item(items.len() as u64);
        bytes += item.to_string().len() + 1;
        items.push(item);
    }
    items
}

/// Gives every run the same input.
struct Lehmer(u64);

impl Lehmer {
    fn below(&mut self, limit: u32) -> u32 {
        self.0 = self.0 * 48_271 % 2_147_483_647;
        self.0 as u32 % limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_argument_has_the_stated_size() {
        for (method, argument) in arguments() {
            let bytes = argument.to_string().len();
            assert!(bytes.abs_diff(ARGUMENT_BYTES) < 1024, "{method}: {bytes}");
        }
    }
}
