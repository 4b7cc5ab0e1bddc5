//! The colours of the charts. The legends of the page use the same constants.

use plotters::style::{RGBAColor, ShapeStyle};

use crate::history::{NodeState, Outcome};

/// The background of a chart while a fault is active.
pub(super) const FAULT: ShapeStyle = fill(0xb3_26_1e, 0.12);
/// A period in which a partition acknowledged no writes. It is translucent, so that the leader
/// remains visible.
pub(super) const UNAVAILABLE: ShapeStyle = fill(0xb3_26_1e, 0.55);
/// A period in which a partition had no leader.
pub(super) const NO_LEADER: ShapeStyle = ShapeStyle { filled: false, ..fill(0xb3_26_1e, 1.0) };
/// Grid lines and axes. A translucent grey suits both light and dark backgrounds.
pub(super) const GRID: RGBAColor = fill(0x80_8a_94, 0.3).color;

const LEADERS: [u32; 8] = [
    0x8f_b8_de, 0xf2_c4_86, 0xa9_d1_8e, 0xd7_a9_d9, 0x8f_d3_cf, 0xe8_a5_a0, 0xc9_c5_8a, 0xb4_b9_c2,
];

/// Returns a fill in the colour `0xRR_GG_BB`.
pub(super) const fn fill(rgb: u32, opacity: f64) -> ShapeStyle {
    let [_, red, green, blue] = rgb.to_be_bytes();
    ShapeStyle { color: RGBAColor(red, green, blue, opacity), filled: true, stroke_width: 1 }
}

/// Returns the style and the legend label of an operation's outcome.
pub(super) fn outcome(outcome: Outcome) -> (ShapeStyle, &'static str) {
    match outcome {
        Outcome::Ok => (fill(0x2f_7d_4f, 1.0), "ok"),
        Outcome::Info => (fill(0xc9_8a_12, 1.0), "unknown (info)"),
        Outcome::Fail => (fill(0x8a_94_a0, 1.0), "failed"),
    }
}

/// Returns the style and the legend label of a node's state.
pub(super) fn node_state(state: NodeState) -> (ShapeStyle, &'static str) {
    match state {
        NodeState::Up => (fill(0xbf_e0_cb, 1.0), "up"),
        NodeState::Down => (fill(0x39_42_4a, 1.0), "down"),
        NodeState::Paused => (fill(0xe3_b3_41, 1.0), "paused"),
        NodeState::Cut => (fill(0x7f_5f_c0, 1.0), "network partition"),
        NodeState::DiskFault => (fill(0xd0_64_2e, 1.0), "disk fault"),
    }
}

/// Returns the style of the partitions that `leader` leads. The colours repeat if there are more
/// than eight nodes.
pub(super) fn leader(nodes: &[String], leader: &str) -> ShapeStyle {
    let position = nodes.iter().position(|node| node == leader).unwrap_or_default();
    fill(LEADERS.into_iter().cycle().nth(position).unwrap_or_default(), 1.0)
}

/// Returns the CSS declaration that makes a legend swatch look like `style`.
pub(super) fn css(style: ShapeStyle) -> String {
    let RGBAColor(red, green, blue, opacity) = style.color;
    let property = if style.filled { "background:" } else { "border: 1px solid" };
    format!("{property} rgba({red}, {green}, {blue}, {opacity})")
}
