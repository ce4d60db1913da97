use quorate_config::machine::index_bytes_max;
use quorate_store::state::ResponseUse;

use super::*;

const MIB: u64 = 1 << 20;

#[test]
fn writers_are_told_to_retry_only_if_a_compaction_can_make_room_in_the_index() {
    let check = |live, history| check_index(IndexUse { live, history }, 64, true);
    assert_eq!(check(62, 18), Ok(()));
    assert!(matches!(check(62, 19), Err(Error::Overloaded { .. })));
    assert!(matches!(check(65, 10), Err(Error::TooLarge { .. })));
}

#[test]
fn returning_waiters_add_a_bounded_history_to_a_full_index() {
    let has_room = |live, history| has_room_for_version(IndexUse { live, history }, 64);
    assert!(has_room(640, 16) && has_room(10, 70));
    assert!(!has_room(640, 17) && !has_room(10, 71));
}

#[test]
fn sessions_can_be_opened_however_full_the_table_is() {
    let budgets = StateBudgets::beside_index(index_bytes_max(256 * MIB));
    let fit =
        |leases, sessions| sessions_that_fit(TableUse { leases, sessions, ..TableUse::default() }, budgets);

    assert!(fit(0, 0) >= quorate_types::Limits::default().sessions_max);
    assert_eq!(fit(budgets.table, 0), 4992);
    assert_eq!(fit(10 * budgets.table, 0), 4992, "another version has stored too many leases");
    assert_eq!(fit(budgets.table - 10 * MIB, 10 * MIB), 10_240 + 4992, "the sessions came first");
}

#[test]
fn a_full_budget_for_responses_still_lets_every_session_advance() {
    let (small, large) = (100, 3 * MIB);
    // The response's size, the MiB of other sessions, those that this one keeps and frees, and whether it is the oldest.
    let cases = [
        (large, 5, 0, 0, false, true),
        (large, 5, 1, 0, false, false),
        (large, 5, 8, 0, true, true),
        (large, 7, 0, 0, true, true),
        (large, 8, 0, 0, true, false),
        (large, 8, 0, 2, true, false),
        (large, 60, 0, 3, true, true),
        (large, 60, 0, 3, false, false),
        (small, 9, 0, 0, false, true),
        (small, 9, 1, 0, false, false),
        (small, 60, 8, 0, true, true),
        (0, 60, 8, 1, false, true),
        (0, 60, 8, 0, false, false),
    ];

    for case @ (bytes, of_others, kept, freed, is_oldest, expected) in cases {
        let stored =
            ResponseUse { of_others: of_others * MIB, kept: kept * MIB, freed: freed * MIB, is_oldest };
        assert_eq!(responses::fits(bytes, stored, 8 * MIB), expected, "{case:?}");
    }
}
