//! A standalone SVG chart of the failover times of many runs.

use std::collections::{BTreeMap, BTreeSet};

use ::chart::{Area, DrawResult, svg};
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::canvas::{
    BASIS_POINTS, draw_axes, draw_distribution, duration_label, percent_label, text_style,
};
use super::{FailoverStats, palette, replace_control_characters};
use crate::soak::{Entry, Intensity};

/// The size of a panel in pixels. There is one panel per engine and load, two to a row.
const PANEL_WIDTH: u32 = 430;
const PANEL_HEIGHT: u32 = 230;
const LEGEND_LINE_HEIGHT: u32 = 20;
/// The distance from the left edge of a panel to its plot, its title and its legend entries.
const INDENT: i32 = 50;
/// The range of the logarithmic time axis, in milliseconds. Times outside it are drawn at its ends.
const MILLIS_MIN: u64 = 10;
const MILLIS_MAX: u64 = 100_000;
/// A colour-blind-safe palette for light and dark backgrounds (Okabe and Ito, 2008).
const COLOURS: [u32; 7] =
    [0x00_72_b2, 0xd5_5e_00, 0x00_9e_73, 0xcc_79_a7, 0xe6_9f_00, 0x56_b4_e9, 0x8a_8f_98];
const STYLE: &str = "text{font:12px system-ui,sans-serif;fill:#1d2329}\
    @media(prefers-color-scheme:dark){text{fill:#e6edf3}}";

/// Failover times in milliseconds, by the name of the fault.
type TimesByFault<'a> = BTreeMap<&'a str, Vec<u64>>;

/// Draws the cumulative distribution of failover times for each fault, with one panel per engine
/// and load.
pub fn failover_chart(entries: &[Entry]) -> String {
    let mut panels: BTreeMap<(&str, Intensity), TimesByFault<'_>> = BTreeMap::new();
    for entry in entries {
        let panel = panels.entry((&entry.engine, entry.intensity)).or_default();
        for (fault, times) in &entry.failovers_ms {
            panel.entry(fault).or_default().extend(times);
        }
    }
    let faults: BTreeSet<&str> = panels.values().flat_map(BTreeMap::keys).copied().collect();
    let colours = COLOURS.into_iter().cycle().map(|rgb| palette::fill(rgb, 1.0).color);
    let colours: BTreeMap<&str, RGBAColor> = faults.into_iter().zip(colours).collect();
    let rows = |cells: usize| u32::try_from(cells.div_ceil(2)).unwrap_or_default();
    let panels_height = rows(panels.len()) * PANEL_HEIGHT;
    let height = panels_height + rows(colours.len()) * LEGEND_LINE_HEIGHT + 10;
    let label = "cumulative distribution of failover times";
    let picture = svg(label, 2 * PANEL_WIDTH, height, Some(STYLE), |area| {
        let (top, bottom) = area.split_vertically(panels_height);
        for (((engine, intensity), times), panel) in panels.iter().zip(cells(&top, PANEL_HEIGHT)) {
            draw_panel(&panel, &format!("{engine}, {intensity} load"), times, &colours)?;
        }
        for ((fault, colour), line) in colours.iter().zip(cells(&bottom, LEGEND_LINE_HEIGHT)) {
            let times = panels.values().filter_map(|times| times.get(fault)).flatten().copied();
            let FailoverStats { count, p50_ms, .. } = FailoverStats::from_millis(times);
            let text = format!("{fault}: n = {count}, median {p50_ms:.0} ms");
            line.draw(&PathElement::new(
                [(INDENT, 10), (INDENT + 22, 10)],
                colour.stroke_width(2),
            ))?;
            line.draw_text(&text, &left_aligned(), (INDENT + 30, 10))?;
        }
        Ok(Vec::new())
    });
    replace_control_characters(&picture.into_string()) + "\n"
}

/// Divides `area` into two columns of cells, in reading order.
fn cells<'a>(area: &Area<'a>, height: u32) -> impl Iterator<Item = Area<'a>> {
    (0_u32..).map(move |cell| {
        area.clone().shrink((cell % 2 * PANEL_WIDTH, cell / 2 * height), (PANEL_WIDTH, height))
    })
}

fn left_aligned() -> TextStyle<'static> {
    text_style().pos(Pos::new(HPos::Left, VPos::Center))
}

fn draw_panel(
    area: &Area<'_>,
    title: &str,
    times: &TimesByFault<'_>,
    colours: &BTreeMap<&str, RGBAColor>,
) -> DrawResult<()> {
    area.draw_text(title, &left_aligned(), (INDENT, 14))?;
    let ticks = (MILLIS_MIN.ilog10()..=MILLIS_MAX.ilog10()).map(|exponent| 10_u64.pow(exponent));
    let mut chart = ChartBuilder::on(area)
        .margin_top(30)
        .margin_right(19)
        .x_label_area_size(39)
        .y_label_area_size(INDENT)
        .build_cartesian_2d(
            (MILLIS_MIN..MILLIS_MAX).log_scale().with_key_points(ticks.collect()),
            (0..BASIS_POINTS).with_key_points(vec![0, BASIS_POINTS / 2, BASIS_POINTS]),
        )?;
    draw_axes(&mut chart, &|millis| duration_label(millis * 1_000), &|tick| percent_label(*tick))?;
    for (fault, colour) in colours {
        let Some(millis) = times.get(fault) else { continue };
        let mut millis: Vec<u64> =
            millis.iter().map(|&millis| millis.clamp(MILLIS_MIN, MILLIS_MAX)).collect();
        millis.sort_unstable();
        draw_distribution(&chart, millis, *colour)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(engine: &str, times: &[u64]) -> Entry {
        Entry {
            engine: engine.to_owned(),
            failovers_ms: BTreeMap::from([("kill-leader".to_owned(), times.to_vec())]),
            ..Entry::new("ottla 1".to_owned(), 1, Intensity::Heavy)
        }
    }

    #[test]
    fn failover_chart_plots_the_cumulative_share_by_duration() {
        let chart = failover_chart(&[entry("segment", &[1_000, 100]), entry("sled", &[10])]);
        // The plot spans x = 50 to 410 and y = 190 to 30. Half of the failovers took at most
        // 100 ms, which is at a quarter of the axis. All took at most a second.
        assert!(chart.contains("140,190 140,110 230,110 230,30"), "{chart}");
        assert!(chart.contains("kill-leader: n = 3, median 100 ms"), "{chart}");
        for panel in ["segment, heavy load", "sled, heavy load"] {
            assert!(chart.contains(panel), "{chart}");
        }
    }

    #[test]
    fn times_outside_the_axis_are_drawn_at_its_ends() {
        let picture = failover_chart(&[entry("segment", &[0, 3_600_000])]);
        assert!(picture.contains("50,190 50,110 410,110 410,30"), "{picture}");
    }

    #[test]
    fn names_are_escaped_for_xml() {
        let picture = failover_chart(&[entry("<a>\u{1}", &[])]);
        assert!(picture.contains("&lt;a&gt;\u{fffd}, heavy load"), "{picture}");
    }

    #[test]
    fn a_soak_test_without_runs_gives_an_empty_picture() {
        let picture = failover_chart(&[]);
        assert!(picture.ends_with("</svg>\n") && !picture.contains("<text"), "{picture}");
    }
}
