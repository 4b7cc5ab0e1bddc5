//! The reports of a run: a self-contained HTML page, and machine-readable results for CI.

mod availability;
mod canvas;
mod chart;
mod excerpt;
mod failover;
mod failover_picture;
mod junit;
mod page;
mod palette;
mod timeline;

pub use availability::{Gap, gaps};
pub use excerpt::Excerpt;
pub use failover::{Failover, FailoverStats, Failovers, failovers};
pub use failover_picture::failover_chart;

use serde::Serialize;

use crate::check::Summary;
use crate::index::Index;

/// The inputs of a report.
pub struct Report<'a> {
    /// The history that was checked.
    pub index: &'a Index,
    /// The result of the checks.
    pub summary: &'a Summary,
    /// The history lines that demonstrate the anomalies.
    pub excerpt: &'a Excerpt,
}

impl Report<'_> {
    /// Renders the report as an HTML page.
    pub fn html(&self) -> String {
        replace_control_characters(&page::page(self).into_string()) + "\n"
    }

    /// Renders the summary and the failover statistics as JSON.
    pub fn json(&self) -> serde_json::Result<String> {
        #[derive(Serialize)]
        struct JsonReport<'a> {
            #[serde(flatten)]
            summary: &'a Summary,
            failovers: Failovers,
        }
        let failovers = Failovers::of(self.index);
        serde_json::to_string_pretty(&JsonReport { summary: self.summary, failovers })
    }

    /// Renders the report as `JUnit` XML, with one test case per kind of anomaly.
    pub fn junit(&self) -> String {
        junit::junit(self.summary)
    }
}

/// Replaces the control characters that HTML and XML 1.0 do not allow, even when escaped.
fn replace_control_characters(markup: &str) -> String {
    markup.replace(|c: char| c < ' ' && !matches!(c, '\t' | '\n' | '\r'), "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;
    use crate::history::{Reader, Writer};
    use crate::model::{ModelConfig, Workload, events, header};

    #[test]
    fn report_page_is_self_contained_and_escapes_external_text() {
        let shape = ModelConfig {
            seed: 1,
            operations: 2_000,
            keys: 3,
            clients: 5,
            workload: Workload::Log,
            fault_every: 500,
            replicas: 3,
        };
        let mut run_header = header(&shape);
        run_header.environment.insert("commit".into(), "<script>alert(1)</script>".into());
        let mut writer = Writer::begin(Vec::new(), &run_header).unwrap();
        let mut events = events(&shape);
        crate::model::mutation::MUTATIONS[0].apply(&mut events);
        for event in &mut events {
            writer.append(event).unwrap();
        }
        let history = writer.finish().unwrap();
        let index = Index::read(Reader::open(history.as_slice()).unwrap()).unwrap();
        let summary = check(&index);
        let excerpt = Excerpt::read(&summary, Reader::open(history.as_slice()).unwrap()).unwrap();
        let report = Report { index: &index, summary: &summary, excerpt: &excerpt };
        let page = report.html();
        for expected in
            ["invalid", "kill-leader", "missing-acked", "&lt;script&gt;", "<svg", "terms advanced"]
        {
            assert!(page.contains(expected), "{expected}");
        }
        for external in ["<script", "http://", "https://", "@import", "url("] {
            let stripped = page.replace("http://www.w3.org/2000/svg", "");
            assert!(!stripped.contains(external), "{external}");
        }
        let json: serde_json::Value = serde_json::from_str(&report.json().unwrap()).unwrap();
        assert_eq!(json["verdict"], "invalid");
        let kill_stats = &json["failovers"]["by_fault"]["kill-leader"];
        assert!(kill_stats["count"].as_u64() > Some(0), "{kill_stats}");
        let median = format!("{:.0} ms", kill_stats["p50_ms"].as_f64().unwrap());
        assert!(page.contains(&median), "the page should show the same median: {median}");
        let junit = report.junit();
        assert!(junit.contains(r#"<failure message="missing-acked"#), "{junit}");
        assert_eq!(junit.matches("<testcase").count(), crate::check::Name::ALL.len() + 1);
    }
}
