//! Adds to clap's errors what clap cannot know: other stores' names, and that a value came from a variable.

use std::{
    error::Error as _,
    ffi::OsString,
    num::{IntErrorKind, ParseFloatError, ParseIntError},
};

use clap::{
    Arg, Command, CommandFactory, Error,
    error::{ContextKind, ContextValue, ErrorKind},
};
use quorate_types::input::{text::lookalike, unquote};

use crate::cli::{
    Cli,
    mistakes::{etcd, guesses, levels},
};

/// Returns the error with a tip, and with plain words in place of those of Rust's number parsers.
pub(super) fn improve(mut error: Error, args: &[OsString]) -> Error {
    let args: Vec<_> = args.iter().skip(1).filter_map(|arg| arg.to_str()).collect();
    let tip = tip(&error, &args);
    if let Some(expected) = expected_number(&error) {
        let (value, arg) =
            (context(&error, ContextKind::InvalidValue), context(&error, ContextKind::InvalidArg));
        let tip = tip.map_or(String::new(), |tip| format!("\n  tip: {tip}\n"));
        return Error::raw(error.kind(), format!("invalid value '{value}' for '{arg}': {expected}\n{tip}"));
    }
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| !is_hidden(&Cli::command(), name));
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedValue);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn is_hidden(command: &Command, name: &str) -> bool {
    command.get_subcommands().any(|sub| sub.is_hide_set() && sub.get_name() == name || is_hidden(sub, name))
}

fn context(error: &Error, kind: ContextKind) -> String {
    error.get(kind).map(ToString::to_string).unwrap_or_default()
}

fn expected_number(error: &Error) -> Option<&'static str> {
    let (cause, value) = (error.source()?, context(error, ContextKind::InvalidValue));
    if cause.is::<ParseFloatError>() {
        return Some("expected a number such as 0.05");
    }
    Some(match cause.downcast_ref::<ParseIntError>()?.kind() {
        IntErrorKind::Zero => "expected a number above 0",
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "the number is too large",
        _ if value.len() > 12 && u64::from_str_radix(&value, 16).is_ok() => {
            "expected a decimal number, as Quorate prints it; etcdctl prints ids in hexadecimal"
        }
        _ => "expected a whole number that is not negative, in digits only",
    })
}

fn tip(error: &Error, args: &[&str]) -> Option<String> {
    let arg = context(error, ContextKind::InvalidArg);
    let (top, guessed) = (Cli::command(), context(error, ContextKind::InvalidSubcommand));
    let command = args
        .iter()
        .copied()
        .find(|arg| top.find_subcommand(arg).is_some() || *arg == guessed)
        .unwrap_or_default();
    match error.kind() {
        ErrorKind::UnknownArgument => unknown_argument(command, &arg, args),
        ErrorKind::InvalidSubcommand if command == guessed => {
            let from_etcd =
                etcd::command(command).map(|ours| format!("for etcdctl's `{command}`, run {ours}"));
            from_etcd.or(guesses::command(command).map(str::to_owned))
        }
        ErrorKind::InvalidSubcommand => guesses::subcommand(command, &guessed).map(str::to_owned),
        ErrorKind::InvalidValue if arg.starts_with("--consistency") => {
            Some(levels::for_value(&context(error, ContextKind::InvalidValue)))
        }
        ErrorKind::TooManyValues if !arg.contains('<') => {
            Some(format!("{arg} takes no value: write it alone, or leave it out"))
        }
        ErrorKind::MissingRequiredArgument if command == "put" && arg == "<VALUE>" => {
            Some("to read the value from standard input, pass - as VALUE".to_owned())
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => from_variable(&arg, args),
        _ => None,
    }
}

fn unknown_argument(command: &str, arg: &str, args: &[&str]) -> Option<String> {
    if let Some(hint) = lookalike(arg) {
        return Some(hint.to_owned());
    }
    // clap reports only the first letter of an option with one dash. A guessed subcommand precedes the refused word.
    let guess = match arg.starts_with('-') {
        true => args
            .iter()
            .filter(|typed| typed.starts_with(arg))
            .find_map(|typed| guesses::argument(command, typed)),
        false => {
            args.iter().take_while(|typed| **typed != arg).find_map(|typed| guesses::argument(command, typed))
        }
    };
    if guess.is_some() || !arg.starts_with('-') {
        return guess.or(extra_word(command, args)).map(str::to_owned);
    }

    let is_option = |ours: &&str| options(args).iter().any(|option| option.get_long() == Some(*ours));
    if let Some(ours) = etcd::server_option(arg).or_else(|| etcd::client_option(arg)).filter(is_option) {
        return Some(format!("for etcd's {arg}, use --{ours}"));
    }
    let mut typed = args.iter().filter(|typed| typed.starts_with(arg));
    typed.find_map(|typed| levels::for_option(command, typed))
}

/// Returns the tip for a word beyond those that the command takes.
fn extra_word(command: &str, args: &[&str]) -> Option<&'static str> {
    Some(match command {
        "cluster" if args.contains(&"start") => "give the number of members as an option, such as --nodes 5",
        "cluster" if args.contains(&"stop") => {
            "`stop` stops all members; for one, run `quorate cluster kill ID`"
        }
        "lease" if args.contains(&"grant") => "give the time to live as an option, such as --ttl 60s",
        "lock" | "elect" | "watch" => "put -- before the command to run",
        "get" | "del" | "scan" => "for a range of keys, put --range-end before its end",
        "put" => "quote a value that contains spaces",
        "import" => "`import` copies a running etcd; for a file, run `quorate load FILE`",
        "export" => "to write a file, add `> FILE`",
        "check" => "check one history at a time",
        _ => return None,
    })
}

/// Names the variable from which the value of `arg` came, if it came from one.
fn from_variable(arg: &str, args: &[&str]) -> Option<String> {
    let flag = arg
        .split(' ')
        .next()
        .filter(|flag| args.iter().all(|typed| typed.split('=').next() != Some(flag)))?;
    let option = options(args).into_iter().find(|option| option.get_long() == flag.strip_prefix("--"))?;
    let name = option.get_env()?.to_str()?;
    Some(match &*std::env::var(name).ok()? {
        "" => format!("{name} is set, but empty: give it a value, or unset it"),
        value if unquote(value) != value => {
            format!("remove the quotes or the white space around the value of {name}")
        }
        _ => format!("the value comes from {name}"),
    })
}

/// Returns the options of the command in `args`, and then the global ones.
fn options(args: &[&str]) -> Vec<Arg> {
    let top = Cli::command();
    let command = args.iter().find_map(|arg| top.find_subcommand(arg));
    command.into_iter().chain([&top]).flat_map(Command::get_arguments).cloned().collect()
}
