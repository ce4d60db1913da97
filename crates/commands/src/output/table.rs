//! Tables of plain columns. In a terminal, they are made to fit.

use std::time::Duration;

use comfy_table::{ColumnConstraint, ContentArrangement, Table, presets};
use quorate_types::{KeyRange, terminal::is_control};

use super::terminal;

/// The most characters in a table's cell. A longer cell is cut, because the time to wrap it grows with the square of
/// its length.
const CELL_CHARS_MAX: usize = 1000;

/// A table that is too wide wraps its cells if it has at most this many columns. Otherwise it is split.
const WRAPPED_COLUMNS_MAX: usize = 6;

/// A column up to this width is not wrapped, so that numbers and addresses can be copied.
const UNWRAPPED_WIDTH_MAX: u16 = 16;

/// Formats a table for standard output.
pub fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    render(head, rows, terminal::width())
}

/// Like [`table`], but a terminal gets the columns named in `first` first, and only as many as fit.
pub fn ranked_table(head: &[&str], first: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let Some(width) = terminal::width() else { return render(head, rows, None) };
    let (cells, mut columns) = (Cells::new(head, rows), Vec::from_iter(0..head.len()));
    columns.sort_by_key(|column| first.iter().position(|name| *name == head[*column]).unwrap_or(usize::MAX));
    let (shown, hidden) = columns.split_at(cells.fitting(&columns, width));
    let more = format!("\n({} more columns: widen the window, or add `| less -S`)", hidden.len());
    cells.fit(shown, width) + if hidden.is_empty() { "" } else { &more }
}

/// Formats a table for a terminal of this width, or for a pipe.
pub(super) fn render(head: &[&str], rows: impl Iterator<Item = Vec<String>>, width: Option<u16>) -> String {
    let (cells, mut columns) = (Cells::new(head, rows), Vec::from_iter(0..head.len()));
    let Some(width) = width else { return text(&cells.plain(&columns)) };
    if head.len() <= WRAPPED_COLUMNS_MAX {
        return cells.fit(&columns, width);
    }
    // Each part repeats the first column, which names the row.
    let (mut parts, repeated) =
        (Vec::new(), usize::from(cells.fitting(&columns, width) > 2 || cells.rows.len() > 1));
    while columns.len() > repeated {
        let count = cells.fitting(&columns, width).max(repeated + 1);
        parts.push(cells.fit(&columns[..count], width));
        columns.drain(repeated..count);
    }
    parts.join("\n\n")
}

struct Cells<'a> {
    head: &'a [&'a str],
    rows: Vec<Vec<String>>,
}

impl<'a> Cells<'a> {
    fn new(head: &'a [&'a str], rows: impl Iterator<Item = Vec<String>>) -> Self {
        Cells { head, rows: rows.map(|row| row.into_iter().map(cell).collect()).collect() }
    }

    fn plain(&self, columns: &[usize]) -> Table {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(columns.iter().map(|column| self.head[*column]));
        table.add_rows(
            self.rows
                .iter()
                .map(|row| columns.iter().map(|column| row.get(*column).map_or("", String::as_str))),
        );
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        table
    }

    /// How many of these columns fit. It is at least one.
    fn fitting(&self, columns: &[usize], width: u16) -> usize {
        let (widths, mut used) = (self.plain(columns).column_max_content_widths(), 0);
        let fits = |column: &u16| {
            used += usize::from(*column) + 2;
            used <= usize::from(width)
        };
        widths.into_iter().take_while(fits).count().max(1)
    }

    /// Wraps long cells if there is too little room.
    fn fit(&self, columns: &[usize], width: u16) -> String {
        let mut table = self.plain(columns);
        let widths = table.column_max_content_widths();
        let unwrapped = widths.iter().map(|content| usize::from(UNWRAPPED_WIDTH_MAX.min(*content)) + 2);
        let has_room = unwrapped.sum::<usize>() <= usize::from(width);
        for (column, content) in table.column_iter_mut().zip(&widths) {
            if has_room && *content <= UNWRAPPED_WIDTH_MAX {
                column.set_constraint(ColumnConstraint::ContentWidth);
            }
        }
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
        text(&table)
    }
}

/// Cuts a long text, and escapes what could control a terminal.
fn cell(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(CELL_CHARS_MAX) {
        text.replace_range(end.., "… (cut: see -o json)");
    }
    quorate_types::terminal::escape(text.as_bytes())
}

fn text(table: &Table) -> String {
    table.lines().map(|line| line.trim_end().to_owned()).collect::<Vec<_>>().join("\n")
}

/// Formats bytes as one line of text. Input that contains control characters or invalid UTF-8 is escaped.
pub fn bytes(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(is_control) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}

/// Formats a size, such as `1.5 KiB`.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let power = (bytes.ilog2() / 10).min(6);
    let value = bytes as f64 / 2f64.powi(power as i32 * 10);
    let digits = usize::from(value < 10.0);
    format!("{value:.digits$} {}", UNITS[power as usize - 1])
}

/// Formats a duration in µs, ms or s.
pub fn duration(time: Duration) -> String {
    let micros = time.as_micros();
    match micros {
        0 => "0 ms".to_owned(),
        1..1_000 => format!("{micros} µs"),
        1_000..1_000_000 => format!("{:.1} ms", micros as f64 / 1e3),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}

/// Describes a range of keys, such as `prefix "shop/"`.
pub fn keys(range: &KeyRange) -> String {
    let start = bytes(&range.start);
    match &range.end {
        _ if *range == KeyRange::all() => "all keys".to_owned(),
        _ if range.single().is_some() => format!("key \"{start}\""),
        _ if *range == KeyRange::prefix(range.start.clone()) => format!("prefix \"{start}\""),
        Some(end) => format!("keys from \"{start}\" to \"{}\"", bytes(end)),
        None => format!("keys from \"{start}\""),
    }
}
