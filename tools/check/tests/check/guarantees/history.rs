//! Turns the rows of a case into a history, from which fields can be removed.

use std::collections::BTreeSet;

use quorate_check::{
    self as check, Findings, Options,
    format::{self, Format},
};
use serde_json::{Value, json};

/// The lines of a history file.
#[derive(Clone)]
pub struct Lines(pub Vec<Value>);

/// A field, with the names of the objects around it. The first one is the kind of its line.
pub type Path = Vec<String>;

impl Lines {
    /// Builds one of the twins. Each line also gets the fields that a complete recorder writes.
    pub fn new(rows: &[String], is_wrong: bool) -> Lines {
        let mut lines = vec![json!({"quorate_history": 1})];
        for (index, row) in (0u64..).zip(rows) {
            let row = match row.split(['<', '|', '>']).collect::<Vec<_>>()[..] {
                [start, right, wrong, end] => [start, if is_wrong { wrong } else { right }, end].concat(),
                _ => row.clone(),
            };
            let Some((who, fields)) = row.split_once(' ') else { continue };
            let fields: Value =
                serde_json::from_str(&format!("{{{}}}", fields.replace('\'', "\""))).expect(&row);

            let call = index * 1_000_000_000;
            let ret = call + 1_000_000;
            match who {
                "first" => lines[0] = merged(lines[0].take(), fields),
                "fault" => lines
                    .push(json!({"fault": merged(json!({"from": call, "to": ret, "landed": true}), fields)})),
                "watch" => {
                    lines.push(merged(json!({"watch": 1, "prefix": "", "at": call, "node": 1}), fields))
                }
                process => {
                    let process: u64 = process.parse().expect(&row);
                    let line = json!({
                        "index": index, "process": process, "session": 100 + process, "part": "test",
                        "call": call, "ret": ret, "outcome": "ok",
                    });
                    let is_answered = fields.get("outcome").is_none();
                    let header =
                        if is_answered { json!({"node": 1, "term": 1, "applied": index}) } else { json!({}) };
                    lines.push(merged(merged(line, header), fields));
                }
            }
        }
        Lines(lines)
    }

    /// Returns the findings, or the error if the lines are no valid history. The options are those of `quorate check`.
    pub fn check(&self) -> Result<Findings, String> {
        let history =
            format::read(self.text().as_bytes(), Format::Jsonl).map_err(|error| error.to_string())?;
        let standard = history.about.standard.unwrap_or_default();
        Ok(check::check(&history, &Options { standard, threads: 1, ..Options::default() }))
    }

    pub fn text(&self) -> String {
        self.0.iter().map(|line| format!("{line}\n")).collect()
    }

    /// Returns the fields of one line.
    pub fn fields(&self, line: usize) -> BTreeSet<Path> {
        let mut fields = BTreeSet::new();
        visit(&mut self.0[line].clone(), &[self.kind(line)], &mut |object, path| {
            let names = object.as_object().unwrap().keys();
            fields.extend(names.map(|name| [path, std::slice::from_ref(name)].concat()));
        });
        fields
    }

    /// Calls `change` for each object of a line that has this path.
    pub fn edit(
        &mut self,
        line: usize,
        parent: &[String],
        change: impl Fn(&mut serde_json::Map<String, Value>),
    ) {
        let kind = self.kind(line);
        visit(&mut self.0[line], &[kind], &mut |object, path| {
            if path == parent {
                change(object.as_object_mut().unwrap());
            }
        });
    }

    fn kind(&self, line: usize) -> String {
        let mut kinds = ["quorate_history", "watch", "fault"].into_iter();
        kinds.find(|kind| self.0[line].get(kind).is_some()).unwrap_or("operation").to_owned()
    }
}

fn merged(mut base: Value, fields: Value) -> Value {
    let Value::Object(fields) = fields else { panic!("{fields} is no object") };
    base.as_object_mut().unwrap().extend(fields);
    base
}

/// Calls `each` for every object in `value`, with its path.
fn visit(value: &mut Value, path: &[String], each: &mut dyn FnMut(&mut Value, &[String])) {
    if value.is_object() {
        each(value, path);
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit(item, path, each)),
        Value::Object(fields) => {
            for (name, field) in fields {
                visit(field, &[path, std::slice::from_ref(name)].concat(), each);
            }
        }
        _ => {}
    }
}
