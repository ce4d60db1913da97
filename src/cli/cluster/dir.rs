//! The directory of a cluster: `settings`, `certs`, `relay`, and for each node `node-ID/{data,log,pid}`.

use std::{
    env,
    fs::{self, File, TryLockError},
    io::{self, ErrorKind},
    path::{self, Path, PathBuf},
    process::Command,
    time::Duration,
};

use quorate_client::Credentials;
use quorate_commands::{SECRET_VARIABLES, launcher::MemberDir, text_file};
use quorate_store::atomic_file::{self, ignore_not_found};

use super::{
    error::ClusterError,
    local::LocalCluster,
    relay::{self, Relay},
    report,
    settings::{NODES_MAX, Settings},
    until,
};

/// The name of the file with the settings.
pub const SETTINGS: &str = "settings";

/// Keeps the cluster's keys and data out of git. It names them, because the user may keep other files in the directory.
const GITIGNORE: &str =
    "# Written by `quorate cluster`.\n/.gitignore\n/settings\n/certs/\n/relay/\n/node-*/\n";

/// How long a command waits for another one. It exceeds the time that a failing `start` takes.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// A directory that may hold a cluster.
#[derive(Clone, Debug)]
pub(super) struct ClusterDir {
    path: PathBuf,
    /// The user that asks the nodes who leads, if authentication is on.
    pub credentials: Option<Credentials>,
}

/// Keeps other commands from starting, stopping or deleting nodes until it is dropped.
pub(super) struct Lock {
    _directory: File,
}

impl ClusterDir {
    /// Makes the path absolute, because nodes are recognized by the path on their command line.
    pub fn new(path: &Path) -> Result<ClusterDir, ClusterError> {
        let path = path::absolute(path).map_err(cannot("find", path))?;
        Ok(ClusterDir { path, credentials: None })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn certs(&self) -> PathBuf {
        self.path.join("certs")
    }

    pub fn relay(&self) -> Relay {
        Relay::new(&self.path)
    }

    /// Returns a cluster with every node that could run here. It finds processes even if the settings are gone.
    pub fn any_cluster(&self) -> LocalCluster {
        LocalCluster { dir: self.clone(), settings: Settings { nodes: NODES_MAX, ..Settings::default() } }
    }

    /// Prepares a subcommand of `cluster` for this directory.
    pub fn own_command(&self, subcommand: &str) -> Result<Command, ClusterError> {
        let mut command =
            Command::new(env::current_exe().map_err(ClusterError::io("cannot find this program"))?);
        command.args(["cluster", subcommand, "--dir"]).arg(&self.path);
        for name in SECRET_VARIABLES {
            command.env_remove(name);
        }
        Ok(command)
    }

    fn settings_file(&self) -> PathBuf {
        self.path.join(SETTINGS)
    }

    pub fn create(&self) -> Result<(), ClusterError> {
        fs::create_dir_all(&self.path).map_err(cannot("create", &self.path))
    }

    /// Waits for other commands, and locks the directory. Returns `None` if it does not exist.
    pub async fn lock(&self) -> Result<Option<Lock>, ClusterError> {
        // Each attempt opens the directory anew, because the other command may delete it.
        let attempt = || match self.try_lock() {
            Ok(lock) => Some(Ok(Some(lock))),
            Err(TryLockError::WouldBlock) => None,
            Err(TryLockError::Error(error)) if error.kind() == ErrorKind::NotFound => Some(Ok(None)),
            Err(TryLockError::Error(error)) => Some(Err(cannot("lock", &self.path)(error))),
        };
        until(LOCK_TIMEOUT, attempt).await.unwrap_or_else(|| Err(ClusterError::Busy(self.path.clone())))
    }

    fn try_lock(&self) -> Result<Lock, TryLockError> {
        let directory = File::open(&self.path).map_err(TryLockError::Error)?;
        directory.try_lock().map(|()| Lock { _directory: directory })
    }

    /// Reads the settings. Returns `None` if there is no cluster.
    pub fn settings(&self) -> Result<Option<Settings>, ClusterError> {
        let file = self.settings_file();
        let settings = match fs::read(&file) {
            Ok(bytes) => text_file::decode(&bytes).and_then(|text| text.parse()),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(cannot("read", &file)(error)),
        };
        settings.map(Some).map_err(|why| ClusterError::ForeignSettings { file, why })
    }

    pub fn save(&self, settings: Settings) -> Result<(), ClusterError> {
        let file = self.settings_file();
        atomic_file::write(&file, settings.encode().as_bytes()).map_err(cannot("write", &file))
    }

    /// Writes a `.gitignore`, unless the directory has one.
    pub fn hide_from_git(&self) -> Result<(), ClusterError> {
        let file = self.gitignore();
        if !file.exists() {
            return fs::write(&file, GITIGNORE).map_err(cannot("write", &file));
        }
        if !self.has_own_gitignore() {
            report::warn(format!(
                "{} is yours: list certs/ and node-*/ in it, to keep keys and data out of git",
                file.display()
            ));
        }
        Ok(())
    }

    fn gitignore(&self) -> PathBuf {
        self.path.join(".gitignore")
    }

    fn has_own_gitignore(&self) -> bool {
        fs::read_to_string(self.gitignore()).is_ok_and(|text| text == GITIGNORE)
    }

    /// Deletes the files of the cluster, and the directory if it holds nothing else. Returns whether the
    /// directory is gone.
    pub fn delete(&self, settings: Settings) -> Result<bool, ClusterError> {
        for id in settings.ids() {
            // `launcher` is a link that scripts/cluster.sh makes.
            delete_files(MemberDir::new(&self.path, id).path(), &["data", "log", "pid", "launcher"])?;
        }
        let relay = self.relay().daemon.dir;
        if relay.is_dir() {
            delete_files(&relay, &["log", "pid", relay::WANTED, relay::STATE])?;
        }
        let mut own_files = vec![self.certs(), self.settings_file()];
        own_files.extend(self.has_own_gitignore().then(|| self.gitignore()));
        // In a directory that is also used otherwise, the CA may be the user's own.
        if settings.tls && self.holds_only(&own_files)? {
            delete_tree(&self.certs())?;
        }
        if self.has_own_gitignore() && !self.certs().exists() {
            delete_tree(&self.gitignore())?;
        }
        // The settings go last, so that an interrupted `clean` can be repeated.
        let file = self.settings_file();
        fs::remove_file(&file).map_err(cannot("delete", &file))?;
        Ok(fs::remove_dir(&self.path).is_ok())
    }

    fn holds_only(&self, paths: &[PathBuf]) -> Result<bool, ClusterError> {
        let mut entries = fs::read_dir(&self.path).map_err(cannot("read", &self.path))?;
        Ok(entries.all(|entry| entry.is_ok_and(|entry| paths.contains(&entry.path()))))
    }
}

/// Deletes these files, and their directory unless the user keeps other files there.
fn delete_files(dir: &Path, names: &[&str]) -> Result<(), ClusterError> {
    for name in names {
        delete_tree(&dir.join(name))?;
    }
    let _ = fs::remove_dir(dir);
    Ok(())
}

fn delete_tree(path: &Path) -> Result<(), ClusterError> {
    let deleted = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    ignore_not_found(deleted).map_err(cannot("delete", path))
}

/// Returns a function for `map_err` that says what could not be done with a file.
pub(super) fn cannot(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> ClusterError + use<> {
    ClusterError::io(format!("cannot {verb} {}", path.display()))
}
