//! The throughput, latency and failover charts of a run.

use ::chart::{decimal, svg};
use maud::Markup;
use plotters::prelude::*;

use super::availability::{FaultInterval, seconds};
use super::canvas::{
    BASIS_POINTS, MARGINS_HEIGHT, WIDTH, draw_distribution, draw_faults, duration_label,
    percent_label, time_chart,
};
use super::failover::Failover;
use super::palette;
use crate::history::Outcome;
use crate::index::{FINAL_PROCESS_FIRST, Index, Op};

const HEIGHT: u32 = 150 + MARGINS_HEIGHT;
/// The number of time intervals over which the throughput is averaged.
const BUCKETS: u16 = 300;
/// The maximum number of plotted latencies. More would be indistinguishable.
const POINTS_MAX: usize = 4_000;

/// Returns the sends and polls of the workload, without those of the final reads.
fn client_operations(index: &Index) -> impl Iterator<Item = &Op> {
    index.ops.iter().filter(|op| op.process < FINAL_PROCESS_FIRST && op.act.is_micro())
}

/// Returns the start of each bucket in seconds, and the operations per second that ended in it with
/// `outcome`.
fn rates(index: &Index, outcome: Outcome) -> Vec<(f64, f64)> {
    let width = (index.ended / u64::from(BUCKETS)).max(1);
    let mut counts = vec![0_u32; usize::from(BUCKETS)];
    for op in client_operations(index).filter(|op| op.outcome == outcome) {
        let bucket = u16::try_from(op.ended / width).unwrap_or(BUCKETS).min(BUCKETS - 1);
        if let Some(count) = counts.get_mut(usize::from(bucket)) {
            *count += 1;
        }
    }
    let point = |(bucket, count)| (seconds(bucket * width), f64::from(count) / seconds(width));
    (0..).zip(counts).map(point).collect()
}

/// Draws the operations per second, with one line per outcome.
pub(super) fn throughput(index: &Index, faults: &[FaultInterval<'_>]) -> Markup {
    let lines =
        [Outcome::Fail, Outcome::Info, Outcome::Ok].map(|outcome| (outcome, rates(index, outcome)));
    let peak = lines.iter().flat_map(|(_, points)| points).map(|point| point.1).fold(1.0, f64::max);
    svg("operations per second over time", WIDTH, HEIGHT, None, |area| {
        let label = |rate: &f64| format!("{}/s", decimal(*rate));
        let mut chart = time_chart(area, index.ended, 0.0..peak * 1.05, &label)?;
        let tooltips = draw_faults(&chart, faults)?;
        for (outcome, points) in lines {
            let (style, _) = palette::outcome(outcome);
            chart.draw_series(LineSeries::new(points, style.stroke_width(2)))?;
        }
        Ok(tooltips)
    })
}

/// Draws a scatter plot of operation latencies on a logarithmic scale.
pub(super) fn latency(index: &Index, faults: &[FaultInterval<'_>]) -> Markup {
    let stride = client_operations(index).count().div_ceil(POINTS_MAX).max(1);
    let sample: Vec<&Op> =
        client_operations(index).step_by(stride).filter(|op| op.completed.is_some()).collect();
    let micros = |op: &Op| (op.ended.saturating_sub(op.began) / 1_000).max(1);
    let exponents = sample.iter().map(|op| micros(op).ilog10());
    let low = exponents.clone().min().unwrap_or(3);
    let high = exponents.max().unwrap_or(low) + 1;
    let ticks = (low..=high).map(|exponent| 10_u64.pow(exponent)).collect();
    let y_axis = (10_u64.pow(low)..10_u64.pow(high)).log_scale().with_key_points(ticks);
    svg("latency over time", WIDTH, HEIGHT, None, |area| {
        let mut chart = time_chart(area, index.ended, y_axis, &|tick| duration_label(*tick))?;
        let tooltips = draw_faults(&chart, faults)?;
        chart.draw_series(sample.iter().map(|op| {
            // Successful operations are the majority, so they are drawn fainter than the others.
            let opacity = if op.outcome == Outcome::Ok { 0.45 } else { 1.0 };
            let colour = palette::outcome(op.outcome).0.color.mix(opacity);
            Circle::new((seconds(op.ended), micros(op)), 2, colour.filled())
        }))?;
        Ok(tooltips)
    })
}

/// Draws the cumulative distribution of failover times.
pub(super) fn failover_distribution(failovers: &[Failover]) -> Markup {
    let mut nanos: Vec<u64> = failovers.iter().map(|failover| failover.nanos).collect();
    nanos.sort_unstable();
    let longest = nanos.last().copied().unwrap_or_default();
    let y_axis = (0..BASIS_POINTS).with_key_points(vec![0, 5_000, 9_900]);
    svg("cumulative distribution of failover times", WIDTH, HEIGHT, None, |area| {
        let end = longest.saturating_add(longest / 50);
        let chart = time_chart(area, end, y_axis, &|tick| percent_label(*tick))?;
        let (style, _) = palette::outcome(Outcome::Ok);
        draw_distribution(&chart, nanos.into_iter().map(seconds).collect(), style.color)?;
        Ok(Vec::new())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Kind;
    use crate::model::builder::{HistoryBuilder, X};

    #[test]
    fn charts_of_an_empty_history_have_axes_and_no_points() {
        let index = HistoryBuilder::new().index();
        for chart in [throughput(&index, &[]), latency(&index, &[]), failover_distribution(&[])] {
            let chart = chart.into_string();
            assert!(chart.contains("\n0 s\n"), "{chart}");
            assert!(!chart.contains("<circle") && !chart.contains("NaN"), "{chart}");
        }
    }

    #[test]
    fn a_single_latency_is_drawn_between_two_powers_of_ten() {
        let mut history = HistoryBuilder::new().send(0, Kind::Ok, &[(X, 0, 1)]);
        history.events[1].time = history.events[0].time + 30_000_000;
        let chart = latency(&history.index(), &[]).into_string();
        assert_eq!(chart.matches("<circle").count(), 1, "{chart}");
        assert!(chart.contains("\n10 ms\n") && chart.contains("\n100 ms\n"), "{chart}");
    }

    #[test]
    fn an_instantaneous_fault_has_a_visible_band_and_an_escaped_tooltip() {
        let nodes = ["n1".to_owned()];
        let fault = FaultInterval { name: "<kill>", from: 0, to: 0, nodes: &nodes, keys: &[] };
        let chart = throughput(&HistoryBuilder::new().index(), &[fault]).into_string();
        assert!(chart.contains("<title>&lt;kill&gt; n1 at 0.00 s for 0.00 s</title>"), "{chart}");
        assert_eq!(chart.matches(r#" width="2""#).count(), 2, "the band and its tooltip: {chart}");
    }
}
