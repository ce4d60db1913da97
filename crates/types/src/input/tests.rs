use std::time::Duration;

use super::{Address, duration};

#[test]
fn addresses_are_read_as_people_write_them() {
    for (typed, meant) in [
        ("db1:7401", "db1:7401"),
        (" http://db_1.example.com.:7401/\r", "db_1.example.com.:7401"),
        ("\"HTTPS://10.0.0.1:7401\"", "10.0.0.1:7401"),
        ("http://[::1]:7401/", "[::1]:7401"),
        ("[fe80::1%2]:7401", "[fe80::1%2]:7401"),
        (":::7401", "[::]:7401"),
    ] {
        assert_eq!(Address::parse(typed).map(|address| address.to_string()).as_deref(), Ok(meant));
    }
    assert_eq!(Address::parse_listener(":7401").unwrap().to_string(), "0.0.0.0:7401");
    assert_eq!(Address::parse_list("'a:1, b:2;c:3 d:4,'").unwrap().len(), 4);
    assert_eq!(Address::tidy("nonsense"), "nonsense");
}

#[test]
fn a_wrong_address_is_refused_with_the_cause() {
    for (typed, cause) in [
        ("", "empty"),
        ("https://db1", "no port"),
        ("[::1]", "no port"),
        ("7401", "no host"),
        (":7401", "no host"),
        ("::1", "brackets"),
        ("db1:74010", "65535"),
        ("db1:7401/v3", "leave out \"/v3\""),
        ("tcp://db1:7401", "leave out tcp://"),
        ("unix://socket:0", "Unix sockets"),
        ("root@db1:7401", "no users"),
        ("a:1,b:2", "one address"),
        ("$(POD_IP):7401", "not expanded"),
    ] {
        let why = Address::parse(typed).unwrap_err();
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn a_scheme_must_agree_with_tls() {
    let agrees = |typed, has_tls| Address::parse(typed).unwrap().check_scheme(has_tls, "tls_cert").is_ok();
    assert!(agrees("a:1", true) && agrees("a:1", false));
    assert!(agrees("https://a:1", true) && !agrees("https://a:1", false));
    assert!(agrees("http://a:1", false) && !agrees("http://a:1", true));
}

#[test]
fn durations_are_read_as_people_write_them() {
    for (typed, ms) in [("1h30m", 5_400_000), ("1H30M", 5_400_000), ("1.5s", 1500), (".5s", 500), ("5MS", 5)]
    {
        assert_eq!(duration::parse(typed), Ok(Duration::from_millis(ms)), "{typed}");
    }
    for (typed, cause) in [("30", "30s"), ("-1s", "negative"), ("3x", "not a unit"), ("1,5s", "1.5s")] {
        assert!(duration::parse(typed).unwrap_err().contains(cause), "{typed}");
    }
}

#[test]
fn a_capital_m_is_refused_unless_it_follows_hours() {
    for typed in ["30M", "30 M", "'30M'", "+30M", ".5M", "1.5M", "1h30M", "1y6M", "1Y6M", "1D30M", "1H5M 2M"]
    {
        assert!(duration::parse(typed).unwrap_err().contains("minutes or months"), "{typed}");
    }

    let equals =
        [("30MIN", "30m"), ("30Min", "30m"), ("1H 30M", "90m"), ("5MS", "5ms"), ("2MONTHS", "2months")];
    for (typed, meant) in equals {
        assert_eq!(duration::parse(typed).unwrap(), duration::parse(meant).unwrap(), "{typed}");
    }
}

#[test]
fn a_printed_duration_reads_back() {
    for typed in ["0", "1ms", "30m", "1month", "30months", "285years 2months 9days 12h 52m 48s", "1500ns"] {
        let time = duration::parse(typed).unwrap();
        let printed = humantime_serde::re::humantime::format_duration(time).to_string();
        assert_eq!(duration::parse(&printed), Ok(time), "{printed}");
    }
}
