//! One story for each rule of docs/adr/0036-identity.md, in `scripts/`. `tools/model` explores how the rules combine.
//!
//! A block of a script says what one process knows and hears. Below the `---` is the step that it then takes, with the
//! beginning of its message. `story` has the commands.
//!
//! `UPDATE_GOLDENFILES=1 cargo test -p quorate-identity` rewrites the expected steps. Review the diff before you commit it.

mod arguments;
mod story;

use self::story::Story;

macro_rules! scripts {
    ($($name:ident,)*) => {$(
        #[test]
        fn $name() {
            let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/decision/tests/scripts/", stringify!($name));
            goldenscript::run(&mut Story::default(), path).expect("a script");
        }
    )*};
}

scripts! {
    new_cluster,
    maybe_not_new,
    new_replica,
    wiped_member,
    wiped_founder,
    restore,
    refused_restore,
    stranger,
    successor,
    wrong_volume,
    incumbent,
    equal_rivals,
    leftover_data,
    copy,
    sole_voter,
    moved_member,
    smaller_fork,
    lost_writes,
    removal,
}
