//! The names that programs and scripts depend on do not vanish unnoticed: commands, flags, variables,
//! configuration keys, RPCs, protobuf fields, HTTP routes, JSON fields, metrics and Cargo features.
//!
//! `names.txt` lists the released names, one per line. Remove a line only together with an entry in the
//! changelog. Each release replaces the list, and must contain it.

mod features;
mod help;
mod http;
mod json;
mod openapi;
mod protobuf;

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use super::release::{ROOT, Release};
use crate::support::{
    cli,
    cluster::{Cluster, Spec},
};

type Names = BTreeSet<String>;

const NAMES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/compatibility/names/names.txt");

/// Writes `names.txt` and `config.toml` for a release, given its program and its source. If a released name
/// has vanished, this panics and writes nothing.
pub async fn record(release: &Release, program: &Path, source: &Path) {
    let cluster = start(program).await;
    let mut names = help::names(program);
    names.extend(protobuf::names(source));
    names.extend(features::names(source));
    names.extend(json::names(program, &cluster));
    names.extend(http::routes(&cluster, http::paths_in(source)).await);
    names.extend(http::metrics(&cluster).await);
    names.extend(openapi::names(&cluster).await);
    fs::write(NAMES, next_list(names)).unwrap();

    let mut print = cli::isolated(Command::new(program));
    print.args(["serve", "--print-config", "--id", "1", "--data-dir", "data", "--member", "1=a:1,a:2"]);
    // This setting is printed only if it is set.
    print.args(["--peer-dial", "1=b:1"]).env("QUORATE_CLIENT_BYTES_MAX", "64MiB");
    fs::create_dir_all(release.file("")).unwrap();
    fs::write(release.file("config.toml"), cli::finish(print).expect(0).stdout).unwrap();
}

async fn start(program: &Path) -> Cluster {
    let mut cluster = Cluster::prepare(Spec::stable_leader()).await;
    cluster.ids().into_iter().for_each(|id| cluster.launch_program(id, program));
    cluster.wait_all_ready().await;
    cluster
}

/// Returns the text that replaces `names.txt`. Panics if it would lack a released name.
fn next_list(names: Names) -> String {
    assert_none_missing(&all_released(), &names);
    names.into_iter().map(|name| name + "\n").collect()
}

fn all_released() -> Names {
    fs::read_to_string(NAMES).unwrap().lines().map(str::to_owned).collect()
}

/// Returns the released names that begin with one of `kinds`.
fn released(kinds: &[&str]) -> Names {
    let mut names = all_released();
    names.retain(|name| kinds.iter().any(|kind| name.split(' ').next() == Some(kind)));
    for kind in kinds {
        assert!(names.iter().any(|name| name.starts_with(kind)), "no {kind} is recorded");
    }
    names
}

fn assert_kept(kinds: &[&str], found: &Names) {
    assert_none_missing(&released(kinds), found);
}

fn assert_none_missing(released: &Names, found: &Names) {
    let missing: Vec<_> = released.difference(found).cloned().collect();
    assert!(missing.is_empty(), "released, but missing now:\n{}", missing.join("\n"));
}

#[test_tag::tag(slow)]
#[test]
#[should_panic(expected = "released, but missing now:\nroute /readyz")]
fn a_release_that_lacks_a_name_is_not_recorded() {
    let mut names = all_released();
    names.remove("route /readyz");
    next_list(names);
}

#[test_tag::tag(slow)]
#[test]
fn every_command_flag_and_variable_is_kept() {
    assert_kept(&["command", "flag", "value", "variable"], &help::names(&cli::binary()));
}

#[test_tag::tag(slow)]
#[test]
fn every_rpc_and_protobuf_field_is_kept() {
    assert_kept(&["rpc", "field"], &protobuf::names(Path::new(ROOT)));
}

#[test_tag::tag(slow)]
#[test]
fn every_cargo_feature_is_kept() {
    assert_kept(&["feature"], &features::names(Path::new(ROOT)));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn every_json_field_route_and_metric_is_kept() {
    let cluster = start(&cli::binary()).await;
    assert_kept(&["json"], &json::names(&cli::binary(), &cluster));
    let paths = released(&["route"]).into_iter().map(|route| route.replace("route ", ""));
    assert_kept(&["route"], &http::routes(&cluster, paths.collect()).await);
    assert_kept(&["metric"], &http::metrics(&cluster).await);
    assert_kept(&["http"], &openapi::names(&cluster).await);
}

#[test_tag::tag(slow)]
#[test]
fn every_configuration_key_is_read() {
    for release in Release::all() {
        // The changelog tells operators to rename this setting.
        let recorded = fs::read_to_string(release.file("config.toml")).unwrap();
        let recorded = recorded.replace("certificate_interval", "staleness_interval");
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, &recorded).unwrap();

        let path = file.path().to_str().unwrap();
        let printed = cli::run(&["serve", "--print-config", "--config", path]).expect(0).stdout;
        for line in recorded.lines() {
            assert!(printed.lines().any(|kept| kept == line), "{release:?} had `{line}`:\n{printed}");
        }
        assert_eq!(toml::from_str::<quorate::Config>(&recorded).unwrap().validate(), Ok(()));
    }
}
