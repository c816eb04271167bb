//! The host's CPU time for upgrading grains of small rows, in Rust and TypeScript, optionally against another binary.

use std::path::{Path, PathBuf};
use std::{env, fs};

use serde_json::Value;

use super::typescript::input::{BASELINE_VARIABLE, run};
use super::{Effort, Found};
use crate::host::{Server, binary};
use crate::table::{Row, median, thousands};
use crate::{Outcome, cpu_time};

/// Each size in MiB, with the number of grains in a round. The CPU clock ticks only every 10 ms.
const SIZES: [(u64, usize); 3] = [(1, 10), (10, 2), (60, 1)];
/// The size that has a bar against the baseline.
const COMPARED_MIB: u64 = 10;
/// The most that a row of the largest grain may cost, relative to one at that size.
const BAR_LINEAR: f64 = 1.5;
/// The rows that one call adds.
const BLOCK: usize = 1024;

struct Language {
    name: &'static str,
    /// For `granary new --lang`.
    flag: &'static str,
    /// The file of a new project that holds the type `rows`, and its content.
    source: (&'static str, &'static str),
    /// The least speedup over release b32cbec.
    bar: f64,
}

const LANGUAGES: [Language; 2] = [
    Language {
        name: "Rust",
        flag: "rust",
        source: (
            "src/lib.rs",
            "use granary_sdk::prelude::*;
            #[derive(Serialize, Deserialize)]
            pub struct Row { at: u64, value: f64 }
            #[derive(Default, Serialize, Deserialize)]
            pub struct Rows { blocks: Vec<Vec<Row>> }
            #[grain(deny_drops)]
            impl Rows {
                pub fn add(&mut self, count: u64) {
                    let row = |at| Row { at: 1_800_000_000_000 + at, value: at as f64 / 7.0 };
                    self.blocks.push((0..count).map(row).collect());
                }
            }
            granary_sdk::export!(Rows);",
        ),
        bar: 2.0,
    },
    Language {
        name: "TypeScript",
        flag: "typescript",
        source: (
            "src/index.ts",
            "import { grain } from 'granary-sdk';
            @grain
            export class Rows {
              private rows: { id: number; name: string; at: Date; tags: string[] }[] = [];
              add(count: number): void {
                for (let id = this.rows.length, end = id + count; id < end; id++) {
                  this.rows.push({ id, name: `user ${id}`, at: new Date(), tags: ['a'] });
                }
              }
            }",
        ),
        bar: 5.0,
    },
];

/// A binary, and the guest as it builds it with its own SDK.
struct Subject {
    binary: PathBuf,
    module: Vec<u8>,
}

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let mut found = Found::default();
    for language in &LANGUAGES {
        let ours = Subject::build(&binary()?, language)?;
        let baseline = env::var_os(BASELINE_VARIABLE).map(|binary| Subject::build(binary.as_ref(), language));
        let baseline = baseline
            .transpose()
            .map_err(|error| format!("{BASELINE_VARIABLE}: {error}"))?;
        let mut us_per_row = Vec::new();
        for (mib, grains) in SIZES {
            let blocks = ours.blocks_in(mib)?;
            let (mut runs, mut baseline_runs) = (Vec::new(), Vec::new());
            for _ in 0..effort.rounds() {
                runs.push(ours.upgrade_ms(grains, blocks)??);
                baseline_runs.extend(baseline.as_ref().map(|it| it.upgrade_ms(grains, blocks)).transpose()?);
            }
            let ms = median(runs);
            us_per_row.push(1000.0 * ms / (blocks * BLOCK) as f64);
            let rows = thousands((blocks * BLOCK) as f64);
            let row = Row {
                case: format!("{}: upgrade of {mib} MiB, {rows} rows, CPU time", language.name),
                ours: format!("{ms:.0} ms"),
                ..Row::default()
            };
            let bar = (mib == COMPARED_MIB).then_some(language.bar);
            found.rows.push(compared(row, ms, baseline_runs, bar));
        }
        let (middle, large) = (us_per_row[1], us_per_row[2]);
        found.rows.push(Row {
            case: format!("{}: upgrade of {} MiB, CPU time per row", language.name, SIZES[2].0),
            ours: format!("{large:.2} us"),
            against: format!("{middle:.2} us at {COMPARED_MIB} MiB"),
            ratio: format!("{:.2}x", large / middle),
            bar: format!("<= {BAR_LINEAR}x"),
            holds: Some(large <= middle * BAR_LINEAR),
        });
    }
    Ok(found)
}

/// Adds the baseline's runs to a row, if there are any.
fn compared(row: Row, ms: f64, baseline: Vec<Result<f64, String>>, bar: Option<f64>) -> Row {
    let baseline = match baseline.into_iter().collect::<Result<Vec<_>, _>>() {
        Ok(runs) if runs.is_empty() => return row,
        Ok(runs) => median(runs),
        Err(code) => {
            let against = format!("{code} in the baseline");
            return Row { against, ..row };
        }
    };
    Row {
        against: format!("{baseline:.0} ms in the baseline"),
        ratio: format!("{:.1}x as fast", baseline / ms),
        bar: bar.map(|bar| format!(">= {bar}x b32cbec")).unwrap_or_default(),
        holds: bar.map(|bar| baseline >= ms * bar),
        ..row
    }
}

impl Subject {
    fn build(binary: &Path, language: &Language) -> Outcome<Subject> {
        let (binary, directory) = (fs::canonicalize(binary)?, tempfile::tempdir()?);
        let project = directory.path().join("rows");
        run(&binary, &["new", "rows", "--lang", language.flag], directory.path())?;
        // The template's tests would not compile without its type.
        fs::remove_dir_all(project.join("src"))?;
        fs::create_dir(project.join("src"))?;
        fs::write(project.join(language.source.0), language.source.1)?;
        if project.join("package.json").exists() {
            run("npm".as_ref(), &["install", "--no-audit", "--no-fund"], &project)?;
        }
        let printed = run(&binary, &["build"], &project)?;
        let module = fs::read(project.join(printed.lines().last().ok_or("no module was built")?))?;
        Ok(Subject { binary, module })
    }

    fn start(&self) -> Outcome<Server> {
        let server = Server::of_binary(&self.binary, &["--idle-timeout", "1h", "--http-deadline", "60s"])?;
        server.request("PUT", "/v1/modules/rows", &self.module)?;
        Ok(server)
    }

    /// How many blocks add so much to an empty grain's memory, without taking it above the largest size.
    fn blocks_in(&self, mib: u64) -> Outcome<usize> {
        let server = self.start()?;
        let memory_bytes = || -> Outcome<u64> {
            Ok(status(&server, 0)?["memory_bytes"]
                .as_u64()
                .ok_or("the grain has no memory")?)
        };
        add(&server, 0, 0)?;
        let (wanted, mut blocks) = ((memory_bytes()? + (mib << 20)).min(SIZES[2].0 << 20), 0);
        while memory_bytes()? < wanted {
            add(&server, 0, BLOCK)?;
            blocks += 1;
        }
        Ok(blocks)
    }

    /// The CPU time per grain, including its commit, or the code with which an upgrade failed.
    fn upgrade_ms(&self, grains: usize, blocks: usize) -> Outcome<Result<f64, String>> {
        let server = self.start()?;
        for grain in 0..grains {
            (0..blocks).try_for_each(|_| add(&server, grain, BLOCK))?;
        }
        // An extra custom section makes the same code a new revision.
        server.request(
            "PUT",
            "/v1/modules/rows",
            &[&self.module[..], &[0, 2, 1, b'r']].concat(),
        )?;
        let before_us = cpu_us(&server)?;
        (0..grains).try_for_each(|grain| add(&server, grain, 0))?;
        let used_us = cpu_us(&server)? - before_us;
        for grain in 0..grains {
            let status = status(&server, grain)?;
            if status["revision"] != 2 {
                return Ok(Err(status["upgrade_failure"]["code"].to_string()));
            }
        }
        Ok(Ok(used_us / 1000.0 / grains as f64))
    }
}

fn add(server: &Server, grain: usize, rows: usize) -> Outcome<()> {
    let path = format!("/v1/grains/rows/{grain}/add");
    server.request("POST", &path, format!("[{rows}]").as_bytes()).map(drop)
}

fn status(server: &Server, grain: usize) -> Outcome<Value> {
    let text = server.request("GET", &format!("/v1/grains/rows/{grain}"), b"")?;
    Ok(serde_json::from_str(&text)?)
}

/// The host's CPU time so far, without checkpoints. No call waits for those, and they may belong to earlier commits.
fn cpu_us(server: &Server) -> Outcome<f64> {
    Ok(cpu_time::total_us(&[server.pid()])? - cpu_time::threads_us(server.pid(), "checkpointer")?)
}
