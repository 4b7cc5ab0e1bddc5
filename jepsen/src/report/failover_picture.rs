//! A standalone SVG chart of the failover times of many runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;

use super::chart::{float, put};
use super::{Waits, escaped};
use crate::soak::{Entry, Intensity};

/// The width and height of a panel. There is one panel per engine and load, two to a row.
const PANEL: (f64, f64) = (430.0, 230.0);
/// The x and y ranges of the plot within its panel.
const PLOT: (Range<f64>, Range<f64>) = (50.0..415.0, 30.0..190.0);
/// The logarithmic time axis from 10 ms to 100 s, as powers of ten of milliseconds.
const POWERS: Range<i32> = 1..5;
const TICKS: [(i32, &str); 5] =
    [(1, "10 ms"), (2, "100 ms"), (3, "1 s"), (4, "10 s"), (5, "100 s")];
/// A colour-blind-safe palette for light and dark backgrounds (Okabe and Ito, 2008).
const COLOURS: [&str; 7] =
    ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#8a8f98"];
const LEGEND_LINE: f64 = 20.0;
const STYLE: &str = "text{font:12px system-ui,sans-serif;fill:#1d2329}.tick{fill:#68737d;font-size:11px;text-anchor:middle}\
    .share{fill:#68737d;font-size:11px;text-anchor:end}.grid{stroke:#dfe3e6}.line{fill:none;stroke-width:1.8}\
    @media(prefers-color-scheme:dark){text{fill:#e6edf3}.tick,.share{fill:#9aa4ae}.grid{stroke:#30363d}}";

type Times = BTreeMap<String, Vec<u64>>;

/// Draws the cumulative distribution of failover times for each fault, with one panel per engine and load.
pub fn failover_picture(entries: &[Entry]) -> String {
    let mut panels: BTreeMap<(&str, Intensity), Times> = BTreeMap::new();
    for entry in entries {
        let panel = panels.entry((&entry.engine, entry.intensity)).or_default();
        for (fault, times) in &entry.failovers_ms {
            panel.entry(fault.clone()).or_default().extend(times);
        }
    }
    let faults: BTreeSet<&String> = panels.values().flat_map(BTreeMap::keys).collect();
    let colours: BTreeMap<&String, &str> =
        faults.into_iter().zip(COLOURS.into_iter().cycle()).collect();
    let rows = float(u64::try_from(panels.len().div_ceil(2)).unwrap_or_default());
    let legend = float(u64::try_from(colours.len().div_ceil(2)).unwrap_or_default());
    let (width, top) = (2.0 * PANEL.0, rows * PANEL.1);
    let height = top + legend * LEGEND_LINE + 10.0;
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0} {height:.0}" role="img" aria-label="how long failovers took"><style>{STYLE}</style>"#
    );
    let places = (0..).flat_map(|row| [(0.0, float(row)), (1.0, float(row))]);
    for (((engine, intensity), times), (column, row)) in panels.iter().zip(places) {
        put!(svg, r#"<g transform="translate({:.0} {:.0})">"#, column * PANEL.0, row * PANEL.1);
        put!(svg, r#"<text x="50" y="18">{}, {intensity} load</text>"#, escaped(engine));
        draw(&mut svg, times, &colours);
        svg.push_str("</g>");
    }
    let places = (0..).flat_map(|row| [(0.0, float(row)), (1.0, float(row))]);
    for ((fault, colour), (column, row)) in colours.iter().zip(places) {
        let (x, y) = (column * PANEL.0 + 50.0, top + row * LEGEND_LINE + 12.0);
        let all = panels.values().filter_map(|times| times.get(*fault)).flatten().copied();
        let Waits { count, p50_ms, .. } = Waits::of_millis(all);
        put!(svg, r#"<path class="line" stroke="{colour}" d="M{x:.0} {:.0}h22"/>"#, y - 4.0);
        let name = escaped(fault);
        put!(
            svg,
            r#"<text x="{:.0}" y="{y:.0}">{name}: {count}, median {p50_ms:.0} ms</text>"#,
            x + 30.0
        );
    }
    svg + "</svg>\n"
}

fn x(millis: u64) -> f64 {
    let (from, to) = (f64::from(POWERS.start), f64::from(POWERS.end));
    let power = float(millis.max(1)).log10().clamp(from, to);
    PLOT.0.start + (PLOT.0.end - PLOT.0.start) * (power - from) / (to - from)
}

fn y(share: f64) -> f64 {
    PLOT.1.end - (PLOT.1.end - PLOT.1.start) * share
}

fn draw(svg: &mut String, times: &Times, colours: &BTreeMap<&String, &str>) {
    let (left, right) = (PLOT.0.start, PLOT.0.end);
    for (share, words) in [(0.0, "0"), (0.5, "50 %"), (1.0, "100 %")] {
        let at = y(share);
        put!(svg, r#"<path class="grid" d="M{left} {at:.1}H{right}"/>"#);
        put!(svg, r#"<text class="share" x="{}" y="{:.1}">{words}</text>"#, left - 6.0, at + 4.0);
    }
    for (power, words) in TICKS {
        let at = x(10_u64.pow(power.unsigned_abs()));
        put!(svg, r#"<path class="grid" d="M{at:.1} {}V{}"/>"#, PLOT.1.start, PLOT.1.end);
        put!(svg, r#"<text class="tick" x="{at:.1}" y="{}">{words}</text>"#, PLOT.1.end + 15.0);
    }
    for (fault, millis) in times {
        let mut millis = millis.clone();
        millis.sort_unstable();
        let count = float(u64::try_from(millis.len()).unwrap_or(1)).max(1.0);
        // There may be thousands of samples, so draw at most one step per unit of the x axis.
        let mut steps: Vec<(f64, f64)> = Vec::new();
        for (place, millis) in (1..).zip(&millis) {
            let at = x(*millis).round();
            steps.pop_if(|(last, _)| at - *last < 0.5);
            steps.push((at, y(float(place) / count)));
        }
        let mut path = format!("M{:.0} {:.0}", steps.first().map_or(left, |it| it.0), y(0.0));
        for (x, y) in steps {
            put!(path, "H{x:.0}V{y:.1}");
        }
        let colour = colours.get(fault).copied().unwrap_or_default();
        put!(svg, r#"<path class="line" stroke="{colour}" d="{path}"/>"#);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_chart_plots_the_cumulative_share_by_duration() {
        let entry = |engine: &str, times: &[u64]| Entry {
            engine: engine.to_owned(),
            failovers_ms: BTreeMap::from([("kill-leader".to_owned(), times.to_vec())]),
            ..Entry::new("ottla 1".to_owned(), 1, Intensity::Heavy)
        };
        let picture = failover_picture(&[entry("segment", &[1_000, 100]), entry("sled", &[10])]);
        // Half of the failovers took at most 100 ms, which is at a quarter of the axis. All took at most a second.
        assert!(picture.contains("M141 190H141V110.0H233V30.0"), "{picture}");
        assert!(picture.contains("kill-leader: 3, median 100 ms"), "{picture}");
        for panel in ["segment, heavy load", "sled, heavy load"] {
            assert!(picture.contains(panel), "{picture}");
        }
    }
}
