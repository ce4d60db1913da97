//! Draws each level's latency against its staleness, as SVG.
//!
//! Horizontal positions are percentages, so the picture fits any width while its text keeps its size. It
//! contains only numbers and the names of levels, never text from the history.

use std::ops::RangeInclusive;

use quorate_types::Level;

use super::{
    comparison::{Comparison, Cost},
    glossary::CLASSES,
};

/// The edges of the scale of staleness, in pixels from the top.
const TOP: f64 = 34.0;
const BOTTOM: f64 = 240.0;
/// The height of a label. Each level without a stale read has a lane of this height below the scale.
const LANE: f64 = 22.0;
/// The edges of the scale of latency, in percent. Labels need the room on the left.
const LEFT: f64 = 32.0;
const RIGHT: f64 = 96.0;

/// A level that answered reads.
struct Point<'a> {
    class: usize,
    cost: &'a Cost,
    p50_ms: f64,
    p99_ms: f64,
}

/// Returns the picture with its caption, or nothing if there are no two levels to compare.
pub fn figure(comparison: &Comparison) -> String {
    let levels = comparison.costs.iter().take(Level::ALL.len()).enumerate();
    let points: Vec<Point<'_>> = levels
        .filter_map(|(class, cost)| Some(Point { class, cost, p50_ms: cost.p50_ms?, p99_ms: cost.p99_ms? }))
        .collect();
    if points.len() < 2 {
        return String::new();
    }

    let fresh = points.iter().filter(|point| point.cost.stale.is_none()).count();
    let stale = points.iter().filter_map(|point| point.cost.stale.as_ref());
    let picture = Picture {
        latency: Scale::around(points.iter().flat_map(|point| [point.p50_ms, point.p99_ms]), LEFT, RIGHT),
        staleness: Scale::around(stale.map(|stale| stale.max_ms), BOTTOM - LANE / 2.0, TOP),
        floor: BOTTOM + LANE * (fresh as f64 + 0.5),
    };

    format!(
        "<figure class=\"tradeoff\"><svg height=\"{}\" role=\"group\" aria-label=\"Latency against staleness\">\n\
         {}{}</svg>\n<figcaption>A dot is a level's median latency and its stalest read. The line ends at the 99th \
         percentile of its latency. Both scales are logarithmic, and dots that would overlap are \
         moved apart.</figcaption></figure>",
        picture.floor + 2.0 * LANE,
        picture.axes(),
        picture.levels(&points),
    )
}

struct Picture {
    latency: Scale,
    staleness: Scale,
    /// The lower edge of the lanes.
    floor: f64,
}

impl Picture {
    fn axes(&self) -> String {
        let Picture { floor, .. } = self;
        let middle = (BOTTOM + floor) / 2.0;
        let below = floor + LANE * 0.6;
        let band = format!(
            "<rect class=\"fresh\" y=\"{BOTTOM}\" width=\"100%\" height=\"{}\" rx=\"7\"/>\
             <text class=\"none-seen\" x=\"8\" y=\"{middle}\">none seen</text>\
             <text class=\"axis\" y=\"8\">↑ staleness</text>\
             <text class=\"axis\" x=\"100%\" y=\"{}\" text-anchor=\"end\">latency →</text>\n",
            floor - BOTTOM,
            below + LANE * 0.9,
        );

        let rows = self.staleness.ticks().map(|(y, class, label)| {
            format!(
                "<line class=\"rule\" x1=\"52\" x2=\"100%\" y1=\"{y:.0}\" y2=\"{y:.0}\"/>\
                 <text class=\"{class}\" x=\"44\" y=\"{y:.0}\" text-anchor=\"end\">{label}</text>\n"
            )
        });
        let columns = self.latency.ticks().map(|(x, class, label)| {
            format!(
                "<line class=\"rule\" x1=\"{x:.1}%\" x2=\"{x:.1}%\" y1=\"{TOP}\" y2=\"{floor}\"/>\
                 <text class=\"{class}\" x=\"{x:.1}%\" y=\"{below:.0}\" text-anchor=\"middle\">{label}</text>\n"
            )
        });

        [band].into_iter().chain(rows).chain(columns).collect()
    }

    fn levels(&self, points: &[Point<'_>]) -> String {
        let stale = points.iter().filter_map(|point| point.cost.stale.as_ref());
        let exact: Vec<f64> = stale.map(|stale| self.staleness.place(stale.max_ms)).collect();
        let mut heights = apart(&exact, LANE * 0.75, self.staleness.from).into_iter();
        let mut lanes = (0..).map(|lane| BOTTOM + LANE * (f64::from(lane) + 0.75));
        let draw = |point: &Point<'_>| {
            let y = if point.cost.stale.is_some() { heights.next() } else { lanes.next() };
            Some(self.level(point, y?))
        };
        points.iter().filter_map(draw).collect()
    }

    fn level(&self, point: &Point<'_>, y: f64) -> String {
        let Point { class, cost, p50_ms, p99_ms } = *point;
        let name = CLASSES[class].0;
        let x = self.latency.place(p50_ms);
        let end = self.latency.place(p99_ms);
        let note = match &cost.stale {
            Some(stale) => format!("up to {} stale, ", duration(stale.max_ms)),
            None => String::new(),
        };

        let drawing = format!(
            "<g class=\"level\" style=\"color:var(--c{class})\">\
             <line x1=\"{x:.1}%\" x2=\"{end:.1}%\" y1=\"{y:.0}\" y2=\"{y:.0}\"/>\
             <circle cx=\"{x:.1}%\" cy=\"{y:.0}\" r=\"7\"/>\
             <text x=\"{x:.1}%\" dx=\"-12\" y=\"{y:.0}\" text-anchor=\"end\">\
             <tspan>{note}takes {}&ensp;</tspan>{name}</text></g>",
            duration(p50_ms),
        );

        match &cost.stale {
            Some(stale) => format!("<a href=\"#op={}\">{drawing}</a>\n", stale.worst),
            None => drawing + "\n",
        }
    }
}

/// A logarithmic scale of milliseconds. Its ticks are 1, 3, 10, 30 and so on.
struct Scale {
    /// The numbers of the ticks, as in [`tick`].
    ticks: RangeInclusive<i32>,
    from: f64,
    to: f64,
}

impl Scale {
    /// Returns the shortest scale that contains the values, and that runs from `from` to `to` in the picture.
    fn around(values: impl Iterator<Item = f64>, from: f64, to: f64) -> Scale {
        let (least, most) = values.fold(None, wider).unwrap_or((1.0, 1000.0));
        let low = TICKS.clone().rev().find(|number| tick(*number) <= least).unwrap_or(*TICKS.start());
        let high = TICKS.clone().find(|number| tick(*number) >= most).unwrap_or(*TICKS.end());
        Scale { ticks: low..=high.max(low + 2), from, to }
    }

    fn place(&self, millis: f64) -> f64 {
        let (least, most) = (tick(*self.ticks.start()), tick(*self.ticks.end()));
        self.from + (self.to - self.from) * (millis.max(least) / least).log(most / least)
    }

    /// Returns the place, the CSS class and the label of each tick. Narrow screens omit the minor ones.
    fn ticks(&self) -> impl Iterator<Item = (f64, &'static str, String)> {
        let class = |number: i32| if number % 2 == 0 { "major" } else { "minor" };
        self.ticks
            .clone()
            .map(move |number| (self.place(tick(number)), class(number), duration(tick(number))))
    }
}

/// From a microsecond, the report's resolution, to eleven days.
const TICKS: RangeInclusive<i32> = -6..=18;

/// Returns the milliseconds at a tick: 1 at number 0, 3 at number 1, 10 at number 2.
fn tick(number: i32) -> f64 {
    10f64.powi(number.div_euclid(2)) * if number % 2 == 0 { 1.0 } else { 3.0 }
}

fn wider(span: Option<(f64, f64)>, value: f64) -> Option<(f64, f64)> {
    let (least, most) = span.unwrap_or((value, value));
    Some((least.min(value), most.max(value)))
}

/// Formats a duration, with one decimal below ten units.
fn duration(millis: f64) -> String {
    let (value, unit) = match millis {
        ..0.1 => (millis * 1e3, "µs"),
        ..1e3 => (millis, "ms"),
        _ => (millis / 1e3, "s"),
    };
    let steps = if value < 10.0 { 10.0 } else { 1.0 };
    format!("{} {unit}", (value * steps).round() / steps)
}

/// Moves positions as far as necessary to leave `gap` between any two: down, and up if they would pass `last`.
fn apart(positions: &[f64], gap: f64, last: f64) -> Vec<f64> {
    let mut order: Vec<usize> = (0..positions.len()).collect();
    order.sort_by(|a, b| positions[*a].total_cmp(&positions[*b]));

    let mut moved = positions.to_vec();
    let mut free = f64::MIN;
    for (rank, at) in order.into_iter().enumerate() {
        let later = (positions.len() - 1 - rank) as f64;
        moved[at] = moved[at].max(free).min(last - gap * later);
        free = moved[at] + gap;
    }
    moved
}

#[cfg(test)]
mod tests {
    use super::{super::comparison::Stale, *};

    fn cost(latency_ms: f64, stalest_ms: Option<f64>) -> Cost {
        let stale = stalest_ms.map(|max_ms| Stale { max_ms, worst: 17, ..Stale::default() });
        Cost { p50_ms: Some(latency_ms), p99_ms: Some(latency_ms), stale, ..Cost::default() }
    }

    fn drawn(costs: Vec<Cost>) -> String {
        figure(&Comparison { phases: Vec::new(), costs, followers: Vec::new() })
    }

    #[test]
    fn a_slow_fresh_level_is_at_the_bottom_right_and_a_quick_stale_one_at_the_top_left() {
        let picture = drawn(vec![cost(10.0, None), cost(0.1, Some(1000.0)), cost(1.0, Some(1.0))]);
        assert!(picture.contains(&format!("cx=\"{RIGHT:.1}%\" cy=\"256\"")), "{picture}");
        assert!(picture.contains(&format!("cx=\"{LEFT:.1}%\" cy=\"{TOP}\"")), "{picture}");
        assert!(picture.contains("href=\"#op=17\"") && picture.contains("up to 1 s stale"), "{picture}");
    }

    #[test]
    fn one_level_makes_no_picture_and_zeros_have_a_place() {
        assert_eq!(drawn(vec![cost(1.0, None), Cost::default()]), "");
        let picture = drawn(vec![cost(0.0, Some(0.0)), cost(0.0, None)]);
        assert!(!picture.contains("NaN") && !picture.contains("inf"), "{picture}");
    }

    #[test]
    fn levels_overlap_neither_each_other_nor_the_lanes() {
        assert_eq!(apart(&[50.0, 12.0, 10.0], 15.0, 100.0), [50.0, 25.0, 10.0]);
        assert_eq!(apart(&[100.0, 99.0], 15.0, 100.0), [100.0, 85.0]);
    }
}
