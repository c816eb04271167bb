//! `granary origin`: where a type's guests may send HTTP requests.

use clap::Subcommand;
use granary_api::config::{AllowedOrigin, OriginRequest};

use crate::Failure;
use crate::output::{Format, out};
use crate::type_config::OfType;

#[derive(Debug, Subcommand)]
pub(crate) enum Origin {
    /// Allow a type to send requests to an origin
    Allow {
        #[command(flatten)]
        of: OfType,
        /// Scheme, host and port, for example `https://api.example.com`
        origin: String,
        /// Also allow the host to be or resolve to a private, loopback or link-local address
        #[arg(long)]
        private: bool,
    },
    /// List a type's allowed origins
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        of: OfType,
        #[command(flatten)]
        format: Format,
    },
    /// Stop allowing an origin
    #[command(alias = "remove")]
    Rm {
        #[command(flatten)]
        of: OfType,
        /// Scheme, host and port
        origin: String,
    },
}

impl Origin {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Origin::Allow { of, origin, private } => {
                of.put("origins", &origin, &OriginRequest { private })?;
                out!("allowed {origin}");
                Ok(())
            }
            Origin::Ls { of, format } => of.list("origins", format, |config| config.origins.iter().map(line).collect()),
            Origin::Rm { of, origin } => of.remove("origins", &origin),
        }
    }
}

fn line((origin, entry): (&String, &AllowedOrigin)) -> String {
    match entry.private {
        true => format!("{origin}  (private addresses allowed)"),
        false => origin.clone(),
    }
}
