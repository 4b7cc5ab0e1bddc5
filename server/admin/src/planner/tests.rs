//! The planner's decisions in typical situations.

use super::model::{GIB, Model, nodes};
use super::requests;
use super::{Condition, Goals, History, Reason, placements, plan, racks, voters, what_if};
use protocol::api::RepairOutlook;
use protocol::levels::FLOOR_LEVEL;
use raft::{GroupId, NodeId};
use server_broker::cluster::MoveRequest;
use server_core::metadata::image::SingleReplicaChoice;
use server_core::metadata::{Command, MoveCause, NewPlacement, Software, placement};
use std::time::Duration;
use storage::DiskState;
use tokio::time::Instant;

type Event = fn(&mut Model);

/// Returns brokers of 100 GiB with one evenly placed topic.
fn cluster(racks: &str, partitions: usize, bytes: u64) -> Model {
    let mut model = Model::new(racks, 100);
    model.add_topic(
        placement::place(placement::candidates(&model.image, None), partitions, 3),
        bytes,
    );
    model
}

fn move_first_group(model: &mut Model, to: &[u64], cause: MoveCause) {
    model.start(vec![NewPlacement { group: GroupId::new(1), replicas: nodes(to) }], cause);
}

fn leader_counts(model: &Model) -> Vec<usize> {
    let count = |node| {
        placements(&model.image)
            .filter(|placement| placement.replicas.first() == Some(node))
            .count()
    };
    model.brokers.keys().map(count).collect()
}

#[test]
fn a_repair_does_the_part_that_fits_and_reports_the_rest() {
    let mut model = cluster("----", 20, 5 * GIB);
    let predicted =
        what_if::predict(&model.image, &model.snapshot(), &nodes(&[1, 2, 3]), &nodes(&[4]));
    assert_eq!(
        (predicted.repair, predicted.repair_bytes, predicted.missing_bytes),
        (RepairOutlook::LacksSpace, 75 * GIB, 45 * GIB)
    );
    model.broker(4).condition = Condition::Lost;
    let obstacles = model.settle().obstacles();
    assert_eq!(model.replica_counts(), [17, 17, 17, 9]);
    assert!(
        obstacles[0].starts_with("cannot move 9 replicas (45 GiB) to replace"),
        "{obstacles:?}"
    );
}

#[test]
fn the_spread_returns_after_the_outage_of_a_rack() {
    let mut model = cluster("aabbcc", 24, GIB);
    for (condition, narrow) in [(Condition::Lost, 24), (Condition::Up, 0)] {
        model.broker(5).condition = condition;
        model.broker(6).condition = condition;
        model.settle();
        assert_eq!(racks::narrow_groups(&model.image).count(), narrow);
    }
    assert!(model.replica_counts().iter().all(|it| (11..=13).contains(it)));
    assert!(
        leader_counts(&model).iter().all(|it| (3..=5).contains(it)),
        "{:?}",
        leader_counts(&model)
    );
}

#[test]
fn five_replicas_and_the_metadata_voters_are_spread_evenly() {
    let image = Model::new("aaabbc-", 100).image;
    for (replicas, swap) in [
        (&[1, 2, 3, 4, 6][..], Some((2, 5))),
        (&[1, 2, 4, 5, 6], None),
        (&[1, 2, 4], Some((2, 6))),
        (&[1, 4, 7], None),
    ] {
        let replicas = nodes(replicas);
        assert_eq!(racks::is_narrow(&image, &replicas), swap.is_some(), "{replicas:?}");
        let chosen = voters::widening_swap(&image, &replicas, &nodes(&[7, 5, 6]), NodeId(1));
        assert_eq!(chosen.map(|(from, to)| (from.0, to.0)), swap, "{replicas:?}");
    }
}

#[test]
fn one_new_broker_relieves_three_full_ones_evenly() {
    for (disk_gib, expected) in [(50, [29, 29, 28, 13]), (22, [31, 31, 31, 6])] {
        let mut model = cluster("---", 33, 3 * GIB);
        assert_eq!(model.plan().obstacles().len(), 3);
        model.add_broker('-', disk_gib);
        model.settle();
        assert_eq!(model.replica_counts(), expected);
    }
}

#[test]
fn sled_needs_space_to_delete_a_replica_and_more_to_take_one() {
    for (sled_brokers, expected) in [(1..=3, 0), (4..=4, 5)] {
        let mut model = cluster("---", 33, 3 * GIB);
        model.add_broker('-', 50);
        sled_brokers.for_each(|id| model.broker(id).uses_sled = true);
        assert_eq!(model.step().obstacles().len(), 3);
        assert_eq!(model.replica_counts()[3], expected);
    }
}

#[test]
fn a_new_broker_gets_a_share_that_matches_its_disk_and_its_rack() {
    for (racks, bytes, new, expected) in [
        ("---", 0, ('-', 100), &[9, 9, 9, 9][..]),
        ("---", 0, ('-', 1000), &[9, 9, 9, 9]),
        ("---", 5 * GIB, ('-', 20), &[12, 11, 11, 2]),
        ("---", 5 * GIB, ('-', 5), &[12, 12, 12, 0]),
        ("abc", 0, ('c', 100), &[12, 12, 6, 6]),
    ] {
        let mut model = cluster(racks, 12, bytes);
        assert!(model.plan().moves.is_empty());
        model.add_broker(new.0, new.1);
        let moved: usize = model.step().moves.values().map(Vec::len).sum();
        model.settle();
        assert_eq!(model.replica_counts(), expected, "{new:?}");
        assert!(moved <= expected[3] + 2, "no replica moves needlessly: {moved}");
    }
}

#[test]
fn a_new_broker_gets_replicas_and_leaders_in_a_large_cluster_with_a_dead_broker() {
    let mut model = cluster(&"-".repeat(12), 156, 0);
    model.add_broker('-', 100);
    model.add_broker('-', 100);
    model.broker(13).condition = Condition::Lost;
    model.settle();
    assert!(model.replica_counts()[13] >= 32, "{:?}", model.replica_counts());
    assert!(leader_counts(&model)[13] >= 10, "{:?}", leader_counts(&model));
}

#[test]
fn leaders_even_out_after_groups_were_created_during_a_drain() {
    let rotated = |first: u64| nodes(&[first, first % 3 + 1, (first + 1) % 3 + 1]);
    let without_third = |count| (0..count).map(|index| rotated(index % 2 + 1)).collect::<Vec<_>>();
    let spread = |model: &Model, groups: Vec<GroupId>| -> Vec<usize> {
        let leader = |group: &GroupId| model.image.placement(*group).unwrap().replicas[0];
        let count = |node: &NodeId| groups.iter().filter(|group| leader(group) == *node).count();
        model.brokers.keys().map(count).collect()
    };
    let mut model = Model::new("---", 100);
    let old = model.add_topic((0..6).map(|index| rotated(index % 3 + 1)).collect(), 0);
    let new = model.add_topic(without_third(12), 0);
    let (placed_at, placement) = (model.image.revision(), without_third(16));
    model.image.apply(Command::CreateCoordinators { placed_at, placement }).unwrap();
    let coordinators: Vec<_> = model.image.coordinators().map(|(_, it)| it.group).collect();
    model.log_bytes.extend(coordinators.iter().map(|group| (*group, 0)));
    model.settle();
    let of_topic = |name| {
        let partitions = model.image.topic(name).unwrap().partitions.iter();
        spread(&model, partitions.map(|it| it.group).collect())
    };
    assert_eq!(of_topic(&old), [2, 2, 2]);
    for counts in [of_topic(&new), spread(&model, coordinators)] {
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 2, "{counts:?}");
    }
}

#[test]
fn large_logs_count_more_than_many_small_ones() {
    let mut model = cluster("---", 12, 0);
    model.log_bytes.extend([1, 2].map(|id| (GroupId::new(id), 10 * GIB)));
    model.add_broker('-', 100);
    model.settle();
    assert!(model.disk(NodeId(4), false).free <= 90 * GIB);
}

#[test]
fn balancing_leaves_each_partition_a_replica_in_its_leader_rack() {
    let mut model = cluster("abc", 12, 0);
    let name = model.image.topics().next().unwrap().0.clone();
    let changes = [("leader.rack".to_owned(), Some("a".to_owned()))].into();
    model.image.apply(Command::AlterTopic { name, changes }).unwrap();
    model.add_broker('d', 100);
    model.settle();
    assert_eq!(model.replica_counts(), [12, 8, 8, 8]);
}

#[test]
fn a_move_is_abandoned_if_it_is_automatic_and_harmful_or_needless() {
    let grow = |model: &mut Model| drop(model.add_topic(vec![nodes(&[4])], 90 * GIB));
    let cases: [(MoveCause, Event, bool); 9] = [
        (MoveCause::Repair, |_| {}, false),
        (MoveCause::Repair, grow, true),
        (MoveCause::Operator, grow, false),
        (MoveCause::Balance, |model| model.broker(4).condition = Condition::Down, false),
        (MoveCause::Balance, |model| model.broker(4).condition = Condition::Lost, true),
        (MoveCause::Balance, |model| model.broker(4).condition = Condition::Impaired, false),
        (MoveCause::Balance, |model| model.broker(4).failed = [GroupId::new(1)].into(), true),
        (MoveCause::Repair, |model| model.broker(3).returned_at = Some(100), true),
        // The broker returned before this repair, which therefore replaces a damaged replica.
        (MoveCause::Repair, |model| model.broker(3).returned_at = Some(1), false),
    ];
    for (number, (cause, change, expected)) in cases.into_iter().enumerate() {
        let mut model = cluster("----", 1, 10 * GIB);
        move_first_group(&mut model, &[1, 2, 4], cause);
        change(&mut model);
        assert_eq!(model.plan().moves.contains_key(&Reason::Abandon), expected, "case {number}");
    }
}

#[test]
fn a_move_that_restores_the_replication_factor_is_redirected_but_never_abandoned() {
    let mut model = Model::new("---", 100);
    model.add_topic(vec![nodes(&[1])], GIB);
    move_first_group(&mut model, &[1, 2, 3], MoveCause::Repair);
    model.broker(3).condition = Condition::Lost;
    assert!(model.plan().moves.is_empty());
    model.add_broker('-', 100);
    assert_eq!(model.plan().moves[&Reason::Repair][0].replicas, nodes(&[1, 2, 4]));
}

#[test]
fn a_damaged_joining_replica_does_not_cost_the_one_that_it_replaces() {
    let mut model = cluster("----", 1, GIB);
    move_first_group(&mut model, &[1, 2, 4], MoveCause::Operator);
    let group = GroupId::new(1);
    let request = MoveRequest::Rebuild(vec![(group, model.image.member(group, NodeId(4)))]);
    let moves = requests::plan(&model.image, &model.snapshot(), &request).unwrap();
    assert_eq!(moves[0].replicas, nodes(&[1, 2, 3]));
}

#[test]
fn a_disk_of_unknown_size_gets_only_repairs_and_one_at_a_time() {
    let mut model = cluster("---", 12, GIB);
    model.add_broker('-', 100);
    for (condition, is_report_late, expected) in
        [(Condition::Up, false, 0), (Condition::Lost, false, 1), (Condition::Lost, true, 0)]
    {
        model.broker(3).condition = condition;
        model.broker(4).is_report_late = is_report_late;
        let mut snapshot = model.snapshot();
        snapshot.brokers.get_mut(&NodeId(4)).unwrap().disk = None;
        let moves = plan(&model.image, &snapshot, Goals::ALL).moves;
        assert_eq!(moves.values().flatten().count(), expected, "{condition:?}");
    }
}

#[test]
fn requests_that_do_not_fit_are_refused() {
    let model = cluster("-----", 25, 5 * GIB);
    let topic = model.image.topics().next().unwrap().0.clone();
    let away = |to| MoveRequest::Away { brokers: nodes(&[5]), to, cause: MoveCause::Decommission };
    for (request, expected) in [
        (away(None), "GiB of the replicas do not fit"),
        (away(Some(NodeId(2))), "the disk of broker 2 would be low"),
        (MoveRequest::ReplicationFactor { topic, factor: 5 }, "GiB of the replicas do not fit"),
    ] {
        let error = requests::plan(&model.image, &model.snapshot(), &request).unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
}

#[test]
fn an_operators_move_is_undone_only_after_the_repair_delay() {
    let mut model = cluster("abcb", 1, GIB);
    move_first_group(&mut model, &[1, 2, 4], MoveCause::Operator);
    let delay = Duration::from_mins(15);
    let start = Instant::now();
    let mut history = History::default();
    history.observe_image(&model.image, delay, start);
    model.finish(1);
    for (elapsed, moves) in [(delay / 2, 0), (delay, 1)] {
        history.observe_image(&model.image, delay, start + elapsed);
        let mut snapshot = model.snapshot();
        history.add_to(&mut snapshot);
        assert_eq!(plan(&model.image, &snapshot, Goals::ALL).moves.len(), moves);
    }
}

#[test]
fn relief_has_its_own_limit_on_moves() {
    let mut model = Model::new("aabc", 100);
    model.add_topic(vec![nodes(&[1, 2, 3]); 300], 0);
    model.add_topic(vec![nodes(&[1]); 2], 48 * GIB);
    let moves = model.plan().moves;
    assert_eq!((moves[&Reason::Spread].len(), moves[&Reason::Relief(NodeId(1))].len()), (256, 1));
}

#[test]
fn small_and_held_logs_leave_only_a_full_disk() {
    let mut model = Model::new("--", 100);
    model.add_topic(vec![nodes(&[1]); 5], 1 << 20);
    model.add_topic(vec![nodes(&[1])], 97 * GIB);
    model.held.insert(GroupId::new(1));
    for (state, expected) in [(DiskState::Low, 0), (DiskState::Full, 5)] {
        let mut snapshot = model.snapshot();
        snapshot.brokers.get_mut(&NodeId(1)).unwrap().disk_state = state;
        let plan = plan(&model.image, &snapshot, Goals { protect: true, balance: false });
        assert_eq!((plan.moves.values().flatten().count(), plan.obstacles().len()), (expected, 1));
    }
}

#[test]
fn a_relief_is_not_repeated_until_it_has_freed_space() {
    let mut model = Model::new("--", 100);
    model.add_topic(vec![nodes(&[1]); 33], 3 * GIB);
    let goals = Goals { protect: true, balance: false };
    let mut history = History::default();
    history.observe_plan(&plan(&model.image, &model.snapshot(), goals), Instant::now());
    for (freed, is_repeated) in [(0, false), (GIB, true)] {
        *model.disk_bytes.get_mut(&NodeId(1)).unwrap() += freed;
        let mut snapshot = model.snapshot();
        history.add_to(&mut snapshot);
        assert_eq!(!plan(&model.image, &snapshot, goals).moves.is_empty(), is_repeated);
    }
}

#[test]
fn a_disk_with_io_errors_keeps_its_files_until_a_spare_has_them_and_is_not_refilled() {
    let mut model = cluster("---", 6, GIB);
    let group = GroupId::new(1);
    model.broker(3).failed.insert(group);
    let request = MoveRequest::Rebuild(vec![(group, model.image.member(group, NodeId(3)))]);
    assert_eq!(requests::plan(&model.image, &model.snapshot(), &request), Ok(Vec::new()));
    model.add_broker('-', 100);
    model.broker(4).has_had_io_errors = true;
    assert!(model.plan().moves.is_empty());
    let moves = requests::plan(&model.image, &model.snapshot(), &request).unwrap();
    assert_eq!(moves[0].replicas, nodes(&[1, 2, 4]));
}

#[test]
fn ten_thousand_partitions_are_planned() {
    let mut model = Model::new("aaabbbccc", 10_000);
    for topic in 0..100 {
        let placement = placement::place(placement::candidates(&model.image, None), 100, 3);
        model.add_topic(placement, topic * GIB / 100);
    }
    model.add_broker('c', 10_000);
    model.broker(1).condition = Condition::Lost;
    let snapshot = model.snapshot();
    let plan = plan(&model.image, &snapshot, Goals::ALL);
    assert_eq!(plan.moves[&Reason::Repair].len(), model.image.replica_count(NodeId(1)));
    assert_eq!(plan.moves[&Reason::Balance].len(), 256);
}

#[test]
fn a_single_replica_that_nobody_chose_grows_once_three_brokers_can_hold_it() {
    let lose_third: Event = |model| model.broker(3).condition = Condition::Lost;
    let choose: Event = |model| {
        let topics = model.image.topics().map(|(_, topic)| topic.id).collect();
        let entry = SingleReplicaChoice { topics, command: None }.encode();
        model.image.apply_entry(&entry, |_| Ok(())).unwrap().unwrap();
    };
    let nothing: Event = |_| {};
    for (racks, level, event, added, obstacles) in [
        ("---", FLOOR_LEVEL, nothing, vec![3, 3], 0),
        ("-----", FLOOR_LEVEL, nothing, vec![3, 3], 0),
        ("--", FLOOR_LEVEL, nothing, vec![], 0),
        ("---", FLOOR_LEVEL - 1, nothing, vec![], 0),
        ("---", FLOOR_LEVEL, choose, vec![], 0),
        ("---", FLOOR_LEVEL, lose_third, vec![], 1),
    ] {
        let mut model = Model::new(racks, 100);
        model.image.apply(Command::Finalize { software: Software::current(level) }).unwrap();
        model.add_topic(vec![nodes(&[1]); 2], GIB);
        event(&mut model);
        let goals = Goals { protect: false, balance: false };
        let planned = plan(&model.image, &model.snapshot(), goals);
        let sizes: Vec<usize> =
            planned.moves.values().flatten().map(|placement| placement.replicas.len()).collect();
        assert_eq!((sizes, planned.obstacles().len()), (added, obstacles), "{racks}: {planned:?}");
    }
}
