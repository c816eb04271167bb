//! The suite's private network, mount and PID namespaces, and the only code that changes packet filters or mounts.
//!
//! The suite starts itself again under `unshare`. Rules and mounts need a [`Namespace`], which exists only in a process
//! that has verified its isolation. When that process ends, the kernel kills the hosts and discards the rest.

use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// Tells the child which namespaces its parent is in.
const PARENT: &str = "GRANARY_FAULT_SUITE_PARENT";
/// Each tool with its Debian package.
const TOOLS: [(&str, &str); 4] = [
    ("unshare", "util-linux"),
    ("mount", "mount"),
    ("ip", "iproute2"),
    ("nft", "nftables"),
];

/// Proof that this process is in namespaces that the suite created.
#[derive(Debug)]
pub(crate) struct Namespace {
    ids: Vec<String>,
}

/// Whether this process claims to have been started by [`run_child`].
pub(crate) fn is_child() -> bool {
    std::env::var_os(PARENT).is_some()
}

/// Runs this binary again in new namespaces, and returns whether it succeeded.
pub(crate) fn run_child() -> Result<bool, String> {
    for (tool, package) in TOOLS {
        run(Command::new(tool).arg("-V"), "")
            .map_err(|error| format!("the fault suite needs `{tool}` on PATH; install {package} ({error})"))?;
    }
    run(unshare().arg("true"), "").map_err(|error| {
        format!(
            "cannot create namespaces: run as root with CAP_SYS_ADMIN and CAP_NET_ADMIN, or allow unprivileged user \
             namespaces ({error})"
        )
    })?;
    let scratch = tempfile::tempdir().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let mut child = unshare()
        .arg(std::env::current_exe().unwrap())
        .args(std::env::args_os().skip(1))
        .env(PARENT, current_ids().join(" "))
        .env("TMPDIR", scratch.path())
        .stdin(Stdio::piped())
        .spawn()
        .map_err(|error| format!("cannot start unshare: {error}"))?;
    // The child exits when this pipe closes, and `wait` would close it.
    let _pipe = child.stdin.take();
    Ok(child.wait().unwrap().success())
}

impl Namespace {
    /// Verifies that the namespaces are new, and brings up the loopback interface.
    pub(crate) fn claim() -> Result<Namespace, String> {
        let isolation = Isolation {
            parent_ids: std::env::var(PARENT).unwrap_or_default(),
            ids: current_ids(),
            pid: std::process::id(),
            links_up: run(Command::new("ip").args(["-oneline", "link", "show", "up"]), "")?,
            mounts: std::fs::read_to_string("/proc/self/mountinfo").unwrap(),
        };
        isolation.verify().map_err(|reason| {
            format!("refusing to change packet filters or mounts, because {reason}; do not set {PARENT}")
        })?;
        // PID 1 ignores Ctrl-C and SIGTERM, so it follows its parent instead.
        std::thread::spawn(|| {
            let _ = std::io::stdin().read(&mut [0]);
            std::process::exit(1);
        });
        let namespace = Namespace { ids: isolation.ids };
        // Without segmentation offload the filter sees single datagrams of a realistic size.
        let link = ["link", "set", "lo", "up", "mtu", "1500", "gso_max_segs", "1"];
        namespace.run("ip", &link, "")?;
        namespace
            .try_drop_packets(&[])
            .map_err(|error| format!("nftables is unusable; the kernel needs nf_tables ({error})"))?;
        Ok(namespace)
    }

    /// Drops the packets that match any of these nftables expressions, in place of the earlier ones.
    pub(crate) fn drop_packets(&self, matches: &[String]) {
        self.try_drop_packets(matches).unwrap();
    }

    /// Whether the current rules have dropped a packet.
    pub(crate) fn has_dropped_packets(&self) -> bool {
        let rules = self.run("nft", &["list", "table", "inet", "faults"], "").unwrap();
        let mut counts = rules.split("counter packets ").skip(1);
        counts.any(|count| !count.starts_with("0 "))
    }

    /// Mounts a tmpfs.
    pub(crate) fn mount(&self, directory: &Path, bytes: u64) {
        let (options, directory) = (format!("size={bytes},mode=700"), directory.to_str().unwrap());
        let args = ["-t", "tmpfs", "-o", &options, "tmpfs", directory];
        self.run("mount", &args, "").unwrap();
    }

    /// Changes the size of a tmpfs.
    pub(crate) fn resize(&self, directory: &Path, bytes: u64) {
        let options = format!("remount,size={bytes}");
        let args = ["--options-mode=ignore", "-o", &options, directory.to_str().unwrap()];
        self.run("mount", &args, "").unwrap();
    }

    /// Unmounts a tmpfs.
    pub(crate) fn unmount(&self, directory: &Path) {
        self.run("umount", &["--lazy", directory.to_str().unwrap()], "")
            .unwrap();
    }

    fn try_drop_packets(&self, matches: &[String]) -> Result<String, String> {
        let rules: Vec<String> = matches.iter().map(|rule| format!("{rule} counter drop\n")).collect();
        // One transaction. The input hook drops silently, whereas the output hook would give the sender an error.
        let script = format!(
            "table inet faults\ndelete table inet faults\n\
             table inet faults {{\nchain input {{\ntype filter hook input priority 0;\n{}}}\n}}\n",
            rules.concat()
        );
        self.run("nft", &["-f", "-"], &script)
    }

    fn run(&self, tool: &str, args: &[&str], input: &str) -> Result<String, String> {
        assert_eq!(current_ids(), self.ids, "this thread has left the suite's namespaces");
        run(Command::new(tool).args(args), input)
    }
}

/// The evidence that rules and mounts cannot affect anything else on the machine.
#[derive(Debug)]
struct Isolation {
    parent_ids: String,
    ids: Vec<String>,
    pid: u32,
    links_up: String,
    mounts: String,
}

impl Isolation {
    fn verify(&self) -> Result<(), &'static str> {
        let parent_ids: Vec<&str> = self.parent_ids.split(' ').collect();
        if parent_ids.len() != self.ids.len() || self.ids.iter().any(|id| parent_ids.contains(&id.as_str())) {
            Err("this process is not known to have left its parent's namespaces")
        } else if self.pid != 1 {
            Err("this process is not the first in its PID namespace")
        } else if !self.links_up.trim().is_empty() {
            Err("the network namespace is already in use")
        } else if self.mounts.contains(" shared:") {
            Err("mounts would propagate to another namespace")
        } else {
            Ok(())
        }
    }
}

fn current_ids() -> Vec<String> {
    let id = |kind| std::fs::read_link(format!("/proc/thread-self/ns/{kind}")).unwrap();
    ["net", "mnt"].map(|kind| id(kind).display().to_string()).to_vec()
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    if std::fs::metadata("/proc/self").unwrap().uid() != 0 {
        command.arg("--map-root-user");
    }
    command.args(["--net", "--mount", "--propagation=private"]);
    command.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
    command
}

/// Runs a tool and returns its output.
fn run(command: &mut Command, input: &str) -> Result<String, String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let spawned = command.stderr(Stdio::piped()).spawn();
    let mut child = spawned.map_err(|error| format!("{command:?}: {error}"))?;
    // A tool that exits without reading explains why on stderr.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{command:?}: {}", error.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verify(change: fn(&mut Isolation)) -> Result<(), &'static str> {
        let mut isolation = Isolation {
            parent_ids: "net:[1] mnt:[2]".into(),
            ids: vec!["net:[3]".into(), "mnt:[4]".into()],
            pid: 1,
            links_up: String::new(),
            mounts: "20 1 8:1 / / rw - ext4 /dev/sda1 rw\n".into(),
        };
        change(&mut isolation);
        isolation.verify()
    }

    #[test]
    fn only_new_private_namespaces_are_accepted() {
        assert_eq!(verify(|_| {}), Ok(()));
        let refused = |change| verify(change).unwrap_err();
        assert!(refused(|it| it.ids[0] = "net:[1]".into()).contains("parent's"));
        assert!(refused(|it| it.ids[1] = "mnt:[2]".into()).contains("parent's"));
        assert!(refused(|it| it.parent_ids.clear()).contains("parent's"));
        assert!(refused(|it| it.pid = 2).contains("PID"));
        assert!(refused(|it| it.links_up = "1: lo: <LOOPBACK,UP>".into()).contains("in use"));
        assert!(refused(|it| it.mounts = "20 1 8:1 / / rw shared:1 - ext4".into()).contains("propagate"));
    }
}
