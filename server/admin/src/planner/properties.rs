//! The planner's invariants on generated clusters with unequal disks, racks, skewed and growing
//! logs, and brokers that leave and return. [`Model::step`] checks every plan on the way.

use super::model::{GIB, Model};
use super::{Condition, Goals, may_have_work, placements, plan, what_if};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use protocol::api::RepairOutlook;
use raft::NodeId;
use server_core::metadata::{BrokerState, Command, Placement};

#[derive(Debug, Clone)]
enum Event {
    Become(Index, Condition),
    SetState(Index, BrokerState),
    LoseRack(char),
    Join(char, u64),
    Grow(Index, u64),
    Finish(usize),
}

/// The rack and the disk size of each broker, and the brokers and the size of each log.
type Layout = (Vec<(char, u64)>, Vec<(Vec<Index>, u64)>);

fn rack() -> impl Strategy<Value = char> {
    select(vec!['a', 'a', 'b', 'b', 'c', 'c', 'd', '-'])
}

fn disk_gib() -> impl Strategy<Value = u64> {
    select(vec![20, 100, 100, 100, 400])
}

fn layout() -> impl Strategy<Value = Layout> {
    let replicas = select(vec![1_usize, 3, 3, 3, 5])
        .prop_flat_map(|factor| prop::collection::vec(any::<Index>(), factor));
    let bytes = prop_oneof![Just(0), 0..GIB, 0..8 * GIB, 0..30 * GIB];
    let brokers = prop::collection::vec((rack(), disk_gib()), 3..10);
    (brokers, prop::collection::vec((replicas, bytes), 1..40))
}

fn event() -> impl Strategy<Value = Event> {
    use Condition::{Down, Impaired, Lost, Stopping, Up};
    let condition = select(vec![Up, Up, Up, Lost, Lost, Down, Stopping, Impaired]);
    let state = select(vec![BrokerState::Active, BrokerState::Draining, BrokerState::Leaving]);
    prop_oneof![
        4 => (any::<Index>(), condition).prop_map(|(at, it)| Event::Become(at, it)),
        1 => (any::<Index>(), state).prop_map(|(at, it)| Event::SetState(at, it)),
        1 => rack().prop_map(Event::LoseRack),
        1 => (rack(), disk_gib()).prop_map(|(rack, gib)| Event::Join(rack, gib)),
        2 => (any::<Index>(), 0..15 * GIB).prop_map(|(at, bytes)| Event::Grow(at, bytes)),
        4 => (0..20_usize).prop_map(Event::Finish),
    ]
}

fn build((brokers, logs): Layout) -> Model {
    let mut model = Model::default();
    for (rack, gib) in brokers {
        model.add_broker(rack, gib);
    }
    for (mut choices, bytes) in logs {
        let mut unused: Vec<NodeId> = model.brokers.keys().copied().collect();
        if choices.len() > unused.len() {
            choices.truncate(3);
        }
        let replicas: Vec<_> =
            choices.iter().map(|at| unused.remove(at.index(unused.len()))).collect();
        let free = replicas.iter().map(|node| model.disk(*node, false).free).min().unwrap();
        model.add_topic(vec![replicas], bytes.min(free));
    }
    model
}

fn set_condition(model: &mut Model, node: NodeId, condition: Condition) {
    let revision = model.image.revision();
    let broker = model.broker(node.0);
    if broker.condition == Condition::Lost {
        broker.returned_at = Some(revision);
    }
    broker.condition = condition;
}

fn apply(model: &mut Model, event: &Event) {
    let brokers: Vec<NodeId> = model.brokers.keys().copied().collect();
    match *event {
        Event::Become(at, condition) => set_condition(model, *at.get(&brokers), condition),
        Event::SetState(at, state) => {
            model
                .image
                .apply(Command::SetBrokerState { broker: *at.get(&brokers), state })
                .unwrap();
        }
        Event::LoseRack(rack) => {
            for node in brokers {
                if model.image.rack_of(node) == Some(&rack.to_string()) {
                    set_condition(model, node, Condition::Lost);
                }
            }
        }
        Event::Join(rack, gib) => model.add_broker(rack, gib),
        Event::Grow(at, bytes) => {
            let log = placements(&model.image).nth(at.index(model.log_bytes.len())).unwrap();
            let free = log.replicas.iter().map(|node| model.disk(*node, false).free).min().unwrap();
            *model.log_bytes.get_mut(&log.group).unwrap() += bytes.min(free);
        }
        Event::Finish(count) => model.finish(count),
    }
}

/// Searches every single move that leaves its target an eighth of its disk, and fails if one would
/// repair a group, widen its spread or relieve a low disk.
fn assert_no_move_helps(model: &Model) {
    let snapshot = model.snapshot();
    let image = &model.image;
    for Placement { group, replicas, .. } in placements(image) {
        if !snapshot.has_quorum(*group) || image.move_of(*group).is_some() {
            continue;
        }
        for to in model.brokers.keys().filter(|to| !replicas.contains(to)) {
            let disk = model.disk(*to, true);
            if !snapshot.is_live(image, *to) || disk.free < model.log_bytes[group] + disk.total / 8
            {
                continue;
            }
            for from in replicas {
                let context = format!("group {group} on {replicas:?} can move from {from} to {to}");
                assert_ne!(model.brokers[from].condition, Condition::Lost, "{context}");
                assert_ne!(image.state_of(*from), BrokerState::Leaving, "{context}");
                let moved: Vec<_> =
                    replicas.iter().map(|it| *if it == from { to } else { it }).collect();
                let is_wider = model.rack_count(&moved) > model.rack_count(replicas);
                assert!(!is_wider || image.rack_of(*to).is_none(), "{context}");
                let source = model.disk(*from, false);
                let is_stuck_low = model.is_up(*from)
                    && source.free < source.low
                    && model.log_bytes[group] >= source.total / 50
                    && image.moves().next().is_none();
                assert!(!is_stuck_low || model.rack_count(&moved) < moved.len(), "{context}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_plan_is_safe_and_a_quiet_cluster_settles(
        layout in layout(),
        events in prop::collection::vec(event(), 0..16),
    ) {
        let mut model = build(layout);
        for event in &events {
            apply(&mut model, event);
            let goals = Goals { protect: true, balance: false };
            let snapshot = model.snapshot();
            if !may_have_work(&model.image, &snapshot, goals) {
                prop_assert!(plan(&model.image, &snapshot, goals).moves.is_empty());
            }
            model.step();
        }
        model.settle();
        assert_no_move_helps(&model);
        for node in model.brokers.keys().copied().collect::<Vec<_>>() {
            set_condition(&mut model, node, Condition::Up);
        }
        model.settle();
        prop_assert_eq!(model.image.moves().count(), 0);
        assert_no_move_helps(&model);
    }

    #[test]
    fn a_repair_that_is_predicted_to_fit_does(layout in layout(), failing in any::<Index>()) {
        let mut model = build(layout);
        model.settle();
        let brokers = model.brokers.keys().copied().collect::<Vec<_>>();
        let failing = *failing.get(&brokers);
        let scenario = what_if::predict(&model.image, &model.snapshot(), &brokers, &[failing]);
        set_condition(&mut model, failing, Condition::Lost);
        let stopped = model.snapshot().logs.values().filter(|log| !log.has_quorum).count();
        prop_assert_eq!(scenario.stopped.len(), stopped);
        model.step();
        model.finish(usize::MAX);
        let is_repaired = model.image.replica_count(failing) == 0;
        prop_assert_eq!(scenario.repair == RepairOutlook::Fits, is_repaired);
    }
}
