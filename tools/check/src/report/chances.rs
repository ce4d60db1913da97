//! The table of the chances that each guarantee had to fail, and the list of what was not checked.

use super::data::grouped;
use crate::{coverage::Coverage, headline::Label};

/// Returns the content of the section, as HTML.
pub fn section(coverage: &Coverage, label: Label) -> String {
    let mut html = String::new();
    let not_checked = coverage.not_checked();
    if !not_checked.is_empty() {
        html += "<h3>Not checked</h3><ul id=\"not-checked\">";
        for what in not_checked {
            html += &format!("<li>{}</li>", escaped(&what));
        }
        html += "</ul>";
    }

    if coverage.checked().next().is_some() {
        html += if label == Label::Ok {
            "<h3>Checked</h3>"
        } else {
            "<h3>Tried</h3><p class=\"note\">A row does not mean that its guarantee held: see the verdict.</p>"
        };
        html += "<div class=\"scroll\"><table class=\"cards plain\"><thead><tr>\
            <th scope=\"col\">guarantee</th><th scope=\"col\">chances to fail</th>\
            <th scope=\"col\" class=\"right\">count</th></tr></thead><tbody>";
        for (guarantee, count) in coverage.checked() {
            html += &format!(
                "<tr><th scope=\"row\">{}</th><td data-name=\"chances to fail\">{}</td>\
                 <td class=\"right\" data-name=\"count\">{}</td></tr>",
                escaped(guarantee.promise()),
                escaped(guarantee.chance()),
                grouped(count)
            );
        }
        html += "</tbody></table></div>";
    }
    html
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
