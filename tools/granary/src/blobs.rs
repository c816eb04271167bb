//! `granary blobs`: a grain's blobs, and the store that has their contents.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use granary_api::blobs::{Blob, BlobPage, BlobUsage, DeletedBlobs, StoreStatus, SweepOutcome, SweepReport};
use granary_host::clock;
use ureq::http::Method;

use crate::address::{Address, segment};
use crate::blob_copy::BlobCopy;
use crate::client::Client;
use crate::document::Document;
use crate::output::{self, Format, confirms, counted, note, out};
use crate::progress::Progress;
use crate::{Failure, Target, escape, units};

/// Where logs keep their older entries.
const LOGS: &str = ".log/";

#[derive(Debug, Subcommand)]
pub(crate) enum Blobs {
    /// List a grain's blobs with their sizes
    #[command(alias = "list")]
    Ls {
        /// Grain address, as TYPE/KEY
        grain: Address,
        /// List only names with this prefix
        #[arg(long, default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        format: Format,
        #[command(flatten)]
        target: Target,
    },
    /// Write a blob's contents to stdout or to a file
    #[command(name = "show", visible_alias = "get")]
    Get {
        /// Grain address, as TYPE/KEY
        grain: Address,
        /// Name of the blob
        name: String,
        /// Write to this file instead of stdout; it is replaced only by the complete blob
        #[arg(long, short, value_name = "FILE")]
        output: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
    /// Delete a blob, or all with a prefix, without telling the grain's code
    #[command(alias = "remove")]
    Rm {
        /// Grain address, as TYPE/KEY
        grain: Address,
        /// Name of the blob
        #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
        name: Option<String>,
        /// Delete all blobs whose names have this prefix
        #[arg(long)]
        prefix: Option<String>,
        /// Delete a prefix or a part of a log without asking for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Show the store and its last sweep; exits with 1 if something is wrong
    Status {
        #[command(flatten)]
        format: Format,
        #[command(flatten)]
        target: Target,
    },
    /// Delete the contents of blobs that have been unused for the retention time, and check that none is missing
    Sweep {
        /// Ignore the retention time; earlier states can then no longer be restored with their blobs
        #[arg(long)]
        now: bool,
        /// Ignore the retention time without asking for confirmation
        #[arg(long, requires = "now")]
        yes: bool,
        #[command(flatten)]
        format: Format,
        #[command(flatten)]
        target: Target,
    },
    /// Declare that only this cluster uses the store, so that it is swept again
    Adopt {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
    Copy(BlobCopy),
}

impl Blobs {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Blobs::Ls {
                grain,
                prefix,
                format,
                target,
            } => list(&Client::new(&target), &grain, &prefix, format),
            Blobs::Get {
                grain,
                name,
                output,
                target,
            } => get(&target, &blob_path(&grain, &name), output.as_deref()),
            Blobs::Rm {
                grain,
                name,
                prefix,
                yes,
                target,
            } => remove(&Client::new(&target), &grain, (name, prefix), yes),
            Blobs::Status { format, target } => status(&Client::new(&target), format),
            Blobs::Sweep {
                now,
                yes,
                format,
                target,
            } => sweep(&target, (now, yes), format),
            Blobs::Copy(copy) => copy.run(),
            Blobs::Adopt { yes, target } => adopt(&target, yes),
        }
    }
}

/// A grain's totals.
pub(crate) fn usage(client: &Client, grain: &Address) -> Result<BlobUsage, Failure> {
    let page: BlobPage = client.get(&format!("/v1/blobs/{}?limit=1", grain.segments()))?;
    Ok(page.usage)
}

pub(crate) fn usage_text(usage: &BlobUsage) -> String {
    let mut text = format!("{}, {}", counted(usage.count, "blob"), units::size(usage.bytes));
    text += &match usage.quota_bytes {
        Some(quota) => format!(" of {}", units::size(quota)),
        None => "; the type's `blob_quota` is invalid".to_owned(),
    };
    let parts = [
        (usage.unwritten_bytes, "not in the store yet"),
        (usage.reserved_bytes, "reserved for uploads"),
    ];
    for (bytes, what) in parts.into_iter().filter(|(bytes, _)| *bytes > 0) {
        text += &format!("; {} {what}", units::size(bytes));
    }
    text
}

/// `None` if the cluster uses no blobs.
pub(crate) fn used_store(client: &Client) -> Result<Option<Document<StoreStatus>>, Failure> {
    let store: Document<StoreStatus> = client.get("/v1/cluster/blobs")?;
    Ok(Some(store).filter(|it| it.in_use))
}

/// The store, and below it whatever is wrong.
pub(crate) fn store_lines(store: &StoreStatus) -> Vec<String> {
    let swept = store.last_sweep.as_ref().map(|last| {
        let ago = units::span(Duration::from_millis(clock::wall_millis().saturating_sub(last.at_ms)));
        let (blobs, bytes) = (counted(last.blobs, "blob"), units::size(last.bytes));
        format!(": {blobs}, {bytes} at the last sweep, {ago} ago")
    });
    let url = store.url.as_deref().unwrap_or("no store");
    let mut lines = vec![format!("blobs   {url}{}", swept.unwrap_or_default())];
    let damaged = (store.damaged_reads > 0).then(|| {
        let reads = counted(store.damaged_reads, "read");
        format!("{reads} found a piece missing or damaged since this host started: see its log")
    });
    let problems = store_problems(store).into_iter().chain(damaged);
    lines.extend(problems.map(|problem| format!("        {problem}")));
    lines
}

fn store_problems(store: &StoreStatus) -> Vec<String> {
    let failing = store.error.iter().map(|error| format!("failing: {error}"));
    let own = failing.chain(store.sweep_stopped.clone()).map(|it| escape::line(&it));
    own.chain(store.last_sweep.iter().flat_map(sweep_problems)).collect()
}

fn sweep_problems(report: &SweepReport) -> Vec<String> {
    let counts = [
        ("blobs with a missing piece", report.missing_blobs),
        ("grains that could not be swept", report.skipped_grains),
    ];
    let counts = counts.into_iter().filter(|(_, count)| *count > 0);
    let counts = counts.map(|(what, count)| format!("{what}: {count}"));
    let examples = report.problems.iter().map(|problem| escape::line(problem));
    counts.chain(examples).collect()
}

fn pieces_text(report: &SweepReport) -> String {
    let (deleted, unused) = (counted(report.deleted_pieces, "piece"), report.unused_pieces);
    format!("deleted {deleted}, and kept {unused} unused for restores")
}

fn blob_path(grain: &Address, name: &str) -> String {
    format!("/v1/blobs/{}/{}", grain.segments(), segment(name))
}

fn list(client: &Client, grain: &Address, prefix: &str, format: Format) -> Result<(), Failure> {
    let first = format!("/v1/blobs/{}?limit=1000&prefix={}", grain.segments(), segment(prefix));
    let mut path = first.clone();
    loop {
        let page: BlobPage<Document<Blob>> = client.get(&path)?;
        for blob in &page.blobs {
            format.print(blob, || {
                let (size, kind) = (units::size(blob.size), escape::line(&blob.r#type));
                format!("{size:>10}  {kind:<24}  {}", escape::key(&blob.name))
            });
        }
        match page.next {
            Some(cursor) => path = format!("{first}&cursor={}", segment(&cursor)),
            None if format.is_json() => return Ok(()),
            None => {
                note!("the grain has {}", usage_text(&page.usage));
                return Ok(());
            }
        }
    }
}

fn get(target: &Target, path: &str, output: Option<&Path>) -> Result<(), Failure> {
    let output = output.filter(|file| *file != Path::new("-"));
    if output.is_none() && io::stdout().is_terminal() {
        let why = "a blob's contents could control the terminal: pass --output FILE, or redirect stdout";
        return Err(Failure::Usage(why.to_owned()));
    }
    let contents = unhurried(target).file(path)?;
    let Some(output) = output else {
        return copy(contents, io::stdout().lock(), output::end_with);
    };
    let unwritable = |error| Failure::Refused(format!("cannot write {}: {error}", output.display()));
    // Renaming would replace a pipe or a device instead of writing to it.
    if fs::metadata(output).is_ok_and(|found| !found.is_file()) {
        return copy(contents, File::create(output).map_err(unwritable)?, unwritable);
    }
    let directory = output.parent().unwrap_or(Path::new("."));
    let partial = tempfile::NamedTempFile::new_in(directory).map_err(unwritable)?;
    copy(contents, partial.as_file(), unwritable)?;
    partial.as_file().sync_all().map_err(unwritable)?;
    partial.persist(output).map(drop).map_err(|it| unwritable(it.error))
}

fn copy(mut from: impl Read, mut to: impl Write, unwritable: impl Fn(io::Error) -> Failure) -> Result<(), Failure> {
    let broken = |error| Failure::Refused(format!("the download is incomplete ({error}): see the host's log"));
    let mut buffer = vec![0; 256 << 10];
    loop {
        match from.read(&mut buffer).map_err(broken)? {
            0 => return to.flush().map_err(unwritable),
            count => to.write_all(&buffer[..count]).map_err(&unwritable)?,
        }
    }
}

fn remove(
    client: &Client,
    grain: &Address,
    (name, prefix): (Option<String>, Option<String>),
    yes: bool,
) -> Result<(), Failure> {
    let path = if let Some(name) = name {
        let warning = "this blob is a part of a log, whose entries in it can then no longer be read";
        confirm(yes || !name.starts_with(LOGS), warning)?;
        blob_path(grain, &name)
    } else {
        let prefix = prefix.expect("clap requires a name or a prefix");
        let logs = match prefix.starts_with(LOGS) || LOGS.starts_with(&prefix) {
            true => ", including older entries of its logs",
            false => "",
        };
        let warning = format!("this deletes all of the grain's blobs whose names begin with {prefix:?}{logs}");
        confirm(yes, &warning)?;
        format!("/v1/blobs/{}?prefix={}", grain.segments(), segment(&prefix))
    };
    match client.send(Method::DELETE, &path, Vec::new())?.read()? {
        DeletedBlobs { deleted: 0 } => Err(Failure::Refused(
            "none of the grain's blobs has that prefix; nothing was deleted".to_owned(),
        )),
        DeletedBlobs { deleted } => {
            out!("deleted {}", counted(deleted.into(), "blob"));
            Ok(())
        }
    }
}

fn status(client: &Client, format: Format) -> Result<(), Failure> {
    let store: Document<StoreStatus> = client.get("/v1/cluster/blobs")?;
    format.print(&store, || {
        let mut lines = store_lines(&store);
        lines.extend((!store.in_use).then(|| "        no type that uses blobs has been deployed".to_owned()));
        lines.extend(store.last_sweep.iter().map(|it| format!("sweep   {}", pieces_text(it))));
        let retention = store.retention_ms.map(|ms| units::span(Duration::from_millis(ms)));
        lines.extend(retention.map(|time| format!("keeps   deleted blobs for at least {time}")));
        lines.join("\n")
    });
    match store_problems(&store).is_empty() {
        true => Ok(()),
        false => Err(Failure::Refused("the blob store needs attention".to_owned())),
    }
}

fn sweep(target: &Target, (now, yes): (bool, bool), format: Format) -> Result<(), Failure> {
    let warning = "this permanently deletes the contents of all deleted blobs, which restores of earlier states need";
    confirm(yes || !now, warning)?;
    let progress = Progress::new("sweeping the blob store");
    let mut response = unhurried(target).lines(&format!("/v1/cluster/blobs/sweep?now={now}"), Vec::new())?;
    let outcome = serde_json::from_reader(&mut response).map_err(|error| {
        Failure::Unreachable(format!(
            "the response has ended before the sweep ({error}). It continues if the host is running: see `granary blobs status`"
        ))
    });
    drop(progress);
    let report = match outcome? {
        SweepOutcome::Report(report) => report,
        SweepOutcome::Error(why) => return Err(Failure::Refused(format!("the sweep has failed: {why}"))),
    };
    let problems = sweep_problems(&report);
    format.print(granary_api::encode(&report), || {
        let (blobs, bytes) = (counted(report.blobs, "blob"), units::size(report.bytes));
        format!("grains have {blobs}, {bytes}; {}", pieces_text(&report))
    });
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Failure::Refused(problems.join("\n  "))),
    }
}

fn adopt(target: &Target, yes: bool) -> Result<(), Failure> {
    let warning = "this cluster will delete every blob in the store that its own grains do not have, also those of any \
                   other cluster that still uses the store";
    confirm(yes, warning)?;
    Client::new(target).send(Method::POST, "/v1/cluster/blobs/adopt", Vec::new())?;
    out!("adopted the blob store; the retention time of its unused blobs begins again");
    Ok(())
}

/// For requests whose time follows the size of a blob or of the store.
fn unhurried(target: &Target) -> Client {
    let mut client = Client::new(target);
    client.time_limit = None;
    client
}

fn confirm(is_confirmed: bool, warning: &str) -> Result<(), Failure> {
    if is_confirmed {
        return Ok(());
    }
    if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return Err(Failure::Usage(format!("{warning}: pass --yes to confirm")));
    }
    match confirms(&format!("granary: {warning}. Continue?")) {
        true => Ok(()),
        false => Err(Failure::Refused("not confirmed; nothing has changed".to_owned())),
    }
}
