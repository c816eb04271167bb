//! `cargo xtask openapi`: whether the OpenAPI document tells the truth about a live host with all examples.
//!
//! Clients in TypeScript and Python, made by public generators, have to get the right values. Then schemathesis
//! sends what the document allows and what it forbids, and compares the answers. With `--planted` the document says
//! something wrong, and the run succeeds when that is found.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::host::{self, DataFolder, Host};
use crate::work::run_quietly;
use crate::workspace::{Workspace, printed};
use crate::{http, npm};

const TOOLS: [&str; 6] = [
    "schemathesis==4.32.5",
    "openapi-spec-validator==0.9.0",
    "openapi-python-client==0.29.1",
    "openapi-generator-cli==7.26.0",
    "python-dateutil==2.9.0.post0",
    "urllib3>=2.1,<3",
];
const EXAMPLES: [&str; 4] = ["counter", "bank", "presence_player", "presence_session"];

/// Runs the tools for so many seconds.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    let (seconds, is_planted) = match args {
        [] => ("60", false),
        ["--planted"] => ("20", true),
        ["--seconds", seconds] => (*seconds, false),
        _ => return Err("`cargo xtask openapi` takes `--seconds N` or `--planted`".to_owned()),
    };
    let workspace = Workspace::find()?;
    host::build(&workspace)?;
    let tools = workspace.target.join("openapi");
    install(&tools)?;

    let folder = DataFolder::create()?;
    let mut host = Host::start(&workspace.granary(), folder.path(), "127.0.0.1:0")?;
    let url = format!("http://{}", host.address());
    let deploy = |guest: &str| {
        let module = workspace.modules().join(format!("{guest}.wasm"));
        let mut deploy = Command::new(workspace.granary());
        printed(
            "granary deploy",
            deploy.arg("deploy").arg(module).args(["--host", &url]),
        )
        .map(drop)
    };
    EXAMPLES.into_iter().try_for_each(deploy)?;
    let mut document = http::request(host.address(), "GET", "/v1/openapi.json", "")?.body;
    if is_planted {
        document = document.replace(r#""format":"int64""#, r#""maxLength":0,"not":{}"#);
    }
    let file = tools.join("openapi.json");
    fs::write(&file, document).map_err(|error| format!("{}: {error}", file.display()))?;
    if !is_planted {
        // Only for the generated clients: schemathesis would have its methods sleep.
        deploy("signatures")?;
        let document = http::request(host.address(), "GET", "/v1/openapi.json", "")?.body;
        let file = tools.join("clients.json");
        fs::write(&file, document).map_err(|error| format!("{}: {error}", file.display()))?;
        let mut validator = Command::new(tools.join("bin/openapi-spec-validator"));
        printed("openapi-spec-validator", validator.arg(&file))?;
        println!("  ✓ openapi-spec-validator");
        typescript(&workspace, &file, &url)?;
        python(&workspace, &file, &url)?;
    }

    let mut command = Command::new(tools.join("bin/schemathesis"));
    let settings = workspace.root.join("tests/openapi");
    // The tools leave what they have learned where they run.
    command.current_dir(&tools).env("PYTHONPATH", &settings);
    command.arg("--config-file").arg(settings.join("schemathesis.toml"));
    command
        .env("SCHEMATHESIS_HOOKS", "hooks")
        .env("PYTHONDONTWRITEBYTECODE", "1");
    command
        .arg("run")
        .arg(&file)
        // These responses never end.
        .args(["--exclude-path-regex", "^/v1/(watch|events)/"])
        .args(["--url", &url, "--checks", "all", "--max-time", seconds, "--no-color"]);
    let status = command
        .status()
        .map_err(|error| format!("schemathesis can't be started: {error}"))?;
    host.stop();
    match (status.success(), is_planted) {
        (true, false) => Ok(()),
        // Any other exit code means that schemathesis did not get as far as testing.
        (false, true) if status.code() != Some(1) => Err(format!("schemathesis could not run ({status})")),
        (false, true) => {
            println!("  ✓ the planted fault is found");
            Ok(())
        }
        (false, false) => Err("the document and the host differ; see above".to_owned()),
        (true, true) => Err("the planted fault isn't found".to_owned()),
    }
}

/// Generates types of the document, compiles a client with them, and runs it.
fn typescript(workspace: &Workspace, document: &Path, url: &str) -> Result<(), String> {
    let folder = workspace.target.join("openapi/typescript");
    npm::install(&workspace.root.join("tests/openapi/typescript"), &folder)?;
    let run = |what: &str, command: &mut Command| printed(what, command.current_dir(&folder)).map(drop);
    let mut generator = Command::new("node_modules/.bin/openapi-typescript");
    run(
        "openapi-typescript",
        generator.arg(document).args(["-o", "granary.d.ts"]),
    )?;
    run("tsc", &mut Command::new("node_modules/.bin/tsc"))?;
    run(
        "the client in TypeScript",
        Command::new("node").args(["out/client.js", url]),
    )?;
    println!("  ✓ a client in TypeScript");
    Ok(())
}

/// Generates clients with the two usual generators for Python, and calls every method with each.
fn python(workspace: &Workspace, document: &Path, url: &str) -> Result<(), String> {
    let (tools, folder) = (
        workspace.target.join("openapi/bin"),
        workspace.target.join("openapi/python"),
    );
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let run = |tool: &str, args: &str, last: &Path| {
        let mut command = Command::new(tools.join(tool));
        printed(tool, command.current_dir(&folder).args(args.split(' ')).arg(last)).map(drop)
    };
    let settings = workspace.root.join("tests/openapi");
    fs::write(folder.join("config.yaml"), "post_hooks: []").map_err(|error| error.to_string())?;
    let args = "generate --meta none --fail-on-warning --config config.yaml --output-path httpx_client --path";
    run("openapi-python-client", args, document)?;
    run(
        "openapi-generator-cli",
        "generate -g python --package-name urllib_client -i",
        document,
    )?;
    let mut clients = Command::new(tools.join("python"));
    clients
        .env("PYTHONPATH", &folder)
        .arg(settings.join("clients.py"))
        .arg(url);
    printed("the clients in Python", &mut clients)?;
    println!("  ✓ two clients in Python");
    Ok(())
}

/// Puts the tools into a folder, unless they are there.
fn install(folder: &Path) -> Result<(), String> {
    if folder.join("bin/openapi-generator-cli").exists() {
        return Ok(());
    }
    run_quietly(
        "python's venv",
        Command::new("python3").args(["-m", "venv"]).arg(folder),
    )?;
    let mut pip = Command::new(folder.join("bin/pip"));
    run_quietly("schemathesis", pip.args(["install", "--quiet"]).args(TOOLS))
}
