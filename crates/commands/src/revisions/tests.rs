use super::Revisions;

#[test]
fn a_list_is_sorted_and_merged() {
    for (text, list) in [
        ("57", "57"),
        ("57-60", "57..60"),
        ("9..14,16,18..20", "9..14,16,18..20"),
        ("18..20,3,4,19", "3..4,18..20"),
        ("3..9,5..6\n12\n", "3..9,12"),
    ] {
        assert_eq!(text.parse::<Revisions>().unwrap().list(), list);
    }

    for text in ["", ",", "0", "9..2", "5..", "5,x", "1..2..3"] {
        assert!(text.parse::<Revisions>().is_err(), "{text}");
    }
}

#[test]
fn a_list_contains_only_its_revisions() {
    let revisions: Revisions = "3..4,6,9..10".parse().unwrap();
    assert_eq!(Vec::from_iter((0..12).filter(|revision| revisions.contains(*revision))), [3, 4, 6, 9, 10]);
}
