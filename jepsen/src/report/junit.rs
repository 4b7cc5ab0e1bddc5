//! The result as `JUnit` XML: one test case per kind of anomaly, and a `proof` case that fails if
//! the run is inconclusive.

use std::time::Duration;

use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use crate::check::{Name, Summary, Verdict};

pub(super) fn junit(summary: &Summary) -> String {
    let mut suite = TestSuite::new(format!("jepsen {} seed {}", summary.workload, summary.seed));
    suite.time = Duration::try_from_secs_f64(summary.seconds).ok();
    for name in Name::ALL {
        suite.add_test_case(test_case(name.word(), anomaly_status(summary, *name)));
    }
    let conclusive = if summary.verdict == Verdict::Unknown {
        failure("unknown: the run is inconclusive", &summary.reasons)
    } else {
        TestCaseStatus::success()
    };
    suite.add_test_case(test_case("proof", conclusive));
    let mut report = Report::new("jepsen");
    report.add_test_suite(suite);
    report.to_string().expect("writing to a string cannot fail")
}

fn anomaly_status(summary: &Summary, name: Name) -> TestCaseStatus {
    let Some(count) = summary.anomalies.get(&name) else { return TestCaseStatus::success() };
    let examples = summary.shown.iter().filter(|anomaly| anomaly.name == name);
    let examples: Vec<String> =
        examples.map(|anomaly| format!("{} (events {:?})", anomaly.what, anomaly.events)).collect();
    failure(&format!("{name}: {count}, {}", name.meaning()), &examples)
}

fn failure(message: &str, details: &[String]) -> TestCaseStatus {
    let mut status = TestCaseStatus::non_success(NonSuccessKind::Failure);
    status.set_message(message).set_description(details.join("\n"));
    status
}

fn test_case(name: &str, status: TestCaseStatus) -> TestCase {
    let mut case = TestCase::new(name, status);
    case.set_classname("jepsen");
    case
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;
    use crate::model::builder::HistoryBuilder;

    #[test]
    fn an_inconclusive_run_fails_one_case_with_its_escaped_reasons() {
        let mut summary = check(&HistoryBuilder::new().index());
        assert_eq!(summary.verdict, Verdict::Unknown);
        summary.reasons = vec!["<n1> &\u{1} n2".to_owned()];
        let xml = junit(&summary);
        assert!(xml.contains(r#"failures="1""#), "{xml}");
        assert!(xml.contains(">&lt;n1&gt; &amp; n2</failure>"), "{xml}");
    }
}
