//! Sorts the rows of a history and rejects histories that contradict themselves.

use std::collections::HashMap;

use super::Malformed;
use crate::history::History;

/// The line number of each operation in the file, for error messages.
#[derive(Default)]
pub(super) struct LineNumbers {
    /// Index and line of each operation. Sorted by [`finish`].
    entries: Vec<(u64, u32)>,
}

impl LineNumbers {
    pub(super) fn add(&mut self, index: u64, line: usize) {
        self.entries.push((index, u32::try_from(line).unwrap_or(u32::MAX)));
    }

    fn line(&self, index: u64) -> usize {
        let at = self.entries.partition_point(|(other, _)| *other < index);
        self.entries.get(at).map_or(0, |(_, line)| *line as usize)
    }

    fn error(&self, index: u64, what: String) -> Malformed {
        Malformed::new(self.line(index), 1, what)
    }
}

/// Sorts the rows in the order that [`History`] documents.
///
/// # Errors
/// Fails if two operations have the same index, or if a process runs two operations at once.
pub(super) fn finish(history: &mut History, mut lines: LineNumbers) -> Result<(), Malformed> {
    history.operations.sort_unstable_by_key(|operation| (operation.call, operation.index));
    history.deliveries.sort_by_key(|delivery| delivery.at);
    history.faults.sort_by_key(|fault| fault.from);
    history.leaders.sort_by_key(|seen| seen.at);
    lines.entries.sort_unstable();
    check_indices(&lines)?;
    check_processes(history, &lines)
}

fn check_indices(lines: &LineNumbers) -> Result<(), Malformed> {
    match lines.entries.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        None => Ok(()),
        Some(pair) => {
            let ((index, first), (_, second)) = (pair[0], pair[1]);
            let what = format!("index {index} is already used on line {first}");
            Err(Malformed::new(second as usize, 1, what))
        }
    }
}

fn check_processes(history: &History, lines: &LineNumbers) -> Result<(), Malformed> {
    let mut last: HashMap<u64, (u64, u64)> = HashMap::new();
    for operation in &history.operations {
        let now = (operation.index, operation.ret);
        let Some((before, ret)) = last.insert(operation.process, now) else { continue };

        if operation.call < ret {
            let (process, call, line) = (operation.process, operation.call, lines.line(before));
            let what = format!(
                "process {process} began this operation at {call}, but its operation {before} (line {line}) \
                 did not end until {ret}: a process runs one operation at a time"
            );
            return Err(lines.error(operation.index, what));
        }
    }
    Ok(())
}
