//! Timeline charts of a run, with one row per node or per partition.

use std::collections::BTreeMap;

use ::chart::svg;
use maud::Markup;
use plotters::prelude::*;

use super::availability::{FaultInterval, Gap, seconds};
use super::canvas::{MARGINS_HEIGHT, WIDTH, draw_faults, draw_interval, time_chart};
use super::palette;
use crate::history::Key;
use crate::index::Index;

/// The height of a row and of the bar in it, in pixels.
const ROW_HEIGHT: u32 = 20;
const BAR_HEIGHT: u32 = 14;
/// The maximum number of partitions that get a row.
const PARTITIONS_MAX: usize = 48;
/// The maximum number of characters in the label of a row. Tooltips show the full name.
const LABEL_CHARS_MAX: usize = 17;

/// A time interval in which a node or a partition had one state.
struct StateInterval {
    from: u64,
    to: u64,
    style: ShapeStyle,
    description: String,
}

/// Ends the last interval of a row and appends `next`.
fn change_state(row: &mut Vec<StateInterval>, next: StateInterval) {
    if let Some(last) = row.last_mut() {
        last.to = next.from;
    }
    row.push(next);
}

/// Shortens a long name from the start, because the partition number is at its end.
fn row_label(name: &str) -> String {
    match name.chars().count().saturating_sub(LABEL_CHARS_MAX) {
        0 => name.to_owned(),
        excess => format!("…{}", name.chars().skip(excess + 1).collect::<String>()),
    }
}

fn draw(
    label: &str,
    rows: &[(String, Vec<StateInterval>)],
    index: &Index,
    faults: &[FaultInterval<'_>],
) -> Markup {
    // The y axis is in pixels and points upwards, so the last row has the lowest centre.
    let centres = (0..).map(|row| row * ROW_HEIGHT + ROW_HEIGHT / 2);
    let rows: BTreeMap<u32, _> = centres.zip(rows.iter().rev()).collect();
    let height = rows.keys().last().map_or(ROW_HEIGHT, |centre| centre + ROW_HEIGHT / 2);
    let y_axis = (0..height).with_key_points(rows.keys().copied().collect());
    let y_label = |centre: &u32| rows.get(centre).map_or_default(|row| row_label(&row.0));
    svg(label, WIDTH, height + MARGINS_HEIGHT, None, |area| {
        let chart = time_chart(area, index.ended, y_axis, &y_label)?;
        let mut tooltips = draw_faults(&chart, faults)?;
        for (centre, (name, intervals)) in &rows {
            for StateInterval { from, to, style, description } in intervals {
                let start = seconds(*from);
                let end = seconds(*to);
                let text = format!("{name} {description}, {start:.2} s to {end:.2} s");
                let bar = centre - BAR_HEIGHT / 2..centre + BAR_HEIGHT / 2;
                tooltips.push(draw_interval(&chart, *from..*to, bar, *style, text)?);
            }
        }
        Ok(tooltips)
    })
}

/// Draws one row per node that shows when it was up, down, paused, partitioned or had a disk fault.
pub(super) fn nodes(index: &Index, faults: &[FaultInterval<'_>]) -> Markup {
    let mut rows: BTreeMap<String, Vec<StateInterval>> =
        index.header.nodes.iter().map(|node| (node.clone(), Vec::new())).collect();
    for (time, state) in &index.states {
        for (node, state) in &state.nodes {
            let (style, description) = palette::node_state(*state);
            let description = description.to_owned();
            let next = StateInterval { from: *time, to: index.ended, style, description };
            change_state(rows.entry(node.clone()).or_default(), next);
        }
    }
    draw("node states over time", &rows.into_iter().collect::<Vec<_>>(), index, faults)
}

/// Draws one row per partition. The colour shows the leader and is blank while there is none. A red
/// overlay marks the periods without acknowledgements.
pub(super) fn partitions(index: &Index, faults: &[FaultInterval<'_>], gaps: &[Gap]) -> Markup {
    let mut leaders: BTreeMap<Key, Vec<StateInterval>> = BTreeMap::new();
    for (time, state) in &index.states {
        for (key, leadership) in &state.leaders {
            let term = leadership.term;
            let (style, description) = match &leadership.leader {
                Some(leader) => (
                    palette::leader(&index.header.nodes, leader),
                    format!("led by {leader} in term {term}"),
                ),
                None => (palette::NO_LEADER, format!("without a leader after term {term}")),
            };
            let next = StateInterval { from: *time, to: index.ended, style, description };
            change_state(leaders.entry(*key).or_default(), next);
        }
    }
    let mut rows = Vec::new();
    for (key, mut row) in leaders.into_iter().take(PARTITIONS_MAX) {
        row.extend(gaps.iter().filter(|gap| gap.key == key).map(|gap| StateInterval {
            from: gap.from,
            to: gap.to,
            style: palette::UNAVAILABLE,
            description: format!("no acknowledgements ({})", gap.causes.join(", ")),
        }));
        rows.push((index.header.name_of(key), row));
    }
    draw("partition leaders over time", &rows, index, faults)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::builder::HistoryBuilder;

    #[test]
    fn every_row_has_an_escaped_label() {
        let names = ["<n1>", "n2", "a-topic-with-a-very-long-name/12"];
        let rows = names.map(|name| (name.to_owned(), Vec::new()));
        let chart = draw("rows", &rows, &HistoryBuilder::new().index(), &[]).into_string();
        for label in ["\n&lt;n1&gt;\n", "\nn2\n", "\n…ery-long-name/12\n"] {
            assert!(chart.contains(label), "{label:?} is not in {chart}");
        }
    }

    #[test]
    fn a_timeline_without_rows_has_a_time_axis() {
        let chart = partitions(&HistoryBuilder::new().index(), &[], &[]).into_string();
        assert!(chart.contains("\n0 s\n"), "{chart}");
    }
}
