//! The list of what was not checked, and the table of the other guarantees with their status.

use super::data::grouped;
use crate::{
    Verdict,
    coverage::{Coverage, Status},
};

/// Returns the content of the section, as HTML.
pub fn section(coverage: &Coverage, verdict: Verdict) -> String {
    let mut html = String::new();
    let not_checked = coverage.not_checked();
    if !not_checked.is_empty() {
        html += "<h3>Not checked</h3><ul id=\"not-checked\">";
        for what in not_checked {
            html += &format!("<li>{}</li>", markup(&what));
        }
        html += "</ul>";
    }

    if coverage.checked().next().is_some() {
        html += "<h3>Checked</h3>";
        html += &table(coverage, verdict);
    }
    html
}

fn table(coverage: &Coverage, verdict: Verdict) -> String {
    let mut rows = String::new();
    let mut note = "";
    for (guarantee, count) in coverage.checked() {
        let status = coverage.status(guarantee, verdict);
        if status == Status::Undecided {
            note = "<p class=\"note\">Only a check that passes shows that a guarantee was kept. In any other, a \
                    guarantee without a violation of its own is <em>undecided</em>.</p>";
        }

        // A violation can occur in a situation that does not count as a chance.
        let chances =
            if count == 0 { String::new() } else { format!("{}: {}", guarantee.chance(), grouped(count)) };
        rows += &format!(
            "<tr><th scope=\"row\">{}</th><td><span class=\"badge {}\">{}</span></td><td>{}</td></tr>",
            markup(guarantee.promise()),
            tone(status),
            status.name(),
            markup(&chances)
        );
    }

    format!(
        "{note}<div class=\"scroll\"><table id=\"checked\" class=\"cards plain\"><thead><tr>\
         <th scope=\"col\">guarantee</th><th scope=\"col\">status</th><th scope=\"col\">chances to fail</th>\
         </tr></thead><tbody>{rows}</tbody></table></div>"
    )
}

/// Returns the CSS class that colours a status.
fn tone(status: Status) -> &'static str {
    match status {
        Status::Kept => "good",
        Status::Excused => "excused",
        Status::Violated => "bad",
        Status::NotChecked | Status::Undecided => "",
    }
}

/// Escapes the text, and shows what is between two backticks as code.
fn markup(text: &str) -> String {
    let mut html = text.replace('&', "&amp;").replace('<', "&lt;");
    for _ in 0..text.matches('`').count() / 2 {
        html = html.replacen('`', "<code>", 1).replacen('`', "</code>", 1);
    }
    html
}
