use std::{fs, time::Duration};

use clap::{CommandFactory, Parser};

use super::*;
use crate::cli::Cli;

/// Loads the configuration of `serve` with these options, through the real parser.
fn load(flags: &[&str]) -> Result<Config, String> {
    let cli =
        Cli::try_parse_from([&["quorate", "serve"], flags].concat()).map_err(|error| error.to_string())?;
    match cli.command {
        crate::cli::args::Command::Serve(args) => args.config.load(),
        other => Err(format!("{other:?}")),
    }
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(file.path(), text).expect("written");
    file
}

#[test]
fn options_override_the_file_which_overrides_the_defaults() {
    let file = file(
        "id = 7\nheartbeat = '70ms'\nelection_timeout_min = '700ms'\n[limits]\nkey_bytes_max = 1\n\
         txn_ops_max = 2\n[members.7]\npeer = 'seven:1'\n",
    );
    let path = file.path().to_str().expect("UTF-8");
    let config = load(&["--config", path, "--heartbeat", "30ms", "--key-bytes-max", "9"]).expect("loads");
    assert_eq!(config.heartbeat, Duration::from_millis(30), "the flag");
    assert_eq!(config.limits.key_bytes_max, 9, "the flag overrides a nested field");
    assert_eq!(config.limits.txn_ops_max, 2, "the file");
    assert_eq!((config.id, config.election_timeout_min), (7, Duration::from_millis(700)), "the file");
    assert_eq!(config.members[&7].peer, "seven:1", "the file");
    assert_eq!(config.lease_margin, Config::default().lease_margin, "the default");
}

#[test]
fn a_switch_overrides_the_file_in_both_directions() {
    let (on, off) = (file("local_reads = true"), file("local_reads = false"));
    let local_reads = |file: &tempfile::NamedTempFile, flags: &[&str]| {
        let path = file.path().to_str().expect("UTF-8");
        load(&[&["--config", path], flags].concat()).expect("loads").local_reads
    };
    assert!(local_reads(&on, &[]) && local_reads(&off, &["--local-reads"]));
    assert!(!local_reads(&off, &[]) && !local_reads(&on, &["--local-reads=false"]));
}

#[test]
fn without_arguments_the_member_forms_a_cluster_of_its_own() {
    assert_eq!(load(&[]).expect("loads"), Config::standalone(STANDALONE_DIR));
    let config = load(&["--data-dir", "data", "--heartbeat", "30ms"]).expect("loads");
    assert_eq!((config.data_dir, config.heartbeat), ("data".into(), Duration::from_millis(30)));
    assert_eq!(config.members.len(), 1);
    assert!(load(&["--id", "1"]).expect("loads").members.is_empty(), "--id disables the default members");
}

#[test]
fn values_shrink_to_fit_into_a_request_unless_their_limit_is_set() {
    for (request, value_kib) in [("1600KiB", 1536), ("1536KiB", 1528), ("100KiB", 92)] {
        let config = load(&["--request-bytes-max", request]).expect("loads");
        assert_eq!(
            (config.validate(), config.limits.value_bytes_max),
            (Ok(()), value_kib << 10),
            "{request}"
        );
    }

    let too_small = load(&["--request-bytes-max", "8KiB"]).expect("loads");
    assert!(too_small.validate().is_err_and(|error| error.to_string().contains("request_bytes_max is 8192")));

    let chosen = load(&["--request-bytes-max", "1536KiB", "--value-bytes-max", "1536KiB"]).expect("loads");
    assert!(chosen.validate().is_err(), "a limit that was set is never lowered");
}

#[test]
fn values_grow_with_requests_unless_their_limit_is_set() {
    let value_kib = |flags: &[&str]| load(flags).expect("loads").limits.value_bytes_max >> 10;
    assert_eq!(value_kib(&["--request-bytes-max", "10MiB"]), 9728);
    assert_eq!(value_kib(&["--request-bytes-max", "10MiB", "--value-bytes-max", "1536KiB"]), 1536);
}

#[test]
fn history_that_a_python_program_asks_for_is_never_discarded_early() {
    for kept in ["0s", "30m", "1h"] {
        let settings = serde_json::json!({ "history_kept": kept });
        let config = config_from_json(&settings.to_string()).expect("loads");
        assert_eq!(config.history_kept_under_pressure(), None, "{kept}");
    }
}

#[test]
fn sizes_may_have_units() {
    let config = load(&["--snapshot-log-bytes", "64MiB", "--key-bytes-max", "9KiB"]).expect("loads");
    assert_eq!((config.snapshot_log_bytes, config.limits.key_bytes_max), (64 << 20, 9 << 10));
    let error = load(&["--free-bytes-min", "1MB"]).expect_err("no such unit");
    assert!(error.contains("--free-bytes-min") && error.contains("1MiB"), "{error}");
}

#[test]
fn members_on_the_command_line_replace_those_in_the_file() {
    let file = file("[members.1]\npeer = 'one:1'\n[members.9]\npeer = 'nine:1'\n");
    let path = file.path().to_str().expect("UTF-8");
    let config = load(&["--config", path, "--member", "1=a:1,b:2", "--member", "2=c:3"]).expect("loads");
    let addr = |peer: &str, client: &str| MemberAddr { peer: peer.into(), client: client.into() };
    assert_eq!(config.members, [(1, addr("a:1", "b:2")), (2, addr("c:3", ""))].into());
}

#[test]
fn the_printed_configuration_can_be_loaded_again() {
    let config =
        load(&["--id", "1", "--member", "1=a:1,b:2", "--log-store", "sled", "--clock-drift-max", "0.1"])
            .expect("loads");
    let file = file(&toml::to_string(&config).expect("printed"));
    let again = load(&["--config", file.path().to_str().expect("UTF-8")]).expect("loads");
    assert_eq!(config, again);
}

#[test]
fn every_field_has_an_option_and_a_variable() {
    let command = Cli::command();
    let serve = command.find_subcommand("serve").expect("the command");
    let config = toml::Table::try_from(Config::default()).expect("a table");
    let limits = config["limits"].as_table().expect("a table").keys();
    let fields = config.keys().chain(limits).filter(|field| *field != "limits");
    for field in fields {
        let flag = if field == "members" { "member".to_owned() } else { field.replace('_', "-") };
        let found = serve.get_arguments().find(|arg| arg.get_long() == Some(&flag));
        let env = found.unwrap_or_else(|| panic!("no flag --{flag}")).get_env();
        let variable = format!("QUORATE_{}", field.to_uppercase());
        assert_eq!(env.and_then(|name| name.to_str()), Some(variable.as_str()));
    }
}

#[test]
fn errors_are_one_line_and_name_their_source() {
    let wrong = [
        (file("id = 1\nheartbat = '1s'\n"), "line 2: unknown field `heartbat`"),
        (file("heartbeat = 5\n"), "line 1: heartbeat: 5 has no unit"),
        (file("id = = 1\n"), "line 1: "),
        (file("[limits]\nkey_bytes_max = -1\n"), "line 2: "),
        (file("snapshot_log_bytes = '64MB'\n"), "write 64MiB"),
        (file("data-dir = 'a'\n"), "did you mean `data_dir`?"),
        (file("cert-file = 'a'\n"), "did you mean `tls_cert`?"),
        (file("[limits]\ndata_dir = 'a'\n"), "line 2: unknown field `data_dir`: it is below a [table]"),
        (file("key_bytes_max = 1\n"), "put it below [limits]"),
        (file("heartbeat = 50ms\n"), "in double quotes"),
        (file("data_dir = \u{201c}a\u{201d}\n"), "typographic quotes"),
        (file("name: infra1\n"), "not YAML"),
        (file("[members]\n1 = 'a:1'\n"), "expected { peer = "),
    ];
    for (file, why) in wrong {
        let error = load(&["--config", file.path().to_str().expect("UTF-8")]).expect_err(why);
        assert!(error.contains(why), "{error}");
        assert!(error.starts_with("configuration file ") && !error.contains('\n'), "{error}");
    }
    let missing = load(&["--config", "/does/not/exist.toml"]).expect_err("no such file");
    assert!(missing.contains("/does/not/exist.toml") && missing.contains("no such file"), "{missing}");
    let twice = load(&["--member", "1=a:1", "--member", "1=b:1"]).expect_err("twice");
    assert_eq!(twice, "configuration: member 1 is given twice");
}

#[test]
fn peer_dial_overrides_addresses_by_member() {
    let config = load(&["--peer-dial", "2=proxy:1", "--peer-dial", "3=proxy:2"]).expect("loads");
    assert_eq!(config.peer_dial, [(2, "proxy:1".to_owned()), (3, "proxy:2".to_owned())].into());
    assert!(dial_addresses("2").is_err() && dial_addresses("2=x").is_err());
}

#[test]
fn a_malformed_member_is_rejected() {
    for bad in ["1", "x=a:1", "1=", "1=a:1,b:2,c:3", "-1=a:1"] {
        assert!(members(bad).is_err_and(|error| error.contains("ID=PEER")), "{bad}");
    }
}

#[test]
fn the_file_takes_the_forms_of_the_options_however_it_was_saved() {
    let flags = "--join a:1,b:2 --heartbeat 20ms --history-kept 0 --free-bytes-min 1GiB --key-bytes-max 9KiB";
    let text = "\u{feff}# mine\rjoin = 'a:1,b:2'\rheartbeat = '20MS'\r\nhistory_kept = 0\n\
                free_bytes_min = '1Gi'\n[limits]\nkey_bytes_max = '9 KiB'";
    let saved = file("");
    fs::write(saved.path(), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).expect("written");
    let loaded = load(&["--config", saved.path().to_str().expect("UTF-8")]).expect("loads");
    assert_eq!(Ok(loaded), load(&Vec::from_iter(flags.split(' '))));
}

#[test]
fn a_list_of_members_may_be_written_as_for_etcd() {
    let members = |list| load(&["--member", list]).expect("loads").with_plain_addresses().members;
    for list in ["1=http://a:1,2=http://b:1/,c:2", "'1 = a:1; 2=b:1, c:2;'"] {
        assert_eq!(members(list), members("1=a:1;2=b:1,c:2"), "{list}");
    }
}

#[test]
fn a_mistake_in_json_names_its_setting_once_and_no_line() {
    let said = super::config_from_json(r#"{"shutdown_timeout": "-1s"}"#).expect_err("a negative time");
    assert!(said.starts_with("setting shutdown_timeout: ") && !said.contains("line 1"), "{said}");
    assert_eq!(said.matches("shutdown_timeout").count(), 1, "{said}");
}

#[test]
fn every_duration_refuses_a_capital_m_in_every_source() {
    let config = Config { history_kept_min: Some(Duration::from_secs(1)), ..Config::default() };
    let defaults = toml::Table::try_from(config).expect("a table");
    let limits = defaults["limits"].as_table().expect("a table");

    let settings = defaults.iter().map(|it| (false, it)).chain(limits.iter().map(|it| (true, it)));
    let is_time =
        |default: &toml::Value| default.as_str().is_some_and(|it| input::duration::parse(it).is_ok());
    let times = Vec::from_iter(settings.filter(|(_, (_, default))| is_time(default)));
    assert!(times.len() >= 14, "{times:?}");

    for (is_limit, (name, _)) in times {
        let read = |time: &str| {
            let alone = serde_json::json!({ name: time });
            let json = if is_limit { serde_json::json!({ "limits": alone }) } else { alone };
            let file = file(&toml::to_string(&json).expect("TOML"));
            [
                load(&[&format!("--{}", name.replace('_', "-")), time]),
                load(&["--config", file.path().to_str().expect("UTF-8")]),
                config_from_json(&json.to_string()),
                serde_json::from_value::<Config>(json).map_err(|error| error.to_string()),
            ]
        };

        for refused in read("30M") {
            assert!(refused.expect_err(name).contains("minutes or months"), "{name}");
        }
        for accepted in ["30m", "30months", "1H30M"].into_iter().flat_map(read) {
            let config = accepted.expect(name);
            let printed = toml::to_string(&config).expect("TOML");
            assert_eq!(toml::from_str::<Config>(&printed).expect(name), config);
        }
    }
}
