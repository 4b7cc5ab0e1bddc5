//! Inline SVG charts for the reports of benchmarks and fault tests.
//!
//! `plotters` draws the charts and escapes their text. It cannot write accessible names or
//! tooltips, so [`svg`] nests its output in an element that adds them.

use maud::{Markup, PreEscaped, html};
use plotters::coord::Shift;
use plotters::prelude::*;
use std::io;

/// The surface on which a chart is drawn.
pub type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
/// A chart with the axes `X` and `Y`.
pub type Chart<'a, X, Y> = ChartContext<'a, SVGBackend<'a>, Cartesian2d<X, Y>>;
/// The result of drawing on an [`Area`].
pub type DrawResult<T> = Result<T, DrawingAreaErrorKind<io::Error>>;

/// Text that appears while the pointer is over a rectangle of a chart.
#[derive(Debug)]
pub struct Tooltip {
    /// A corner, in pixels.
    pub top_left: (i32, i32),
    /// The opposite corner.
    pub bottom_right: (i32, i32),
    /// Plain text, which is escaped.
    pub text: String,
}

/// Renders a chart as an SVG element with the accessible name `label`. Where the tooltips that
/// `draw` returns overlap, the last one is shown.
///
/// # Panics
/// Panics if `draw` fails, which drawing into a string never does.
pub fn svg(
    label: &str,
    width: u32,
    height: u32,
    stylesheet: Option<&'static str>,
    draw: impl FnOnce(&Area<'_>) -> DrawResult<Vec<Tooltip>>,
) -> Markup {
    let mut drawing = String::new();
    // Dropping the drawing area closes the document.
    let tooltips =
        draw(&SVGBackend::with_string(&mut drawing, (width, height)).into_drawing_area())
            .expect("drawing into a string cannot fail");
    html! {
        svg.chart xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (width) " " (height) }
            role="img" aria-label=(label)
        {
            @if let Some(stylesheet) = stylesheet { style { (PreEscaped(stylesheet)) } }
            (PreEscaped(drawing))
            @for Tooltip { top_left: (left, top), bottom_right: (right, bottom), text } in tooltips {
                rect x=(left) y=(top) width=(right - left) height=(bottom - top) fill-opacity="0" {
                    title { (text) }
                }
            }
        }
    }
}

/// Formats a number with at most four decimals and without trailing zeros.
pub fn decimal(value: f64) -> String {
    format!("{value:.4}").trim_end_matches('0').trim_end_matches('.').to_owned()
}
