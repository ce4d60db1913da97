//! Checks rules that neither the compiler nor clippy can enforce: which files may start tasks, the layers of a
//! member and of the client, and the links and paths in documents.

mod layers;
mod markdown;
mod tasks;

use std::{fs, path::PathBuf, process::Command};

use crate::support::repository::{files, member_sources, report, root};

#[test]
fn no_task_ends_unnoticed() {
    let sources = member_sources();
    let findings = sources.iter().filter_map(|path| {
        let name = path.strip_prefix(root()).expect("a path under the root").to_string_lossy();
        // The CLI is not part of a member.
        let is_member = !name.starts_with("src/cli/");
        is_member.then(|| tasks::check(&name, &fs::read_to_string(path).expect("a readable source file")))?
    });
    report(findings.collect());
}

#[test]
fn the_modules_of_a_member_form_layers() {
    check_layers("crates/node/src", &layers::NODE);
}

#[test]
fn the_modules_of_the_client_form_layers() {
    check_layers("crates/client/src", &layers::CLIENT);
}

fn check_layers(sources: &str, layers: &layers::Layers) {
    let dir = root().join(sources);
    let findings = files(&dir, "rs").into_iter().flat_map(|path| {
        let name = path.strip_prefix(&dir).expect("a path under the folder").to_string_lossy();
        layers.check(&name, &fs::read_to_string(&path).expect("a readable source file"))
    });
    report(findings.collect());
}

#[test]
fn internal_crates_say_that_they_have_no_api() {
    let public = ["client", "config"];
    let crates = ["crates", "tools"].into_iter().flat_map(|dir| fs::read_dir(root().join(dir)).unwrap());

    let findings = crates.map(|entry| entry.unwrap().path()).filter_map(|dir| {
        let front_page = fs::read_to_string(dir.join("src/lib.rs")).ok()?;
        let is_public = public.iter().any(|name| dir.ends_with(name));
        (!is_public && !front_page.contains("has no API of its own")).then(|| dir.display().to_string())
    });
    report(findings.collect());
}

/// The generator (`tools/codegen`) records a checksum of the protobuf files in `proto/CHECKSUM`. A mismatch
/// means that they have changed since the code was generated.
#[test]
fn generated_code_is_up_to_date_with_the_protobuf_files() {
    let protos = root().join("proto");
    let mut checksum = crc32fast::Hasher::new();
    for path in files(&protos, "proto") {
        checksum.update(&fs::read(path).expect("a protobuf file"));
    }
    let recorded = fs::read_to_string(protos.join("CHECKSUM")).expect("the checksum");
    assert_eq!(recorded.trim(), format!("{:08x}", checksum.finalize()), "run `make proto`");
}

#[test]
fn documents_have_one_title_and_no_broken_links_or_paths() {
    let documents = files(&root(), "md");
    let findings = documents.iter().flat_map(|path| {
        let text = fs::read_to_string(path).expect("a readable document");
        markdown::check(path, &text)
    });
    report(findings.collect());
}

#[test_tag::tag(slow)]
#[test]
fn the_packaged_manual_has_no_broken_links() {
    let dir = tempfile::tempdir().expect("a directory");
    let copied = Command::new(root().join("scripts/package/docs.sh")).arg(dir.path()).status();
    assert!(copied.expect("the script starts").success());
    let documents = files(dir.path(), "md");
    assert!(documents.len() > 20, "{documents:?}");
    let check =
        |path: &PathBuf| markdown::check(path, &fs::read_to_string(path).expect("a readable document"));
    report(documents.iter().flat_map(check).collect());
}
