use super::*;
use crate::cli::client_options;

fn args(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

fn message(line: &str) -> String {
    one_line(&client_options::parse(args(line)).expect_err(line))
}

#[test]
fn the_json_option_is_found_in_invalid_arguments() {
    for line in ["quorate gett -o json", "quorate -ojson x", "quorate --output json", "quorate --output=json"]
    {
        assert!(wants_json(&args(line)), "{line}");
    }
    for line in ["quorate gett", "quorate put -o table json", "quorate put -- -o json"] {
        assert!(!wants_json(&args(line)), "{line}");
    }
}

#[test]
fn the_message_is_one_line_and_keeps_claps_tip() {
    assert_eq!(
        message("quorate gett k"),
        "unrecognized subcommand 'gett'; tip: a similar subcommand exists: 'get'"
    );
    assert_eq!(message("quorate get"), "the following required arguments were not provided: <KEY>");
    assert_eq!(message("quorate"), "no command specified");
    let level = message("quorate get k --consistency perfect");
    assert!(
        level.starts_with("invalid value 'perfect' for '--consistency <LEVEL>' [possible values:"),
        "{level}"
    );
}

#[test]
fn habits_from_etcd_and_wrong_numbers_get_a_remedy() {
    for (line, remedy) in [
        ("quorate serve --cert-file a.pem", "tip: for etcd's --cert-file, use --tls-cert"),
        ("quorate get a --cacert ca.pem", "tip: for etcd's --cacert, use --tls-ca"),
        ("quorate snapshot save a", "`quorate backup`"),
        ("quorate lease grant 60", "--ttl 60s"),
        ("quorate lease grant --ttl 60", "60 has no unit"),
        ("quorate member remove 694d77aa9e38260f", "hexadecimal"),
        ("quorate serve --leases-max 1,000", "expected a whole number"),
        ("quorate ls", "scan PREFIX --keys-only"),
        ("quorate kv get a", "leave out `kv`"),
        ("quorate get a -recurse", "use --prefix"),
        ("quorate get a z", "--range-end"),
        ("quorate get a --prefix=true", "takes no value"),
        ("quorate get a --consistency s", "called eventual"),
        ("quorate put a", "standard input"),
        ("quorate lock release job", "lease revoke"),
        ("quorate lock -o json inspect job", "options at the end"),
        ("quorate import dump.json", "quorate load"),
        ("quorate put -http-addr=a:1 k v", "use --endpoints"),
        ("quorate history a --time 5m", "export --time"),
        ("quorate undo --time 5m", "takes revisions"),
        ("quorate lock a ls", "put -- before"),
    ] {
        let said = advised(line);
        assert!(said.contains(remedy), "{said}");
    }
}

fn advised(line: &str) -> String {
    let error = client_options::parse(args(line)).expect_err(line);
    one_line(&advice::improve(error, &args(line)))
}

#[test]
fn a_tip_for_a_level_gives_the_options_and_says_whether_the_read_can_be_stale() {
    for (typed, tip) in [
        ("--consistency follower", "`--consistency linearizable --route follower`, which is never stale"),
        ("--consistency follower-read", "`--consistency eventual --route follower`, which may return stale"),
        ("--consistency strong", "`--consistency linearizable`, which is never stale"),
        ("--consistency stale", "`--consistency eventual`, which may return stale"),
        ("--consistency leader-leas", "`--consistency lease`, which may return stale data only if clocks"),
        ("--consistency leader-loc", "`--consistency leader-local`, which may return stale"),
        ("--consistency lead", "tip: "),
        ("-stale", "`--consistency eventual`, which may return stale"),
        ("--follower", "--route follower"),
    ] {
        let said = advised(&format!("quorate get k {typed}"));
        assert!(said.contains(tip) && !said.contains("similar"), "{said}");
    }
}

#[test]
fn a_newcomers_guesses_lead_to_the_right_command() {
    for (line, tip) in [
        ("quorate cluster up", "`quorate cluster start`"),
        ("quorate cluster start 5", "--nodes 5"),
        ("quorate get k --level lease", "use --consistency"),
        ("quorate get k --node 2", "use --route"),
        ("quorate jepsen", "`quorate torture`"),
    ] {
        let said = advised(line);
        assert!(said.contains(tip) && said.matches("tip:").count() == 1, "{said}");
    }
}

#[test]
fn no_tip_names_a_hidden_command() {
    for (line, hidden) in [("quorate runlocked", "run-locked"), ("quorate cluster relax", "relay")] {
        assert!(!advised(line).contains(hidden));
    }
}
