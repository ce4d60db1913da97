//! Groups the list of commands, and shortens the help for `-h`.

use clap::{Arg, Command};

/// The groups of commands. A build may lack some of the commands.
const GROUPS: [(&str, &[&str]); 9] = [
    ("Start", &["cluster", "playground", "serve"]),
    ("Read and write", &["get", "put", "del", "txn", "scan", "watch", "lease", "history", "undo"]),
    ("Locks and elections", &["lock", "locks", "elect", "observe"]),
    ("Operate", &["member", "members", "transfer-leader", "compact", "upgrade"]),
    ("Monitor", &["status", "health", "console", "hash"]),
    ("Back up and migrate", &["backup", "restore", "recover", "set-aside", "export", "load", "import"]),
    ("Secure", &["user", "role", "auth", "cert", "reset-root"]),
    ("Test", &["contrast", "check", "torture", "bench"]),
    ("Shell", &["completion", "manual"]),
];

/// The options under a heading that `-h` shows. It also shows all options that have no heading.
const COMMON_OPTIONS: [&str; 9] = [
    "endpoints",
    "consistency",
    "output",
    "id",
    "data-dir",
    "member",
    "join",
    "advertise-peer",
    "advertise-client",
];

/// For commands with many options, the only ones that `-h` shows, so that it fits a small terminal.
const FEW_OPTIONS: [(&str, &[&str]); 7] = [
    ("watch", &["prefix", "count"]),
    ("check", &["model", "report"]),
    ("torture", &["duration", "out", "client"]),
    ("bench", &["clients", "duration"]),
    ("get", &["prefix", "keys-only", "consistency"]),
    ("lock", &["ttl", "wait"]),
    ("elect", &["ttl", "wait"]),
];

const EXAMPLES_SHOWN: usize = 3;

/// Lists the commands of `program` in groups, with a line for each.
pub fn grouped(program: Command) -> Command {
    let (heading, literal) = (*program.get_styles().get_header(), *program.get_styles().get_literal());
    // Scripts read the names up to the first empty line, so only the indentation sets the groups apart.
    let mut list = format!("{heading}Commands:{heading:#}\n");
    for (title, names) in GROUPS {
        list += &format!(" {heading}{title}:{heading:#}\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = first_sentence(command.get_about());
            list += &format!("  {literal}{:<17}{literal:#}{about}\n", command.get_name());
        }
    }
    let options = format!("{heading}Options:{heading:#}\n{{options}}");
    program
        .help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}\n{options}{{after-help}}"))
}

/// Reduces the help of `program` to one line for each group, and that of each command to its common options.
pub fn shortened(program: Command) -> Command {
    let line = |(title, names): (&str, &[&str])| {
        let present: Vec<_> =
            names.iter().copied().filter(|name| program.find_subcommand(name).is_some()).collect();
        format!("\n  {title:<21}{}", present.join(", "))
    };
    let list = GROUPS.map(line).concat();
    // A command needs its own copy of a global option to hide it.
    let globals: Vec<_> = program.get_arguments().filter(|option| option.is_global_set()).cloned().collect();
    let program = program.mut_subcommands(|command| {
        let lacks = |option: &&Arg| command.get_arguments().all(|own| own.get_id() != option.get_id());
        let copies: Vec<_> = globals.iter().filter(lacks).cloned().collect();
        command.args(copies)
    });
    shorten(program)
        .help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\nCommands:{list}{{after-help}}"))
}

fn shorten(command: Command) -> Command {
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let footer = format!("{}Use --help for all options, with details.", first_examples(&notes));
    let few = FEW_OPTIONS.iter().find(|(name, _)| *name == command.get_name()).map(|(_, few)| *few);
    command.after_help(footer).mut_args(|option| shorten_option(option, few)).mut_subcommands(shorten)
}

fn shorten_option(option: Arg, few: Option<&[&str]>) -> Arg {
    let is_common = option.get_long().is_none_or(|name| match few {
        Some(few) => few.contains(&name),
        None => option.get_help_heading().is_none() || COMMON_OPTIONS.contains(&name),
    });
    let (is_hidden, help) = (option.is_hide_set() || !is_common, first_sentence(option.get_help()));
    option.hide(is_hidden).hide_env(true).help(help)
}

/// Returns the first examples in a command's notes, with their heading.
fn first_examples(notes: &str) -> String {
    let Some((_, examples)) = notes.split_once("Examples:\n") else { return String::new() };
    let mut count = 0;
    let is_shown = |line: &&str| {
        // The lines that continue an example are indented further.
        count += usize::from(!line.starts_with("   "));
        count <= EXAMPLES_SHOWN && !line.is_empty()
    };
    let lines: Vec<_> = examples.lines().take_while(is_shown).collect();
    if lines.is_empty() { String::new() } else { format!("Examples:\n{}\n\n", lines.join("\n")) }
}

fn first_sentence(text: Option<impl ToString>) -> String {
    let text = text.map(|text| text.to_string()).unwrap_or_default();
    text.split(". ").next().unwrap_or_default().to_owned()
}
