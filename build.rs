//! Finds the commit that this build comes from, for `quorate --version`, `status` and the metrics. Also prepares the
//! pages of the manual that the API reference shows.

use std::{env, fs, io, path::Path, process::Command};

/// Names the commit where the sources have no `.git`, as in a container build.
const VARIABLE: &str = "QUORATE_BUILD_COMMIT";

/// The number of digits that name a commit.
const DIGITS: usize = 8;

/// The pages in `docs` that are modules of `quorate::manual`.
const PAGES: [&str; 3] = ["consistency", "library", "locks"];

fn main() -> io::Result<()> {
    name_commit();

    let out = env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?;
    for page in PAGES {
        let path = format!("docs/{page}.md");
        // A copy of the sources without the manual still builds.
        let Ok(text) = fs::read_to_string(&path) else { continue };
        fs::write(Path::new(&out).join(format!("{page}.md")), relink(&text))?;
        println!("cargo::rerun-if-changed={path}");
    }
    Ok(())
}

/// Points the links of a page into the reference. A link to any other file becomes text that names the file.
fn relink(page: &str) -> String {
    let mut linked = String::new();
    let mut rest = page;

    while let Some((head, tail)) = rest.split_once("](")
        && let Some((before, label)) = head.rsplit_once('[')
        && let Some((target, after)) = tail.split_once(')')
    {
        let (file, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
        let name = file.trim_end_matches(".md");
        let link = if file.is_empty() || file.contains("://") {
            format!("[{label}]({target})")
        } else if PAGES.contains(&name) {
            format!("[{label}](crate::manual::{name}{anchor})")
        } else if let Some(path) = file.strip_prefix("../") {
            format!("{label} (`{path}`)")
        } else {
            format!("{label} (`docs/{file}`)")
        };

        linked.extend([before, &link]);
        rest = after;
    }
    linked + rest
}

fn name_commit() {
    let commit =
        env::var(VARIABLE).ok().filter(|name| !name.is_empty()).or_else(packaged).or_else(checked_out);
    let commit = commit.unwrap_or_default();
    let version = env!("CARGO_PKG_VERSION");
    let long = if commit.is_empty() { version.to_owned() } else { format!("{version} ({commit})") };
    println!("cargo::rustc-env=BUILD_COMMIT={commit}");
    println!("cargo::rustc-env=BUILD_VERSION={long}");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
}

/// Reads the commit that `cargo package` has recorded.
fn packaged() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(info.split_once("\"sha1\": \"")?.1.get(..DIGITS)?.to_owned())
}

/// Asks git. Uncommitted changes add `-dirty`.
fn checked_out() -> Option<String> {
    // Without this check, a copy inside of another repository would report that repository's commit.
    fs::metadata(".git").ok()?;
    let mut watched = vec!["src".to_owned(), "bin".to_owned(), "Cargo.lock".to_owned()];
    // The Python package is no part of the program, and pip writes to its folder before it builds.
    let folders = fs::read_dir("crates").ok()?.chain(fs::read_dir("tools").ok()?);
    let crates = folders.flatten().filter(|entry| entry.file_name() != "python");
    watched.extend(crates.map(|entry| entry.path().join("src").display().to_string()));
    // A development build keeps the commit at which it was compiled, so that committing causes no rebuild.
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        watched.extend(git(&["rev-parse", "--git-path", "logs/HEAD"]));
    }
    for path in watched.iter().filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["describe", "--always", "--dirty", "--exclude=*", &format!("--abbrev={DIGITS}")])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
