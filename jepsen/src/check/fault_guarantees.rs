//! Violations of the guarantees that a cluster makes during a fault. The code that injects a fault checks these
//! guarantees and records any violation in the fault's event.

use super::anomaly::{Found, Name, Proof};
use crate::history::Promise;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    for (event, _, fault) in &index.faults {
        for (promise, seen) in &fault.broken {
            let proof = [Some(*event)];
            found.add(index, name(*promise), None, &Proof::events(&proof), || seen.clone());
        }
    }
    found
}

fn name(promise: Promise) -> Name {
    match promise {
        Promise::NoElectionAtRest => Name::NeedlessElection,
        Promise::QuorumLossTold => Name::UntoldQuorumLoss,
        Promise::RoomKept => Name::NoRoomKept,
        Promise::ShortagePasses => Name::LastingShortage,
        Promise::StrangersRefused => Name::StrangerObeyed,
        Promise::RightsKept => Name::RightsExceeded,
        Promise::QuotasApart => Name::QuotaShared,
        Promise::CopiesAreTheSame => Name::CopyDiffers,
        Promise::MovesBearFailures => Name::MoveUnsafe,
        Promise::RemovedStayOut => Name::RemovedReturned,
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::{Fault, FaultStage, Operation, Process, Promise};
    use crate::model::builder::HistoryBuilder;

    #[test]
    fn violated_fault_guarantee_is_an_anomaly() {
        let seen = "7 elections among 400 idle partitions".to_owned();
        let fault = |broken| Fault {
            name: "rest".to_owned(),
            id: 1,
            stage: FaultStage::Once,
            broken,
            ..Fault::default()
        };
        let told = |fault| {
            HistoryBuilder::new().told(Process::Nemesis, Operation::Fault(fault)).found(check)
        };
        assert!(told(fault([].into())).is_empty());
        let broken = [(Promise::NoElectionAtRest, seen.clone())].into();
        assert_eq!(told(fault(broken)), [format!("needless-election: {seen}")]);
    }
}
