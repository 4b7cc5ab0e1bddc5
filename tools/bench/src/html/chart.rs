//! Line charts and bar charts, drawn with `plotters` as inline SVG.
//!
//! The page's stylesheet sets the text colour, so that charts follow dark mode.

use ::chart::{Area, DrawResult, Tooltip, decimal, svg};
use cli::size::to_f64;
use maud::{Markup, Render, html};
use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;
use std::ops::Range;

const WIDTH: u32 = 960;
const HEIGHT: u32 = 270;
/// The maximum number of points per line. Longer lines are downsampled, keeping the largest of
/// neighbouring points.
const POINTS_MAX: usize = 1000;
/// The largest magnitude that is plotted. `plotters` panics or does not terminate on an axis that
/// is not finite.
const VALUE_MAX: f64 = 1e18;
/// The minimum length of a linear axis, and the lowest value on a logarithmic axis.
const RESOLUTION: f64 = 1e-3;
/// A translucent grey, which suits both light and dark backgrounds.
const GRID: RGBAColor = RGBAColor(0x80, 0x8a, 0x94, 0.3);

/// Blue, orange, green and red, which most viewers can distinguish on both light and dark
/// backgrounds.
pub(super) const COLOURS: [RGBColor; 4] = [
    RGBColor(0x3b, 0x7d, 0xd8),
    RGBColor(0xe0, 0x8a, 0x1e),
    RGBColor(0x2f, 0x9e, 0x6e),
    RGBColor(0xd6, 0x45, 0x50),
];

type Chart<'a, Y> = ::chart::Chart<'a, RangedCoordf64, Y>;

/// A line chart whose lines share the same axes. It renders nothing if it has no finite point.
pub(super) struct LineChart<'a> {
    pub(super) title: &'a str,
    pub(super) x_axis: XAxis,
    pub(super) y_title: &'a str,
    /// The scale of the y axis.
    pub(super) scale: Scale,
    pub(super) lines: Vec<Line>,
}

/// One line of a [`LineChart`].
pub(super) struct Line {
    pub(super) name: String,
    pub(super) colour: RGBColor,
    pub(super) points: Vec<(f64, f64)>,
}

/// The quantity on an x axis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum XAxis {
    /// The time of a sample, in seconds.
    Seconds,
    /// A percentile, given as its number of nines: 1 is 90 %, 2 is 99 %, and 3 is 99.9 %.
    Nines,
    /// The position of an injected fault in a bar chart, counted from 1.
    Faults,
}

/// The scale of a y axis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scale {
    /// A linear axis that begins at zero.
    Linear,
    /// A logarithmic axis, on which powers of ten are evenly spaced.
    Logarithmic,
}

/// A bar chart with one bar per injected fault and one colour per group. It renders nothing if it
/// has no finite value.
pub(super) struct BarChart<'a> {
    pub(super) title: &'a str,
    pub(super) unit: &'a str,
    pub(super) groups: &'a [(&'a str, &'a [f64])],
}

impl XAxis {
    fn title(self) -> &'static str {
        match self {
            Self::Seconds => "time (s)",
            Self::Nines => "percentile",
            Self::Faults => "injected faults, by kind and then by gap",
        }
    }

    fn label(self, value: f64) -> String {
        let is_whole = (value - value.round()).abs() < 1e-6;
        match self {
            Self::Nines if is_whole => {
                format!("{} %", decimal(100.0 - 100.0 / 10_f64.powf(value.round())))
            }
            Self::Nines => String::new(),
            Self::Faults if !is_whole => String::new(),
            Self::Seconds | Self::Faults => compact(value),
        }
    }
}

impl Render for LineChart<'_> {
    fn render(&self) -> Markup {
        let lines = self.lines.iter().map(|line| (line, downsample(&line.points)));
        let lines: Vec<_> = lines.filter(|(_, points)| !points.is_empty()).collect();
        if lines.is_empty() {
            return html! {};
        }
        let points = || lines.iter().flat_map(|(_, points)| points);
        let x = extent(points().map(|point| point.0));
        let y = extent(points().map(|point| point.1));
        let x = x.start.min(0.0)..x.end.max(RESOLUTION);
        let legend: Vec<_> = lines.iter().map(|(line, _)| (&*line.name, line.colour)).collect();
        figure(self.title, &legend, |area| {
            match self.scale {
                Scale::Linear => {
                    let chart = axes(area, self.x_axis, x, self.y_title, from_zero(y.end))?;
                    draw_lines(chart, &lines)?;
                }
                Scale::Logarithmic => {
                    let (range, ticks) = decades(y);
                    let y = range.log_scale().with_key_points(ticks);
                    draw_lines(axes(area, self.x_axis, x, self.y_title, y)?, &lines)?;
                }
            }
            Ok(Vec::new())
        })
    }
}

impl Render for BarChart<'_> {
    fn render(&self) -> Markup {
        let groups = || self.groups.iter().zip(COLOURS.into_iter().cycle());
        let bars = groups().flat_map(|((name, values), colour)| {
            values.iter().map(move |&value| (*name, colour, value))
        });
        let bars: Vec<_> =
            (1..).map(to_f64).zip(bars).filter(|bar| is_plottable(bar.1.2)).collect();
        let Some((last, _)) = bars.last() else { return html! {} };
        let y = from_zero(extent(bars.iter().map(|(_, (_, _, value))| *value)).end);
        let legend: Vec<_> = groups().map(|((name, _), colour)| (*name, colour)).collect();
        figure(self.title, &legend, |area| {
            let chart = axes(area, XAxis::Faults, 0.4..last + 0.6, self.unit, y)?;
            let mut tooltips = Vec::new();
            for &(x, (name, colour, value)) in &bars {
                let corners = [(x - 0.4, value.max(0.0)), (x + 0.4, 0.0)];
                chart.plotting_area().draw(&Rectangle::new(corners, colour.filled()))?;
                let [top_left, bottom_right] = corners.map(|corner| chart.backend_coord(&corner));
                let text = format!("{name}: {value:.0} {}", self.unit);
                tooltips.push(Tooltip { top_left, bottom_right, text });
            }
            Ok(tooltips)
        })
    }
}

/// Renders a heading, a legend, and an SVG element with the chart that `draw` draws and the
/// tooltips that it returns.
fn figure(
    title: &str,
    legend: &[(&str, RGBColor)],
    draw: impl FnOnce(&Area<'_>) -> DrawResult<Vec<Tooltip>>,
) -> Markup {
    html! {
        h2 { (title) }
        p.legend {
            @for (name, RGBColor(red, green, blue)) in legend {
                span { i style={ "background: rgb(" (red) "," (green) "," (blue) ")" } {} (name) }
            }
        }
        (svg(title, WIDTH, HEIGHT, None, draw))
    }
}

/// Draws the grid, the axis labels and the axis titles of a chart.
fn axes<'a, Y>(
    area: &Area<'a>,
    x_axis: XAxis,
    x: Range<f64>,
    y_title: &str,
    y: Y,
) -> DrawResult<Chart<'a, Y::CoordDescType>>
where
    Y: AsRangedCoord<Value = f64, CoordDescType: ValueFormatter<f64>>,
{
    let mut chart = ChartBuilder::on(area)
        .margin_top(10)
        .margin_right(28)
        .x_label_area_size(40)
        .y_label_area_size(64)
        .build_cartesian_2d(x, y)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .y_labels(7)
        .max_light_lines(0)
        .set_all_tick_mark_size(3)
        .bold_line_style(GRID)
        .axis_style(GRID)
        .x_desc(x_axis.title())
        .y_desc(y_title)
        .x_label_formatter(&|value| x_axis.label(*value))
        .y_label_formatter(&|value| compact(*value))
        .draw()?;
    Ok(chart)
}

fn draw_lines<Y: Ranged<ValueType = f64>>(
    mut chart: Chart<'_, Y>,
    lines: &[(&Line, Vec<(f64, f64)>)],
) -> DrawResult<()> {
    let bottom = chart.y_range().start;
    for (line, points) in lines {
        // A line through a single point is invisible, so that point gets a marker.
        let marker_radius = if points.len() == 1 { 3 } else { 0 };
        let points = points.iter().map(|&(x, y)| (x, y.max(bottom)));
        let style = line.colour.filled().stroke_width(2);
        chart.draw_series(LineSeries::new(points, style).point_size(marker_radius))?;
    }
    Ok(())
}

/// Returns `false` for NaN, for infinities, and for other values that are too large for an axis.
fn is_plottable(value: f64) -> bool {
    value.abs() <= VALUE_MAX
}

/// Returns the range from the smallest to the largest value.
fn extent(values: impl Iterator<Item = f64>) -> Range<f64> {
    values.fold(VALUE_MAX..-VALUE_MAX, |range, value| range.start.min(value)..range.end.max(value))
}

/// Returns the range of a linear y axis, with some headroom above the largest value.
fn from_zero(largest: f64) -> Range<f64> {
    if largest < RESOLUTION { 0.0..1.0 } else { 0.0..largest * 1.05 }
}

/// Widens a range to powers of ten that are at least one decade apart. Also returns all powers of
/// ten in that range.
fn decades(values: Range<f64>) -> (Range<f64>, Vec<f64>) {
    let low = values.start.max(RESOLUTION).log10().floor();
    let high = values.end.max(RESOLUTION).log10().ceil().max(low + 1.0);
    let exponents =
        (0..).map(|step| low + f64::from(step)).take_while(|exponent| *exponent <= high);
    let power = |exponent| 10_f64.powf(exponent);
    (power(low)..power(high), exponents.map(power).collect())
}

/// Formats an axis label compactly, for example `1500` as `1.5k`.
fn compact(value: f64) -> String {
    match value.abs() {
        1e6.. => format!("{}M", decimal(value / 1e6)),
        1e3.. => format!("{}k", decimal(value / 1e3)),
        _ => decimal(value),
    }
}

/// Returns at most `POINTS_MAX` of the plottable points, keeping the largest of each group of
/// neighbours.
fn downsample(points: &[(f64, f64)]) -> Vec<(f64, f64)> {
    let largest = |group: &[(f64, f64)]| {
        let plottable = group.iter().filter(|(x, y)| is_plottable(*x) && is_plottable(*y));
        plottable.copied().max_by(|a, b| a.1.total_cmp(&b.1))
    };
    points.chunks(points.len().div_ceil(POINTS_MAX).max(1)).filter_map(largest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line_chart(x_axis: XAxis, scale: Scale, points: &[(f64, f64)]) -> String {
        let line = Line { name: "<line>".to_owned(), colour: COLOURS[0], points: points.to_vec() };
        let chart =
            LineChart { title: "<title>", x_axis, y_title: "<ms>", scale, lines: vec![line] };
        chart.render().into_string()
    }

    /// Returns the axis titles and axis labels of a chart, separated by `|`.
    fn labels(chart: &str) -> String {
        let lines: Vec<&str> = chart.lines().collect();
        let texts = lines.windows(2).filter(|pair| pair[1] == "</text>" && !pair[0].is_empty());
        texts.map(|pair| pair[0]).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn an_axis_has_round_numbers() {
        let points = [(0.0, 0.3), (3.0, 10.0)];
        let linear = labels(&line_chart(XAxis::Seconds, Scale::Linear, &points));
        assert!(linear.contains("|0|2|4|6|8|10"), "{linear}");
        let logarithmic = labels(&line_chart(XAxis::Nines, Scale::Logarithmic, &points));
        assert!(logarithmic.contains("|0.1|1|10"), "{logarithmic}");
        assert!(logarithmic.contains("|0 %|90 %|99 %|99.9 %"), "{logarithmic}");
        for (value, text) in [(0.0, "0"), (0.5, "0.5"), (40.0, "40"), (1500.0, "1.5k"), (2e6, "2M")]
        {
            assert_eq!(compact(value), text);
        }
    }

    #[test]
    fn downsampling_a_long_series_keeps_its_peaks() {
        let mut points: Vec<(f64, f64)> = (0..5000).map(|x| (f64::from(x), 1.0)).collect();
        points[4321].1 = 9.0;
        let sample = downsample(&points);
        assert!(sample.len() <= POINTS_MAX);
        assert!(sample.iter().any(|point| point.1 > 8.0));
    }

    #[test]
    fn empty_data_produces_no_plot() {
        for points in [&[][..], &[(1.0, f64::NAN), (f64::INFINITY, 1.0), (1.0, f64::MAX)]] {
            assert_eq!(line_chart(XAxis::Seconds, Scale::Linear, points), "");
        }
        let groups = [("kill", &[][..]), ("pause", &[f64::NAN])];
        assert_eq!(BarChart { title: "t", unit: "ms", groups: &groups }.render().into_string(), "");
    }

    #[test]
    fn a_single_finite_point_is_drawn_as_a_marker() {
        for scale in [Scale::Linear, Scale::Logarithmic] {
            for point in [(0.0, 0.0), (1.0, 10.0), (-1.0, -1.0), (VALUE_MAX, VALUE_MAX)] {
                let chart = line_chart(XAxis::Seconds, scale, &[point, (2.0, f64::NAN)]);
                assert_eq!(chart.matches("<circle").count(), 1, "{chart}");
                assert!(!chart.contains("NaN"), "{chart}");
            }
        }
    }

    #[test]
    fn titles_and_names_are_escaped() {
        let chart = line_chart(XAxis::Seconds, Scale::Linear, &[(1.0, 1.0)]);
        for text in [r#"aria-label="&lt;title&gt;""#, "&lt;line&gt;", "&lt;ms&gt;"] {
            assert!(chart.contains(text), "{text} is not in {chart}");
        }
    }

    #[test]
    fn each_bar_has_a_tooltip_with_its_value() {
        let groups = [("<kill>", &[120.0, 0.0][..]), ("pause", &[950.0])];
        let chart = BarChart { title: "t", unit: "ms", groups: &groups }.render().into_string();
        for text in ["&lt;kill&gt;: 120 ms", "&lt;kill&gt;: 0 ms", "pause: 950 ms"] {
            assert!(chart.contains(&format!("<title>{text}</title>")), "{text} is not in {chart}");
        }
    }
}
