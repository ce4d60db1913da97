use super::*;

fn parse_line(line: &str) -> Result<Cli, clap::Error> {
    parse(line.split_whitespace().map(OsString::from))
}

fn help_of(command: &str) -> String {
    parse_line(&format!("quorate {command} --help")).expect_err("the help").to_string()
}

#[test]
fn the_clap_definition_is_valid() {
    definition().debug_assert();
}

#[test]
fn every_listed_option_exists() {
    let options = options(&Cli::command());
    let ids: Vec<_> = options.iter().map(|arg| arg.get_id().as_str()).collect();
    let named =
        ["endpoints", "cluster_id", "consistency", "max_age", "min_revision", "route", "timeout", "output"];
    let identity = ["tls_ca", "tls_cert", "tls_key", "user", "password_file", "token_file"];
    assert_eq!(ids, [&named[..], &["evidence", "request_id"], &identity].concat());
}

#[test]
fn a_command_shows_and_accepts_only_the_options_that_apply_to_it() {
    for (command, shown, hidden) in [
        ("get", "--consistency", ""),
        ("scan", "--max-age", ""),
        ("put", "--endpoints", "--consistency"),
        ("status", "--timeout", "--route"),
        #[cfg(feature = "lab")]
        ("contrast", "--cluster-id", "--consistency"),
        ("serve", "--data-dir", "--endpoints"),
        ("cluster start", "--output", "--endpoints"),
        ("completion", "<SHELL>", "--output"),
    ] {
        let help = help_of(command);
        assert!(help.contains(shown), "{command}: {help}");
        assert!(hidden.is_empty() || !help.contains(hidden), "{command}: {help}");
    }
    for line in [
        "quorate put k v --consistency eventual",
        "quorate --route leader put k v",
        "quorate compact 3 --min-revision 1",
        "quorate serve --endpoints a:1",
        "quorate -o json serve",
        "quorate completion bash --timeout 1s",
        "quorate serve --tls-ca ca.pem",
        "quorate cert ca --endpoints a:1",
        "quorate cluster status --endpoints a:1",
    ] {
        let error = parse_line(line).expect_err(line);
        assert!(error.exit_code() == 2 && error.to_string().contains("does not apply to"), "{line}: {error}");
    }
    assert!(parse_line("quorate put k v --timeout 1s -o json").is_ok());
    assert!(parse_line("quorate --route leader get k").is_ok());
}

#[test]
fn help_lists_client_options_last_with_one_line_each() {
    let help = help_of("get");
    let at = |text: &str| help.find(text).unwrap_or_else(|| panic!("no {text}: {help}"));
    assert!(at("--prefix") < at("Client options:") && at("Client options:") < at("Examples:"));
    let client = &help[at("Client options:")..at("Prints the value")];
    assert_eq!(
        client.trim_end().lines().count(),
        1 + options(&Cli::command()).len(),
        "one line each: {client}"
    );
}

#[test]
fn every_command_is_in_a_group_and_has_a_short_help() {
    let overview = help_of("");
    for name in definition().get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name)
    {
        assert!(overview.contains(&format!("\n  {name} ")), "add {name} to a group in help/layout.rs");
        let short = parse_line(&format!("quorate {name} -h")).expect_err("the help").to_string();
        assert!(short.contains("Use --help") && !short.contains("--request-id"), "{short}");
    }
}

/// A wrapped example cannot be pasted into a shell.
#[test]
fn examples_and_the_list_of_commands_fit_80_columns() {
    let overview = help_of("");
    let mut text =
        overview[overview.find("Commands:").unwrap()..overview.find("Options:").unwrap()].to_owned();
    let mut commands = vec![definition()];
    while let Some(command) = commands.pop() {
        let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        text.extend(notes.find("Example").map(|at| format!("{}\n", &notes[at..])));
        commands.extend(command.get_subcommands().cloned());
    }
    let wide: Vec<_> = text.lines().filter(|line| line.chars().count() > 80).collect();
    assert!(wide.is_empty(), "{wide:#?}");
}
