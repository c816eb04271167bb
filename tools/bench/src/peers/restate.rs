//! A Restate server with a virtual object and a workflow on Node.js, against TypeScript grains. Both are in `peers/restate`.

use std::net::TcpStream;

use super::daemon::{self, Daemon};
use super::install::{Package, output_of};
use super::workloads::{self, Report, System};
use crate::Outcome;
use crate::cases::Effort;
use crate::host::{Server, post_json};
use crate::load::Call;

pub(super) const PROJECT: Package = Package::Npm { project: "restate" };
/// Restate's SDK needs Node.js 22 or later. On an older one, every call hangs.
pub(super) const NODE: Package = Package::Conda {
    name: "nodejs",
    version: "24.16.0",
};
const NEW_KEYS: usize = 2000;

pub(super) fn compare(effort: Effort) -> Outcome<Report> {
    let project = PROJECT.directory()?;
    let [ingress, admin, fabric, endpoint] = daemon::free_addresses()?;
    let mut command = daemon::command(NODE.binary("node")?);
    command.arg(project.join("counter.js")).arg(endpoint.port().to_string());
    // By default, the SDK logs every invocation.
    command.env("NODE_ENV", "production").env("RESTATE_LOGGING", "WARN");
    let mut counter = Daemon::start("counter", &mut command)?;
    counter.wait_for(|| Ok(TcpStream::connect(endpoint)?))?;

    let platform = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let binary = project.join(format!(
        "node_modules/@restatedev/restate-server-linux-{platform}/bin/restate-server"
    ));
    let version = output_of(daemon::command(&binary).arg("--version"))?;
    let mut command = daemon::command(&binary);
    command.args(["--no-logo", "--node-name=bench", "--log-filter=warn"]);
    command.args([
        "--listen-mode=tcp",
        "--bind-ip=127.0.0.1",
        "--advertised-host=127.0.0.1",
    ]);
    command.arg(format!("--bind-port={}", fabric.port()));
    command.env("RESTATE_INGRESS__BIND_PORT", ingress.port().to_string());
    command.env("RESTATE_ADMIN__BIND_PORT", admin.port().to_string());
    command.env("RESTATE_DISABLE_TELEMETRY", "true");
    let mut server = Daemon::start("restate", &mut command)?;
    let deployment = format!(r#"{{"uri":"http://{endpoint}"}}"#);
    server.wait_for(|| post_json(admin, "/deployments", &deployment))?;
    // The ingress learns of a deployment a moment later.
    server.wait_for(|| post_json(ingress, "/counter/ready/add", "[0]"))?;

    let hosts = [Server::bare(&[])?];
    hosts[0].deploy_script("script")?;
    hosts[0].deploy_script("flow")?;
    let ours = System::granary("Granary, TypeScript", &hosts, "script");
    let theirs = System {
        name: "Restate".to_owned(),
        address: ingress,
        add: Call {
            root: "",
            ..Call::add("counter", "")
        },
        pids: vec![server.pid(), counter.pid()],
    };
    let mut rows = workloads::counters(effort, &ours, &theirs, NEW_KEYS)?;
    rows.extend(workloads::workflows(effort, &ours, &theirs, NEW_KEYS)?);
    Ok(Report {
        rows,
        durability: format!(
            "{version} replies after it has synced the invocation and its journal to its log (one node, default \
             settings), and Granary after it has synced its log."
        ),
    })
}
