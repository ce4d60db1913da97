//! Creates files and directories that only their owner can access.
//!
//! Each is created with its mode, so no other user can ever open it. The mode is then set again, because
//! the umask may have taken rights from the owner too. That step may fail: some shares have no modes.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{self, Path},
};

use quorate_platform::anonymous_file_flags;

use super::{parent, sync_directory};

const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;
/// The permissions of the group and of all other users.
const OTHERS_MODE: u32 = 0o077;

/// Creates a file. Fails if the name is taken, even by a link.
pub fn create_file(path: &Path) -> io::Result<File> {
    open(File::options().create_new(true), path)
}

/// Creates a file without a name. It disappears when it is closed, however the process ends. macOS and most
/// shares do not support this.
pub(super) fn create_anonymous_file(directory: &Path) -> io::Result<File> {
    let flags = anonymous_file_flags().ok_or(ErrorKind::Unsupported)?;
    open(File::options().read(true).custom_flags(flags.bits().cast_signed()), directory)
}

fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.write(true).mode(FILE_MODE).open(path)?;
    let _ = file.set_permissions(Permissions::from_mode(FILE_MODE));
    Ok(file)
}

/// Takes away the access of the group and of others to an existing directory.
pub fn restrict_directory(path: &Path) -> io::Result<()> {
    match fs::metadata(path)?.permissions().mode() {
        mode if mode & OTHERS_MODE == 0 => Ok(()),
        mode => fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS_MODE)),
    }
}

/// Makes every file that this process creates from now on private, including those of libraries. This is for
/// the program alone: the umask of an embedding program is not ours to change.
pub fn restrict_new_files() {
    use rustix::fs::Mode;
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Creates a directory and its missing parents, durably. Existing directories keep their modes.
pub fn create_directory(path: &Path) -> io::Result<()> {
    let path = path::absolute(path)?;
    let missing: Vec<_> = path.ancestors().take_while(|directory| !directory.exists()).collect();
    for directory in missing.into_iter().rev() {
        match DirBuilder::new().mode(DIRECTORY_MODE).create(directory) {
            // Another member has just created it.
            Err(error) if error.kind() == ErrorKind::AlreadyExists && directory.is_dir() => continue,
            created => created?,
        }
        // Keep the set-group-id bit, which the directory may have inherited.
        let inherited = fs::metadata(directory)?.permissions().mode() & 0o2000;
        let _ = fs::set_permissions(directory, Permissions::from_mode(DIRECTORY_MODE | inherited));
        sync_directory(parent(directory))?;
    }
    Ok(())
}
