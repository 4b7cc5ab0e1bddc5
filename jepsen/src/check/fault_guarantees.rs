//! Violations of the guarantees that a cluster makes during a fault. The code that injects a fault
//! checks these guarantees and records any violation in the fault's event.

use super::anomaly::{Evidence, Findings, Name};
use crate::history::Guarantee;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (event, _, fault) in &index.faults {
        for (guarantee, description) in &fault.broken {
            let evidence = [Some(*event)];
            findings.add(
                index,
                anomaly_kind(*guarantee),
                None,
                &Evidence::events(&evidence),
                || description.clone(),
            );
        }
    }
    findings
}

fn anomaly_kind(guarantee: Guarantee) -> Name {
    match guarantee {
        Guarantee::NoElectionAtRest => Name::NeedlessElection,
        Guarantee::QuorumLossTold => Name::UntoldQuorumLoss,
        Guarantee::RoomKept => Name::NoRoomKept,
        Guarantee::ShortagePasses => Name::LastingShortage,
        Guarantee::StrangersRefused => Name::StrangerObeyed,
        Guarantee::RightsKept => Name::RightsExceeded,
        Guarantee::QuotasApart => Name::QuotaShared,
        Guarantee::CopiesAreTheSame => Name::CopyDiffers,
        Guarantee::MovesBearFailures => Name::MoveUnsafe,
        Guarantee::RemovedStayOut => Name::RemovedReturned,
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::{Fault, FaultStage, Guarantee, Operation, Process};
    use crate::model::builder::HistoryBuilder;

    #[test]
    fn violated_fault_guarantee_is_an_anomaly() {
        let description = "7 elections among 400 idle partitions".to_owned();
        let fault = |broken| Fault {
            name: "rest".to_owned(),
            id: 1,
            stage: FaultStage::Once,
            broken,
            ..Fault::default()
        };
        let anomalies = |fault| {
            HistoryBuilder::new()
                .info_event(Process::Nemesis, Operation::Fault(fault))
                .run_check(check)
        };
        assert!(anomalies(fault([].into())).is_empty());
        let broken = [(Guarantee::NoElectionAtRest, description.clone())].into();
        assert_eq!(anomalies(fault(broken)), [format!("needless-election: {description}")]);
    }
}
