//! Reads the tables of a page, and compares their rows with what the code has.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    fs,
};

use crate::support::repository::root;

/// The rows of all tables on a page whose first column has the same title.
pub struct Table {
    page: &'static str,
    title: &'static str,
    pub rows: Vec<Row>,
}

pub struct Row {
    /// The page and the line.
    place: String,
    /// The first cell, without backticks.
    pub name: String,
    /// The cells, by the titles of their columns.
    cells: BTreeMap<String, String>,
}

impl Table {
    /// `page` is a path in the repository, and `title` that of the first column.
    pub fn read(page: &'static str, title: &'static str) -> Table {
        let text = fs::read_to_string(root().join(page)).expect("a page");
        let (mut titles, mut rows) = (Vec::new(), Vec::new());
        for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.starts_with("|---")) {
            if !line.starts_with('|') {
                titles.clear();
            } else if titles.is_empty() {
                titles = cells(line);
            } else if titles[0] == title {
                rows.push(Row::new(format!("{page}:{number}"), &titles, cells(line)));
            }
        }
        assert!(!rows.is_empty(), "{page} has no table whose first column is `{title}`");
        Table { page, title, rows }
    }

    /// Requires exactly one row for each name in `actual`, and no others. `check` returns what is wrong with a row.
    pub fn compare<T>(
        &self,
        actual: &BTreeMap<String, T>,
        check: impl Fn(&Row, &T) -> Vec<Option<String>>,
    ) -> Vec<String> {
        let (mut findings, mut seen) = (Vec::new(), BTreeSet::new());
        for row in &self.rows {
            match actual.get(&row.name) {
                _ if !seen.insert(&row.name) => findings.push(row.finding("this is its second row")),
                Some(item) => findings.extend(check(row, item).into_iter().flatten()),
                None => findings.push(row.finding("the code does not have it: remove or rename the row")),
            }
        }
        findings.extend(actual.keys().filter(|name| !seen.contains(name)).map(|name| self.missing(name)));
        findings
    }

    pub fn has(&self, name: &str) -> bool {
        self.rows.iter().any(|row| row.name == name)
    }

    /// Returns the finding for something that has no row.
    pub fn missing(&self, name: &str) -> String {
        format!("{}: add a row for `{name}` to a table whose first column is \"{}\"", self.page, self.title)
    }
}

impl Row {
    fn new(place: String, titles: &[String], cells: Vec<String>) -> Row {
        assert_eq!(cells.len(), titles.len(), "{place}: the row needs one cell for each of {titles:?}");
        let name = cells[0].replace('`', "");
        Row { place, name, cells: titles.iter().cloned().zip(cells).collect() }
    }

    pub fn cell(&self, column: &str) -> &str {
        self.cells.get(column).unwrap_or_else(|| panic!("{}: the table has no column {column:?}", self.place))
    }

    /// Returns what a cell has in backticks.
    pub fn names_in(&self, column: &str) -> impl Iterator<Item = &str> {
        self.cell(column).split('`').skip(1).step_by(2)
    }

    pub fn finding(&self, problem: impl Display) -> String {
        format!("{}: {}: {problem}", self.place, self.name)
    }

    /// Returns a finding unless the cell `is_right`.
    pub fn require(&self, column: &str, is_right: bool, expected: impl Display) -> Option<String> {
        let problem =
            format!("the column \"{column}\" says {:?}, but must say {expected}", self.cell(column));
        (!is_right).then(|| self.finding(problem))
    }

    /// Returns a finding unless the cell has this text, apart from backticks.
    pub fn require_text(&self, column: &str, expected: &str) -> Option<String> {
        self.require(column, self.cell(column).replace('`', "") == expected, format!("{expected:?}"))
    }

    pub fn require_filled(&self, column: &str) -> Option<String> {
        self.require(column, !self.cell(column).is_empty(), "something")
    }
}

/// Splits a row. `\|` is part of a cell.
fn cells(line: &str) -> Vec<String> {
    let line = line.replace("\\|", "¦");
    let inner = line.trim_end().strip_prefix('|').and_then(|rest| rest.strip_suffix('|')).unwrap_or(&line);
    inner.split('|').map(|cell| cell.trim().replace('¦', "|")).collect()
}
