//! Reads the commands, flags and variables of a program from its help.

use std::{path::Path, process::Command};

use super::Names;
use crate::support::cli;

pub fn names(program: &Path) -> Names {
    let (mut names, mut commands) = (Names::new(), vec!["quorate".to_owned()]);
    while let Some(command) = commands.pop() {
        let mut help = cli::isolated(Command::new(program));
        help.args(command.split(' ').skip(1)).arg("--help");
        let help = cli::finish(help).expect(0).stdout;
        names.insert(format!("command {command}"));
        names.extend(flags(&help).map(|flag| format!("flag {command} {flag}")));
        names.extend(values(&help).map(|value| format!("value {command} {value}")));
        names.extend(variables(&help).map(|variable| format!("variable {variable}")));
        commands.extend(subcommands(&help).map(|name| format!("{command} {name}")));
    }
    names
}

/// The lines that begin at one of the given columns. Wrapped descriptions are indented further.
fn indented<'a>(lines: impl Iterator<Item = &'a str>, columns: &[usize]) -> impl Iterator<Item = &'a str> {
    lines.filter(|line| columns.contains(&(line.len() - line.trim_start().len()))).map(str::trim_start)
}

fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let listed = help.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
    indented(listed, &[2]).filter_map(|line| line.split(' ').next()).filter(|name| *name != "help")
}

fn flags(help: &str) -> impl Iterator<Item = &str> {
    let words = indented(help.lines(), &[2, 6]).map(|line| line.split(' '));
    // A flag is listed as `-o,`, `--output` or `--learner[=<BOOL>]`.
    words
        .flat_map(|words| words.take_while(|word| word.starts_with('-')))
        .filter_map(|flag| flag.split([',', '[']).next())
}

/// The possible values of arguments, which are listed as `- name: description`.
fn values(help: &str) -> impl Iterator<Item = &str> {
    indented(help.lines(), &[10]).filter_map(|line| line.strip_prefix("- ")?.split(':').next())
}

fn variables(help: &str) -> impl Iterator<Item = &str> {
    let words = help.split(|c: char| !c.is_ascii_uppercase() && c != '_');
    words.filter(|word| word.strip_prefix("QUORATE_").is_some_and(|name| !name.is_empty()))
}
