//! Makes configured paths independent of the working directory, which a program may change at any time.

use std::{
    env,
    path::{Path, PathBuf},
};

/// Returns the absolute path of what `path` names now. Symbolic links stay, so that they can be redirected later.
///
/// An empty path means "none", and is returned unchanged. So is any path if the working directory has been deleted,
/// and opening it then fails.
pub fn absolute(path: &Path) -> PathBuf {
    if path.as_os_str().is_empty() || path.is_absolute() {
        return path.to_owned();
    }
    let Ok(mut base) = env::current_dir() else { return path.to_owned() };
    let mut rest = path.strip_prefix(".").unwrap_or(path);
    // The program may delete a directory that it has left, so the result must not lead through it.
    while let Ok(above) = rest.strip_prefix("..") {
        base.pop();
        rest = above;
    }
    base.extend(rest);
    base
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_relative_path_changes() {
        let (here, absolute) = (env::current_dir().unwrap(), |path| absolute(Path::new(path)));
        assert_eq!(absolute(""), Path::new(""));
        assert_eq!(absolute("/a/../b"), Path::new("/a/../b"));
        assert_eq!(absolute("."), here);
        assert_eq!(absolute("link/../data"), here.join("link/../data"));
        assert_eq!(absolute("./../data"), here.with_file_name("data"));
    }
}
