//! The parts that the charts of a run share: the axes, fault bands and cumulative distributions.

use std::ops::Range;

use ::chart::{Area, Chart, DrawResult, Tooltip, decimal};
use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use super::availability::{FaultInterval, seconds};
use super::palette;

/// The width of a chart in the HTML report, in pixels.
pub(super) const WIDTH: u32 = 1320;
/// The height of the area above and below the plot of a [`time_chart`], in pixels.
pub(super) const MARGINS_HEIGHT: u32 = TOP_MARGIN + X_LABELS_HEIGHT;
/// The value of 100 % on the y axis of a cumulative distribution.
pub(super) const BASIS_POINTS: usize = 10_000;
const TOP_MARGIN: u32 = 8;
const X_LABELS_HEIGHT: u32 = 22;
/// The minimum width of an interval in pixels, so that an instantaneous fault is visible.
const INTERVAL_WIDTH_MIN: i32 = 2;

/// A chart whose x axis is in seconds.
pub(super) type TimeChart<'a, Y> = Chart<'a, RangedCoordf64, Y>;

/// Returns the style of all text in a chart.
pub(super) fn text_style() -> TextStyle<'static> {
    ("sans-serif", 15).into_font().color(&RGBColor(0x4a, 0x54, 0x5e))
}

/// Draws the grid and the axis labels of a chart.
pub(super) fn draw_axes<X, Y>(
    chart: &mut Chart<'_, X, Y>,
    x_label: &dyn Fn(&X::ValueType) -> String,
    y_label: &dyn Fn(&Y::ValueType) -> String,
) -> DrawResult<()>
where
    X: Ranged + ValueFormatter<X::ValueType>,
    Y: Ranged + ValueFormatter<Y::ValueType>,
{
    chart
        .configure_mesh()
        .x_labels(14)
        .y_labels(5)
        .max_light_lines(0)
        .set_all_tick_mark_size(3)
        .bold_line_style(palette::GRID)
        .axis_style(palette::GRID)
        .label_style(text_style())
        .x_label_formatter(x_label)
        .y_label_formatter(y_label)
        .draw()
}

/// Draws the axes of a chart whose x axis runs from zero to `end` nanoseconds. All such charts have
/// the same margins, so that their time axes line up on the page.
pub(super) fn time_chart<'a, Y>(
    area: &Area<'a>,
    end: u64,
    y_axis: Y,
    y_label: &dyn Fn(&Y::Value) -> String,
) -> DrawResult<TimeChart<'a, Y::CoordDescType>>
where
    Y: AsRangedCoord<CoordDescType: ValueFormatter<Y::Value>>,
{
    let mut chart = ChartBuilder::on(area)
        .margin_top(TOP_MARGIN)
        .margin_right(24)
        .x_label_area_size(X_LABELS_HEIGHT)
        .y_label_area_size(120)
        .build_cartesian_2d(0.0..seconds(end).max(0.001), y_axis)?;
    draw_axes(&mut chart, &|time| format!("{} s", decimal(*time)), y_label)?;
    Ok(chart)
}

/// Draws a rectangle that covers the nanoseconds in `time` and the values in `y`, and returns its
/// tooltip.
pub(super) fn draw_interval<Y: Ranged>(
    chart: &TimeChart<'_, Y>,
    time: Range<u64>,
    y: Range<Y::ValueType>,
    style: ShapeStyle,
    text: String,
) -> DrawResult<Tooltip> {
    let x = |nanos| seconds(nanos).min(chart.x_range().end);
    let top_left = chart.backend_coord(&(x(time.start), y.end));
    let (right, bottom) = chart.backend_coord(&(x(time.end), y.start));
    let bottom_right = (right.max(top_left.0 + INTERVAL_WIDTH_MIN), bottom);
    let rectangle = Rectangle::new([top_left, bottom_right], style);
    chart.plotting_area().use_screen_coord().draw(&rectangle)?;
    Ok(Tooltip { top_left, bottom_right, text })
}

/// Draws a background band for each fault, and returns their tooltips.
pub(super) fn draw_faults<Y: Ranged>(
    chart: &TimeChart<'_, Y>,
    faults: &[FaultInterval<'_>],
) -> DrawResult<Vec<Tooltip>> {
    let draw = |fault: &FaultInterval<'_>| {
        let text = format!(
            "{} {} at {:.2} s for {:.2} s",
            fault.name,
            fault.nodes.join(", "),
            seconds(fault.from),
            seconds(fault.to.saturating_sub(fault.from)),
        );
        draw_interval(chart, fault.from..fault.to, chart.y_range(), palette::FAULT, text)
    };
    faults.iter().map(draw).collect()
}

/// Draws the cumulative distribution of `sorted` as a step line. The y axis must run from zero to
/// [`BASIS_POINTS`].
pub(super) fn draw_distribution<X: Ranged, Y: Ranged<ValueType = usize>>(
    chart: &Chart<'_, X, Y>,
    sorted: Vec<X::ValueType>,
    colour: RGBAColor,
) -> DrawResult<()> {
    let count = sorted.len();
    // There may be thousands of samples, so keep only the highest step in each column of pixels.
    let mut steps: Vec<(i32, i32)> = Vec::new();
    for (rank, value) in (1..).zip(sorted) {
        let step = chart.backend_coord(&(value, rank * BASIS_POINTS / count));
        steps.pop_if(|last| last.0 == step.0);
        steps.push(step);
    }
    let (_, mut level) = chart.backend_coord(&(chart.x_range().start, 0));
    let corners = |(x, y)| [(x, std::mem::replace(&mut level, y)), (x, y)];
    let path: Vec<(i32, i32)> = steps.into_iter().flat_map(corners).collect();
    chart.plotting_area().use_screen_coord().draw(&PathElement::new(path, colour.stroke_width(2)))
}

/// Formats a value on the y axis of a cumulative distribution.
pub(super) fn percent_label(basis_points: usize) -> String {
    format!("{} %", basis_points * 100 / BASIS_POINTS)
}

/// Formats a power of ten on a logarithmic axis of microseconds.
pub(super) fn duration_label(micros: u64) -> String {
    match micros {
        ..1_000 => format!("{micros} µs"),
        1_000..1_000_000 => format!("{} ms", micros / 1_000),
        _ => format!("{} s", micros / 1_000_000),
    }
}
