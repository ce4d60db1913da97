//! Tests docs/configuration.md against the default configuration and the definition of the command line.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};
use quorate::{Config, cli::Cli};

use super::{
    quantity::Quantity,
    settings::{self, check_default},
    table::{Row, Table},
};
use crate::support::repository::{report, root};

const PAGE: &str = "docs/configuration.md";

#[test]
fn every_key_has_its_flag_variable_and_default() {
    let options = options_of_serve();
    report(Table::read(PAGE, "key").compare(&settings::defaults(), |row, default| {
        let Some(option) = options.values().find(|option| sets(option, &row.name)) else {
            return vec![Some(row.finding("`quorate serve` has no flag for this key"))];
        };
        vec![
            check_spellings(row, option),
            check_default(row, default.as_ref()),
            row.require_filled("meaning"),
        ]
    }));
}

#[test]
fn every_other_option_of_serve_has_its_variable_and_default() {
    let (keys, mut options) = (settings::defaults(), options_of_serve());
    options.retain(|_, option| !keys.keys().any(|key| sets(option, key)));
    report(Table::read(PAGE, "option of `serve`").compare(&options, check_option));
}

#[test]
fn every_client_option_has_its_variable_and_default() {
    report(Table::read(PAGE, "client option").compare(&options(&Cli::command()), check_option));
}

#[test]
fn the_example_is_a_valid_configuration() {
    let page = std::fs::read_to_string(root().join(PAGE)).expect("the page");
    let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
    let config: Config = toml::from_str(example.expect("an example")).expect("a configuration");
    assert_eq!(config.validate(), Ok(()));
}

/// Returns the options of a command by their flags.
fn options(command: &Command) -> BTreeMap<String, Arg> {
    command.get_arguments().map(|option| (flag(option), option.clone())).collect()
}

fn options_of_serve() -> BTreeMap<String, Arg> {
    options(Cli::command().find_subcommand("serve").expect("the command `serve`"))
}

fn flag(option: &Arg) -> String {
    format!("--{}", option.get_long().expect("a long flag"))
}

fn variable(option: &Arg) -> String {
    option.get_env().unwrap_or_default().to_string_lossy().into_owned()
}

/// An option sets the key that has the name of its field.
fn sets(option: &Arg, key: &str) -> bool {
    key.rsplit('.').next() == Some(option.get_id().as_str())
}

/// Checks the page's rule by which a key gives its flag and its variable.
fn check_spellings(row: &Row, option: &Arg) -> Option<String> {
    let key = row.name.trim_start_matches("limits.");
    let long = if key == "members" { "member" } else { key };

    let expected = format!("--{} and QUORATE_{}", long.replace('_', "-"), key.to_uppercase());
    let actual = format!("{} and {}", flag(option), variable(option));
    (actual != expected).then(|| row.finding(format!("the page implies {expected}, not {actual}")))
}

fn check_option(row: &Row, option: &Arg) -> Vec<Option<String>> {
    vec![
        row.require_text("variable", &variable(option)),
        check_default(row, default(option).as_ref()),
        row.require_filled("meaning"),
    ]
}

/// Returns an option's default. If the program applies it after parsing, only the help text has it.
fn default(option: &Arg) -> Option<Quantity> {
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    let in_help = || Some(help.split_once("[default: ")?.1.split_once(']')?.0.to_owned());
    let declared = option.get_default_values().first().map(|value| value.to_string_lossy().into_owned());
    declared.or_else(in_help).map(|text| Quantity::parse(&text))
}
