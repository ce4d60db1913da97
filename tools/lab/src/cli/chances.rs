//! Prints the status of each guarantee that was checked, and how many chances it had to fail.

use std::io::{self, Write};

use quorate_check::{
    Verdict,
    coverage::{Coverage, Guarantee},
};
use quorate_commands::output;

/// Prints the table and an empty line, unless no guarantee was checked.
pub fn print(coverage: &Coverage, verdict: Verdict, out: &mut dyn Write) -> io::Result<()> {
    let row = |(guarantee, count): (Guarantee, u64)| {
        // A violation can occur in a situation that does not count as a chance.
        let (chance, count) =
            if count == 0 { ("-", "-".to_owned()) } else { (guarantee.chance(), count.to_string()) };
        let status = coverage.status(guarantee, verdict).name();
        vec![guarantee.promise().to_owned(), status.to_owned(), chance.to_owned(), count]
    };
    let rows: Vec<_> = coverage.checked().map(row).collect();
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(
        out,
        "{}\n",
        output::table(&["GUARANTEE", "STATUS", "CHANCES TO FAIL", "COUNT"], rows.into_iter())
    )
}
