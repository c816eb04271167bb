//! A real PostgreSQL server with its own directory and loopback port, and no Unix socket.
//!
//! With `GRANARY_TEST_STORAGE=postgres`, every host of a test gets a database instead of embedded storage. With
//! `pgbouncer`, it reaches that database through PgBouncer in transaction mode.

use std::fs::{self, File};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tempfile::TempDir;

use crate::cli::{Ended, run};
use crate::host::signal;
use crate::{port, wait};

/// The password of the role `app`, which owns the databases. The role `admin` needs none.
pub const PASSWORD: &str = "s3cret-of-the-database";
const NOBODY: u32 = 65534;

/// A server; killed when dropped.
#[derive(Debug)]
pub struct Postgres {
    directory: TempDir,
    port: u16,
    server: Mutex<Option<Child>>,
    /// PgBouncer and its port.
    pooler: Option<(Child, u16)>,
    databases: AtomicU32,
}

/// Whether `GRANARY_TEST_STORAGE` is set.
pub fn is_selected() -> bool {
    std::env::var_os("GRANARY_TEST_STORAGE").is_some()
}

/// The server that this process's hosts share, if `GRANARY_TEST_STORAGE` asks for one.
pub fn selected() -> Option<Arc<Postgres>> {
    static SHARED: Mutex<Weak<Postgres>> = Mutex::new(Weak::new());
    let kind = std::env::var("GRANARY_TEST_STORAGE").ok()?;
    let mut shared = SHARED.lock().unwrap();
    let server = shared.upgrade().unwrap_or_else(|| match &*kind {
        "postgres" => Arc::new(Postgres::start()),
        "pgbouncer" => Arc::new(Postgres::start().pooled()),
        _ => panic!("GRANARY_TEST_STORAGE must be postgres or pgbouncer"),
    });
    *shared = Arc::downgrade(&server);
    Some(server)
}

/// Whether PostgreSQL and PgBouncer are installed; if not, says that the test `name` is skipped.
pub fn is_there(name: &str) -> bool {
    ["initdb", "pgbouncer"]
        .iter()
        .all(|tool| crate::tool::is_there(name, binary(tool).to_str().unwrap()))
}

impl Postgres {
    /// Starts an empty server.
    pub fn start() -> Postgres {
        let postgres = Postgres::prepared();
        let flags = "-D data --no-sync --username=admin --auth=trust --locale=C --encoding=UTF8 --wal-segsize=1";
        run(postgres.command("initdb").args(flags.split(' '))).ok();
        let rules = "host all,replication admin 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n";
        fs::write(postgres.path("data/pg_hba.conf"), rules).unwrap();
        postgres.start_again();
        postgres.sql("postgres", &format!("CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'"));
        postgres
    }

    /// Puts PgBouncer in transaction mode before the server. [`Postgres::url`] leads to it from now on.
    pub fn pooled(mut self) -> Postgres {
        let (server, port) = (self.port, port::own());
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={server}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\n\
             unix_socket_dir =\npool_mode = transaction\nauth_type = scram-sha-256\nauth_file = users.txt\n\
             server_round_robin = 1\nserver_login_retry = 1\n",
            port.port()
        );
        self.write("pgbouncer.ini", &settings);
        self.write("users.txt", &format!("\"app\" \"{PASSWORD}\"\n"));
        self.pooler = Some((self.spawn(self.command("pgbouncer").arg("pgbouncer.ini")), port.port()));
        wait::until("PgBouncer listens", || TcpStream::connect(port).ok());
        self
    }

    /// Starts a standby that streams from this server. With `is_synchronous`, commits here wait for it.
    pub fn standby(&self, is_synchronous: bool) -> Postgres {
        let standby = Postgres::prepared();
        let flags = "-D data --no-sync --write-recovery-conf --checkpoint=fast -h 127.0.0.1 -U admin -p";
        run(standby
            .command("pg_basebackup")
            .args(flags.split(' '))
            .arg(self.port.to_string()))
        .ok();
        standby.start_again();
        if is_synchronous {
            self.set("synchronous_standby_names", "*");
        }
        let state = if is_synchronous { "sync" } else { "async" };
        wait::until_equal("the standby streams", format!("streaming|{state}"), || {
            self.sql("postgres", "SELECT state, sync_state FROM pg_stat_replication")
        });
        standby
    }

    /// Makes a standby the primary.
    pub fn promote(&self) {
        assert_eq!(self.sql("postgres", "SELECT pg_promote()"), "t");
    }

    /// Changes a setting that needs no restart, and waits until new sessions have it.
    pub fn set(&self, name: &str, value: &str) {
        self.sql("postgres", &format!("ALTER SYSTEM SET {name} = '{value}'"));
        self.sql("postgres", "SELECT pg_reload_conf()");
        wait::until_equal(name, value.to_owned(), || self.sql("postgres", &format!("SHOW {name}")));
    }

    /// Creates a database, and returns its name.
    pub fn create(&self) -> String {
        let name = format!("app{}", self.databases.fetch_add(1, Ordering::Relaxed));
        self.sql("postgres", &format!("CREATE DATABASE {name} OWNER app"));
        name
    }

    /// `127.0.0.1:PORT`, where hosts connect.
    pub fn address(&self) -> String {
        format!(
            "127.0.0.1:{}",
            self.pooler.as_ref().map_or(self.port, |(_, port)| *port)
        )
    }

    /// The value of `--storage` for a database.
    pub fn url(&self, database: &str) -> String {
        format!("postgres://app:{PASSWORD}@{}/{database}", self.address())
    }

    /// Runs statements as the superuser, and returns the rows with `|` between their columns.
    pub fn sql(&self, database: &str, statements: &str) -> String {
        self.try_sql(database, statements).ok().to_owned()
    }

    /// Returns a database's schema and rows as SQL.
    pub fn dump(&self, database: &str) -> String {
        let mut command = Command::new(binary("pg_dump"));
        let dump = run(command.env_clear().arg("--no-owner").arg(self.url(database)));
        // Older versions of psql reject these meta-commands, which only guard against an untrusted server.
        let is_portable = |line: &&str| !line.starts_with("\\restrict ") && !line.starts_with("\\unrestrict ");
        dump.ok()
            .lines()
            .filter(is_portable)
            .flat_map(|line| [line, "\n"])
            .collect()
    }

    /// Runs a file from [`Postgres::dump`] as the owner of an empty database.
    pub fn load(&self, database: &str, dump: &Path) {
        let mut command = Command::new(binary("psql"));
        command.env_clear().args(["-Xq", "-v", "ON_ERROR_STOP=1", "-f"]);
        run(command.arg(dump).arg(self.url(database))).ok();
    }

    /// Lets every host append to every grain of a database, to prove that a test notices.
    pub fn remove_fence(&self, database: &str) {
        self.sql(
            database,
            "CREATE OR REPLACE FUNCTION granary.may_append_v2(stored_ballot bigint, stored_hash bytea, \
             ballot bigint, prev_hash bytea, hash bytea) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT true'; \
             ALTER TABLE granary.chunks DROP CONSTRAINT chunks_pkey; CREATE INDEX ON granary.chunks (id, seq)",
        );
    }

    /// Ends all of the server's processes at once, without a checkpoint.
    pub fn kill(&self) {
        if let Some(mut server) = self.server.lock().unwrap().take() {
            signal(server.id(), "QUIT");
            server.wait().unwrap();
        }
    }

    /// Replaces one of the server's directories with a copy of another, while it does not run. Its own is `data`.
    pub fn copy_directory(&self, from: &str, to: &str) {
        if self.path(to).exists() {
            fs::remove_dir_all(self.path(to)).unwrap();
        }
        run(Command::new("cp").arg("-a").arg(self.path(from)).arg(self.path(to))).ok();
    }

    /// Starts the server on its directory, and waits until it has recovered.
    pub fn start_again(&self) {
        let settings = "listen_addresses=127.0.0.1 unix_socket_directories= shared_buffers=32MB max_wal_size=256MB \
                        wal_keep_size=64MB dynamic_shared_memory_type=mmap";
        let mut command = self.command("postgres");
        command.args(["-D", "data", "-p", &self.port.to_string()]);
        command.args(settings.split(' ').flat_map(|setting| ["-c", setting]));
        *self.server.lock().unwrap() = Some(self.spawn(&mut command));
        wait::until("PostgreSQL accepts connections", || {
            (self.try_sql("postgres", "SELECT").code == 0).then_some(())
        });
    }

    /// Writes a file that only the server's user can read, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let (path, owner) = (self.path(name), self.directory.path().metadata().unwrap().uid());
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        chown(&path, Some(owner), None).unwrap();
        path
    }

    fn prepared() -> Postgres {
        // xtask hides outside programs from the smoke tier, but only those on the `PATH`.
        let is_smoke = std::env::var_os("GRANARY_TEST_RUST_ONLY").is_some();
        assert!(!is_smoke, "the smoke tier has no PostgreSQL");
        // Not below `TMPDIR`, which another user may be unable to enter.
        let directory = tempfile::Builder::new()
            .prefix("granary-pg-")
            .tempdir_in("/tmp")
            .unwrap();
        if is_root() && !is_only_user() {
            chown(directory.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        Postgres {
            directory,
            port: port::own().port(),
            server: Mutex::default(),
            pooler: None,
            databases: AtomicU32::new(0),
        }
    }

    /// Like [`Postgres::sql`], for statements that may fail.
    pub fn try_sql(&self, database: &str, statements: &str) -> Ended {
        let mut command = Command::new(binary("psql"));
        command
            .env_clear()
            .args("-XAtq -v ON_ERROR_STOP=1 -h 127.0.0.1 -U admin".split(' '));
        run(command.args(["-p", &self.port.to_string(), "-d", database, "-c", statements]))
    }

    /// A tool in the server's directory. The servers refuse to run as root.
    fn command(&self, tool: &str) -> Command {
        let mut command = Command::new(binary(tool));
        if is_root() && is_only_user() {
            command = Command::new("unshare");
            command.arg(format!("--map-user={NOBODY}")).arg(binary(tool));
        } else if is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        command.env_clear().env("PATH", path).current_dir(self.directory.path());
        command
    }

    fn spawn(&self, command: &mut Command) -> Child {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))
            .unwrap();
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if let Some((mut pooler, _)) = self.pooler.take() {
            let _ = pooler.kill();
            let _ = pooler.wait();
        }
        self.kill();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.path("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            println!(
                "--- the end of PostgreSQL's log\n{}\n---",
                lines[lines.len().saturating_sub(15)..].join("\n")
            );
        }
    }
}

/// Debian keeps the server's tools off the `PATH`.
fn binary(tool: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions
        .map(|version| version.path().join("bin").join(tool))
        .filter(|it| it.exists())
        .max();
    let daemon = || Some(Path::new("/usr/sbin").join(tool)).filter(|it| it.exists());
    newest.or_else(daemon).unwrap_or_else(|| tool.into())
}

fn is_root() -> bool {
    fs::metadata("/proc/self").unwrap().uid() == 0
}

/// Whether this is a user namespace with a single user, in which root cannot become another one.
fn is_only_user() -> bool {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    map.split_whitespace().skip(2).eq(["1"])
}
