//! Runs `cases/recovery.txt`.

use super::choice::{Case, Choice, Inspection, Replica};
use super::wording::{describe_dropped, describe_obstacle, describe_warning};
use crate::census::ReplicaEnd;
use crate::repair::tests::{Line, check};
use raft::{GroupId, NodeId};

fn replica((node, line): (u64, &Line<'_>)) -> Replica {
    let (last, log_start) = (line.number("last").unwrap(), line.number("start").unwrap_or(0));
    let holes: Vec<_> = line.ranges("hole").collect();
    let is_running = holes.is_empty() && !line.has("stopped");
    let found = Inspection {
        end: ReplicaEnd {
            group: GroupId::new(1),
            last: (1, last),
            log_start,
            high_watermark: 0,
            end: last,
        },
        has_known_end: holes.iter().all(|hole| hole.end < u64::MAX),
        is_running,
        fault: (!is_running).then(|| "crc".to_owned()),
        is_transient: line.has("full"),
        is_verified: !line.has("unverified"),
        holes,
        first_index: 0,
        missing: 0..log_start,
    };
    let (abstains, is_distrusted) = (line.has("doubtful"), line.has("outvoted"));
    Replica { node: NodeId(node), is_joining: false, abstains, is_distrusted, found }
}

#[test]
fn recovery() {
    check("recovery.txt", |group, replicas| {
        let case = Case {
            name: if group.has("coordinator") { "coordinator 3" } else { "t-0" }.to_owned(),
            is_coordinator: group.has("coordinator"),
            voters: group.number("voters").unwrap().try_into().unwrap(),
            has_leader: group.has("led"),
            named: group.number("from").map(NodeId),
            replicas: (1..).zip(replicas).map(replica).collect(),
        };
        match case.choose() {
            Choice::Blocked(obstacle) => describe_obstacle(&case, &obstacle),
            Choice::Continue(source) => {
                let first =
                    format!("continue from broker {} at offset {}", source.node, source.end.end);
                let warnings = source.warnings.iter().map(|it| describe_warning(source.node, it));
                let lines = [first]
                    .into_iter()
                    .chain(warnings)
                    .chain(source.dropped.iter().map(describe_dropped));
                lines.collect::<Vec<_>>().join("\n")
            }
            other @ (Choice::Leave | Choice::NothingLeft) => format!("{other:?}"),
        }
    });
}
