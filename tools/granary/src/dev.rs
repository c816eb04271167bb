//! `granary dev`: a host for the crate in this folder, which gets each change that's saved.
//!
//! The host runs in this process. A thread beside it builds, deploys and waits for the next change.

mod browser;
mod changes;
mod key;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use granary_host::http::DevKey;
use rustix::process::{Signal, set_parent_process_death_signal};

use self::changes::Changes;
use crate::deploy::Deploy;
use crate::logging::Form;
use crate::output::{note, out};
use crate::project::Project;
use crate::up::Up;
use crate::{Failure, Target, build, grant, serving, workspace};

/// Serve the guests in this directory and redeploy them on every change
#[derive(Args, Debug)]
pub(crate) struct Dev {
    #[command(flatten)]
    choice: build::Choice,
    /// HTTP listen address
    #[arg(long, env = "GRANARY_LISTEN", value_name = "ADDR", default_value = "127.0.0.1:7777")]
    listen: String,
    /// Address for mounted HTTP handlers and end users [default: port 8777 beside port 7777, otherwise a free one]
    #[arg(long, env = "GRANARY_APP_LISTEN", value_name = "ADDR")]
    app_listen: Option<String>,
    /// Data directory
    #[arg(long, value_name = "DIR", default_value = "target/granary")]
    data: PathBuf,
    /// Origin allowed to make cross-origin (CORS) requests
    #[arg(long, env = "GRANARY_ALLOW_ORIGIN", value_name = "ORIGIN", value_delimiter = ',')]
    allow_origin: Vec<String>,
    /// Serve the files in this directory on the application's listener
    #[arg(long = "static", env = "GRANARY_STATIC", value_name = "DIR")]
    static_dir: Option<PathBuf>,
    /// Stop when the process that started this one ends, even if that is killed
    #[arg(long)]
    stop_with_parent: bool,
}

impl Dev {
    pub(crate) fn run(self) -> Result<(), Failure> {
        // Refuses before a host is there.
        workspace::guests(Path::new("."), self.choice.name())?;
        let changes = Changes::new()?;
        let Dev {
            choice,
            listen,
            app_listen,
            data,
            allow_origin,
            static_dir,
            stop_with_parent,
        } = self;
        if stop_with_parent {
            set_parent_process_death_signal(Some(Signal::TERM))
                .map_err(|error| Failure::Refused(format!("cannot follow the parent process: {error}")))?;
        }
        let settings = |config_text| {
            let mut settings = Up::alone(&listen, &data)
                .allowing_origins(allow_origin)
                .serving_files(static_dir)
                .serving_app(app_listen, app_address)
                .settings_with(config_text)?;
            settings.log = Form::Short;
            settings.config.checks_reads = true;
            // Never from a configured key, which a host in production may have too.
            let key = key::beside(&data)?;
            settings.config.http.dev_key = Some(DevKey(key.derive_key("granary dev user tokens 1")));
            settings.config.secret_key.get_or_insert(key);
            Ok(settings)
        };
        serving::run(settings, |url| {
            browser::open_at_enter(url);
            // The owner's socket needs neither a token nor trust in the host's certificate.
            let target = Target::of_folder(&data);
            std::thread::spawn(move || follow(changes, &choice, &target));
        })
    }
}

/// A fixed port keeps links and OAuth redirects valid between runs. Nobody has asked for it, so it is never an error.
fn app_address(api: SocketAddr) -> SocketAddr {
    let usual = SocketAddr::new(api.ip(), 8777);
    match api.port() == 7777 && TcpListener::bind(usual).is_ok() {
        true => usual,
        false => SocketAddr::new(api.ip(), 0),
    }
}

/// Builds and deploys now and after each change.
fn follow(mut changes: Changes, choice: &build::Choice, target: &Target) {
    let mut saved = Instant::now();
    loop {
        match round(&mut changes, choice, target) {
            Ok(()) => out!("deployed in {:.1} s", saved.elapsed().as_secs_f64()),
            Err(failure) => note!("granary: {failure}"),
        }
        saved = changes.next();
    }
}

/// Builds and deploys all guests of the workspace, or the chosen one.
fn round(changes: &mut Changes, choice: &build::Choice, target: &Target) -> Result<(), Failure> {
    let guests = workspace::guests(Path::new("."), choice.name())?;
    // The current directory may be a workspace's root, whose manifest belongs to no guest.
    changes.watch(Path::new("."))?;
    for folder in guests
        .iter()
        .flat_map(|guest| guest.dependencies.iter().chain([&guest.folder]))
    {
        changes.watch(folder)?;
    }
    let project = Project::read(Path::new("."))?
        .filter(|_| choice.name().is_none())
        .map(Project::in_development);
    if let Some(project) = &project {
        grant::in_development(project, target)?;
        project.files.iter().try_for_each(|files| changes.watch_all(files))?;
    }
    Deploy::in_development(
        build::modules(&guests, build::Aim::ShortBuild)?,
        project,
        target.clone(),
    )
    .run()
}
