//! Prints how many chances each guarantee had to fail.

use std::io::{self, Write};

use quorate_check::coverage::{Coverage, Guarantee};
use quorate_commands::output;

/// Prints a table of the guarantees that had a chance, if there are any.
pub fn print(coverage: &Coverage, out: &mut dyn Write) -> io::Result<()> {
    let row = |(guarantee, count): (Guarantee, u64)| {
        vec![guarantee.promise().to_owned(), guarantee.chance().to_owned(), count.to_string()]
    };
    let rows: Vec<_> = coverage.checked().map(row).collect();
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(out, "{}", output::table(&["GUARANTEE", "CHANCES TO FAIL", "COUNT"], rows.into_iter()))
}
