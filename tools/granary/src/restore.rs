//! `granary restore`: makes a new host's data directory from a backup or archive.

use std::path::Path;

use clap::Args;
use granary_host::archive::{Archive, format_time};
use granary_host::type_config::TypeConfigs;
use serde_json::json;

use crate::archive::{block_on, share, throttled};
use crate::archive_flags::ArchiveAccess;
use crate::output::{Format, counted, note};
use crate::progress::Progress;
use crate::restore_live::Live;
use crate::when::time_of;
use crate::{Failure, Target};

const DATA_HELP: &str = "The new host's data directory, which must be missing or empty; with --type or --grain, that of a \
                         running host to connect to";

/// Make a new host from a backup or archive, or restore grains in a running cluster
#[derive(Args, Debug)]
#[command(mut_arg("data", |data| data.help(DATA_HELP)))]
pub(crate) struct Restore {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(required_unless_present = "live", conflicts_with = "live", requires = "data")]
    source: Option<String>,
    /// Use the last recovery point at or before this time, such as 2026-03-01T12:00:00Z, or 10m for ten minutes ago
    /// [default: the newest]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    #[command(flatten)]
    access: ArchiveAccess,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    live: Live,
}

impl Restore {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let at_ms = self.at.as_deref().map(|text| time_of("--at", text)).transpose();
        let at_ms = at_ms.map_err(Failure::Usage)?;
        let Some((source, data)) = self.source.as_ref().zip(self.target.data.as_ref()) else {
            return self.live.run(at_ms, &self.target, self.format);
        };
        let options = self.access.options().map_err(Failure::Usage)?;
        block_on(async {
            let archive = Archive::open(source, &options).await?;
            restore_all(&archive, at_ms, data, self.format).await
        })
    }
}

async fn restore_all(archive: &Archive, at_ms: Option<u64>, data: &Path, format: Format) -> Result<(), Failure> {
    let point = archive.recovery_point(at_ms).await?;
    let time = format_time(point.time_ms);
    let is_covered = |at_ms| {
        archive
            .windows()
            .iter()
            .any(|it| (it.from_ms..=it.through_ms).contains(&at_ms))
    };
    if let Some(at_ms) = at_ms.filter(|at_ms| !is_covered(*at_ms)) {
        note!(
            "the archive does not cover {}; using its last point before, {time}",
            format_time(at_ms)
        );
    }
    let catalog = archive.catalog(&point).await?;
    let config = TypeConfigs::restored(catalog.type_config.as_bytes(), point.time_ms);
    let (config, secrets) =
        config.ok_or_else(|| Failure::Refused("cannot read the archived configuration".to_owned()))?;
    let progress = Progress::new("restoring");
    let say =
        throttled(|(grains, done, total)| progress.say(format!("restoring: {grains} grains, {}", share(done, total))));
    let restored = archive.restore(&point, data, &config, |grains, done, total| say((grains, done, total)));
    let restored = restored.await?;
    drop(say);
    drop(progress);
    let (grains, types, data) = (restored.grains, restored.types, data.display());
    let shown = json!({ "recovery_point": time, "grains": grains, "types": types, "secrets": secrets, "paused": true });
    format.print(shown, || {
        let key = match secrets {
            0 => "",
            _ => " --secret-key-file FILE\nThe secrets are encrypted: FILE must hold the old hosts' key.",
        };
        let (grains, types) = (counted(grains, "grain"), counted(types, "type"));
        format!(
            "restored {grains} of {types} as of {time}\n\
             Start the new host: granary up --data {data}{key}\n\
             Schedules and outgoing HTTP are paused. Once the old hosts are stopped, run: granary resume"
        )
    });
    Ok(())
}
