//! Tests docs/configuration.md against the default configuration and the definition of the command line.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};
use quorate::{Config, cli::Cli};

use super::{
    quantity::Quantity,
    settings::{self, check_default},
    table::{Row, Table},
};
use crate::support::{
    cli,
    repository::{report, root},
};

const PAGE: &str = "docs/configuration.md";

/// The settings whose default in `quorate serve` follows the memory or another setting.
const DERIVED: [&str; 4] =
    ["index_bytes_max", "value_cache_bytes", "limits.client_bytes_max", "limits.value_bytes_max"];

#[test_tag::tag(slow)]
#[test]
fn every_key_has_its_flag_and_variable() {
    let options = options_of_serve();
    let check = |key: &String| match options.values().find(|option| sets(option, key)) {
        Some(option) => check_spellings(key, option),
        None => Some(format!("{key}: `quorate serve` has no flag for this key")),
    };
    report(settings::defaults().keys().filter_map(check).collect());
}

/// The limits have their table in docs/limits.md.
#[test_tag::tag(slow)]
#[test]
fn every_key_has_its_default() {
    let mut defaults = settings::defaults();
    defaults.retain(|key, _| !key.starts_with("limits."));
    report(Table::read(PAGE, "key").compare(&defaults, |row, default| {
        vec![check_default(row, default.as_ref()), row.require_filled("meaning")]
    }));
}

#[test_tag::tag(slow)]
#[test]
fn the_help_has_the_defaults_of_the_code() {
    let options = options_of_serve();
    let findings = settings::defaults().into_iter().filter_map(|(key, actual)| {
        let option = options.values().find(|option| sets(option, &key))?;
        let stated = default(option);
        let is_right = match (&stated, &actual) {
            _ if DERIVED.contains(&key.as_str()) => true,
            (stated, Some(_)) => *stated == actual,
            (Some(Quantity::Number(number)), None) => *number == 0.0,
            (stated, None) => !matches!(stated, Some(Quantity::Time(_))),
        };
        (!is_right)
            .then(|| format!("the help of {} says {stated:?}, but the code has {actual:?}", flag(option)))
    });
    report(findings.collect());
}

#[test_tag::tag(slow)]
#[test]
fn the_help_has_the_formulas_of_the_defaults_that_follow_the_memory() {
    const MIB: u64 = 1 << 20;
    let options = options_of_serve();
    let stated = |flag: &str| default(&options[flag]).unwrap().to_string();
    assert_eq!(stated("--index-bytes-max"), r#""1/4 of the memory beyond 100MiB""#);
    assert_eq!(stated("--value-cache-bytes"), r#""1/32 of the memory""#);
    assert_eq!(
        stated("--client-bytes-max"),
        r#""between 1/8 and 1/4 of the memory, as close to 128MiB as possible""#
    );

    for memory in [256 * MIB, 768 * MIB, 1024 * MIB, 65_536 * MIB] {
        let mut config = Config::default();
        quorate_config::machine::dedicate(&mut config, memory, |_| false);
        assert_eq!(config.index_bytes_max, (memory - 100 * MIB) / 4);
        assert_eq!(config.value_cache_bytes as u64, memory / 32);
        assert_eq!(config.limits.client_bytes_max, Some((128 * MIB).clamp(memory / 8, memory / 4) as usize));
    }
}

#[test_tag::tag(slow)]
#[test]
fn every_other_option_of_serve_has_its_variable_and_default() {
    let (keys, mut options) = (settings::defaults(), options_of_serve());
    options.retain(|_, option| !keys.keys().any(|key| sets(option, key)));
    report(Table::read(PAGE, "option of `serve`").compare(&options, check_option));
}

#[test_tag::tag(slow)]
#[test]
fn every_client_option_has_its_variable_and_default() {
    report(Table::read(PAGE, "client option").compare(&options(&Cli::command()), check_option));
}

#[test_tag::tag(slow)]
#[test]
fn the_example_is_a_valid_configuration() {
    let page = std::fs::read_to_string(root().join(PAGE)).expect("the page");
    let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
    let config: Config = toml::from_str(example.expect("an example")).expect("a configuration");
    assert_eq!(config.validate(), Ok(()));
}

#[test_tag::tag(slow)]
#[test]
fn copying_a_default_changes_nothing() {
    let unchanged = printed_config(&[], &[]);
    let findings = copied_defaults().into_iter().filter_map(|copied| {
        let Copied { option, value, toml } = &copied;
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, toml.clone().unwrap_or_default()).expect("written");

        let printed = match toml {
            Some(_) => printed_config(&[format!("--config={}", file.path().display())], &[]),
            None => printed_config(&[copied.argument()], &[]),
        };
        (printed != unchanged)
            .then(|| format!("{} has the default {value}, but setting that gives {printed}", flag(option)))
    });
    report(findings.collect());
}

/// These are the settings from which `serve` derives others.
#[test_tag::tag(slow)]
#[test]
fn copying_all_other_defaults_beside_a_chosen_setting_changes_nothing() {
    let defaults = copied_defaults();
    for chosen in
        ["--history-kept=30m", "--history-kept=0s", "--request-bytes-max=10MiB", "--range-bytes-max=8MiB"]
    {
        // An option overrides its variable.
        let chosen = [chosen.to_owned()];
        assert_eq!(printed_config(&chosen, &defaults), printed_config(&chosen, &[]), "{chosen:?}");
    }
}

/// A default as an operator would copy it.
struct Copied {
    option: Arg,
    value: String,
    /// The text for the configuration file, if the default is copied there.
    toml: Option<String>,
}

impl Copied {
    fn argument(&self) -> String {
        format!("{}={}", flag(&self.option), self.value)
    }
}

/// Returns every default in the help of `serve` and in the page's tables that is a single word, and so looks like a value.
fn copied_defaults() -> Vec<Copied> {
    let options = options_of_serve();
    let in_help = options.values().filter_map(|option| {
        Some(Copied { option: option.clone(), value: default_text(option)?, toml: None })
    });

    let keys = Table::read(PAGE, "key").rows;
    let in_page = keys.iter().map(|row| {
        let option = options.values().find(|option| sets(option, &row.name)).expect("an option").clone();
        let value = row.cell("default").replace('`', "");
        let typed = value.parse().unwrap_or_else(|_| toml::Value::from(value.as_str()));
        Copied { option, toml: Some(format!("{} = {typed}", row.name)), value }
    });

    in_help.chain(in_page).filter(|copied| !copied.value.contains(' ')).collect()
}

/// Returns all that `serve --print-config` prints, including warnings and errors.
fn printed_config(arguments: &[String], variables: &[Copied]) -> String {
    let mut command = cli::command();
    command.args(["serve", "--print-config"]).args(arguments);
    command.envs(variables.iter().map(|copied| (variable(&copied.option), &copied.value)));

    let done = cli::finish(command);
    done.stdout + &done.stderr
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
fn check_spellings(key: &str, option: &Arg) -> Option<String> {
    let key = key.trim_start_matches("limits.");
    let long = if key == "members" { "member" } else { key };

    let expected = format!("--{} and QUORATE_{}", long.replace('_', "-"), key.to_uppercase());
    let actual = format!("{} and {}", flag(option), variable(option));
    (actual != expected).then(|| format!("{key}: the page implies {expected}, not {actual}"))
}

fn check_option(row: &Row, option: &Arg) -> Vec<Option<String>> {
    vec![
        row.require_text("variable", &variable(option)),
        check_default(row, default(option).as_ref()),
        row.require_filled("meaning"),
    ]
}

fn default(option: &Arg) -> Option<Quantity> {
    default_text(option).map(|text| Quantity::parse(&text))
}

/// Returns an option's default. If the program applies it after parsing, only the help text has it.
fn default_text(option: &Arg) -> Option<String> {
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    let in_help = || Some(help.split_once("[default: ")?.1.split_once(']')?.0.to_owned());
    let declared = option.get_default_values().first().map(|value| value.to_string_lossy().into_owned());
    declared.or_else(in_help)
}
