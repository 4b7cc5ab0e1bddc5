//! Tests of the state that spans groups: offsets, group removal and size limits.

use super::super::limits::{MEMBERS_MAX, METADATA_BYTES_MAX};
use super::super::offsets::{self, CommitRule};
use super::super::planner;
use super::super::target::TopicShape;
use super::*;
use crate::coordinator::fixtures::{group, join, member, partitions, spec, topics, tp};
use protocol::TopicPartition;
use storage::Offset;
use uuid::Uuid;

const TOPIC_ID: Uuid = Uuid::from_u128(0x0174);

fn offset_commit(partition: TopicPartition, offset: u64) -> OffsetCommit {
    OffsetCommit {
        partition,
        topic_id: TOPIC_ID,
        offset: Offset::new(offset),
        leader_epoch: None,
        metadata: String::new(),
    }
}

fn commit(name: &str, rule: CommitRule, offsets: Vec<OffsetCommit>) -> Command {
    Command::Commit {
        group: group(name),
        by: Committer::Nobody,
        offsets,
        rule,
        metadata_revision: 1,
        at_ms: 70,
    }
}

fn explicit(name: &str, offsets: Vec<OffsetCommit>) -> Command {
    commit(name, CommitRule::Explicit, offsets)
}

fn stored_offset(groups: &Groups, name: &str, partition: &TopicPartition) -> Option<u64> {
    groups.offsets(&group(name)).unwrap().get(partition).map(|stored| stored.offset.get())
}

/// Returns a state in which member `m` owns both partitions of `t`.
fn consuming() -> Groups {
    let mut groups = Groups::default();
    groups.apply(join("g", spec("m", &["t"]))).unwrap();
    let target = planner::due(groups.group(&group("g")).unwrap(), &topics(1, &[("t", 2)])).unwrap();
    groups.apply(Command::Assign { group: group("g"), target }).unwrap();
    let acknowledge =
        Command::Acknowledge { group: group("g"), member: member("m"), generation: 1 };
    groups.apply(acknowledge).unwrap();
    groups
}

#[test]
fn a_version_1_checkpoint_is_decoded_and_a_newer_version_is_rejected() {
    let mut groups = consuming();
    let mut commit = commit("g", CommitRule::Forward, vec![offset_commit(tp("t", 0), 5)]);
    if let Command::Commit { by, .. } = &mut commit {
        *by = Committer::Member { id: member("m"), generation: None };
    }
    groups.apply(commit).unwrap();
    let entries: BTreeMap<_, _> =
        groups.iter().map(|(name, group, offsets)| (name, (group, offsets))).collect();
    assert_eq!(Groups::decode(&storage::codec::encode(&entries)).unwrap(), groups);
    let newer = storage::codec::encode_versioned(FORMAT_VERSION + 1, &groups);
    assert_eq!(Groups::decode(&newer).unwrap_err().kind(), io::ErrorKind::Unsupported);
}

#[track_caller]
fn expect_rejected(groups: &mut Groups, command: Command) -> Error {
    let before = groups.clone();
    let error = groups.apply(command).unwrap_err();
    assert_eq!(*groups, before, "a rejected command changes nothing");
    error
}

mod a_command_to_an_unknown_group {
    use super::*;

    #[test]
    fn is_rejected_with_the_group_name() {
        let group = || group("g");
        let member = || member("m");
        let commands = [
            Command::Leave { group: group(), member: member(), at_ms: 0 },
            Command::Acknowledge { group: group(), member: member(), generation: 0 },
            Command::DeleteGroup { group: group() },
            Command::DeleteOffsets { group: group(), partitions: Partitions::new() },
            Command::Commit {
                group: group(),
                by: Committer::Member { id: member(), generation: None },
                offsets: vec![],
                rule: CommitRule::Forward,
                metadata_revision: 0,
                at_ms: 0,
            },
        ];
        for command in commands {
            let error = expect_rejected(&mut Groups::default(), command);
            assert_eq!((error.kind, &*error.message), (ErrorKind::UnknownGroup, "no group g"));
        }
    }

    #[test]
    fn is_stale_if_it_removes_an_idle_group() {
        let abandon = Command::Abandon { group: group("g"), idle_since_ms: 0 };
        assert_eq!(Groups::default().apply(abandon), Ok(Applied::Stale));
    }
}

mod offsets_are {
    use super::*;

    #[test]
    fn stored_without_a_member_and_create_the_group() {
        let mut groups = Groups::default();
        groups.apply(explicit("g", vec![offset_commit(tp("t", 1), 7)])).unwrap();
        assert_eq!(stored_offset(&groups, "g", &tp("t", 1)), Some(7));
    }

    #[test]
    fn stored_atomically() {
        let mut groups = consuming();
        let rows = vec![offset_commit(tp("t", 0), 1), offset_commit(tp("u", 0), 1)];
        let command = Command::Commit {
            group: group("g"),
            by: Committer::Member { id: member("m"), generation: Some(1) },
            offsets: rows,
            rule: CommitRule::Explicit,
            metadata_revision: 1,
            at_ms: 0,
        };
        assert_eq!(expect_rejected(&mut groups, command).kind, ErrorKind::NotOwner);
    }

    #[test]
    fn rewound_only_by_an_explicit_commit() {
        let mut groups = Groups::default();
        groups
            .apply(explicit("g", vec![offset_commit(tp("t", 0), 9), offset_commit(tp("t", 1), 9)]))
            .unwrap();
        let rows = vec![offset_commit(tp("t", 0), 8), offset_commit(tp("t", 1), 10)];
        groups.apply(commit("g", CommitRule::Forward, rows)).unwrap();
        assert_eq!(stored_offset(&groups, "g", &tp("t", 0)), Some(9));
        assert_eq!(stored_offset(&groups, "g", &tp("t", 1)), Some(10));
        groups.apply(explicit("g", vec![offset_commit(tp("t", 0), 8)])).unwrap();
        assert_eq!(stored_offset(&groups, "g", &tp("t", 0)), Some(8));
    }

    #[test]
    fn not_compared_across_topic_recreation() {
        let mut groups = Groups::default();
        groups.apply(explicit("g", vec![offset_commit(tp("t", 0), 9)])).unwrap();
        let recreated =
            OffsetCommit { topic_id: Uuid::from_u128(5), ..offset_commit(tp("t", 0), 1) };
        groups.apply(commit("g", CommitRule::Forward, vec![recreated])).unwrap();
        assert_eq!(stored_offset(&groups, "g", &tp("t", 0)), Some(1));
    }

    #[test]
    fn kept_when_their_member_leaves() {
        let mut groups = consuming();
        let by = Committer::Member { id: member("m"), generation: Some(1) };
        let Command::Commit { group, offsets, rule, metadata_revision, at_ms, .. } =
            explicit("g", vec![offset_commit(tp("t", 0), 3)])
        else {
            panic!()
        };
        let command = Command::Commit { group, by, offsets, rule, metadata_revision, at_ms };
        groups.apply(command).unwrap();
        let group = super::group("g");
        let member = member("m");
        groups.apply(Command::Leave { group, member, at_ms: 0 }).unwrap();
        assert_eq!(stored_offset(&groups, "g", &tp("t", 0)), Some(3));
    }

    #[test]
    fn deleted_unless_a_member_owns_the_partition() {
        let mut groups = consuming();
        let delete = |name: &str| Command::DeleteOffsets {
            group: group("g"),
            partitions: partitions(name, 0..1),
        };
        let error = expect_rejected(&mut groups, delete("t"));
        assert_eq!(error.kind, ErrorKind::GroupNotEmpty);
        assert_eq!(error.message, "t-0 belongs to member m");
        groups.apply(explicit("g", vec![offset_commit(tp("u", 0), 3)])).unwrap();
        groups.apply(delete("u")).unwrap();
        assert_eq!(stored_offset(&groups, "g", &tp("u", 0)), None);
    }

    #[test]
    fn rejected_with_too_much_metadata() {
        let metadata = "x".repeat(METADATA_BYTES_MAX + 1);
        let error = offsets::check(&[OffsetCommit { metadata, ..offset_commit(tp("t", 3), 0) }])
            .unwrap_err();
        assert_eq!(error.message, "t-3: metadata of 4097 bytes; the limit is 4096");
        let metadata = "x".repeat(METADATA_BYTES_MAX);
        let many = vec![OffsetCommit { metadata, ..offset_commit(tp("t", 3), 0) }; 1024];
        let error = offsets::check(&many).unwrap_err();
        assert!(error.message.ends_with("a commit has at most 4194304"), "{error}");
        assert_eq!(offsets::check(&many[..1000]), Ok(()));
    }
}

mod offsets_of_a_topic {
    use super::*;

    /// Returns a state with offset 5 of `t-0`, committed at metadata revision 1.
    fn with_one_offset() -> Groups {
        let mut groups = Groups::default();
        groups.apply(explicit("g", vec![offset_commit(tp("t", 0), 5)])).unwrap();
        groups
    }

    fn with_id(revision: u64, id: Uuid) -> Topics {
        let mut topics = topics(revision, &[("t", 1)]);
        topics.shapes.values_mut().for_each(|shape| *shape = TopicShape { id, partitions: 1 });
        topics
    }

    #[test]
    fn that_exists_are_kept() {
        assert_eq!(with_one_offset().orphans(&with_id(9, TOPIC_ID)), []);
    }

    #[test]
    fn that_was_deleted_or_recreated_are_dropped_as_orphans() {
        for metadata in [topics(1, &[]), with_id(1, Uuid::from_u128(5))] {
            let mut groups = with_one_offset();
            let orphans = groups.orphans(&metadata);
            let orphan = Orphan { group: group("g"), partition: tp("t", 0), topic_id: TOPIC_ID };
            assert_eq!(orphans, [orphan]);
            groups.apply(Command::DropOffsets { orphans }).unwrap();
            assert_eq!(stored_offset(&groups, "g", &tp("t", 0)), None);
        }
    }

    #[test]
    fn that_are_unset_are_kept_only_as_long_as_the_topic() {
        let mut groups = with_one_offset();
        let topic_id = offsets::unset_id(TOPIC_ID);
        let unset = OffsetCommit { topic_id, ..offset_commit(tp("t", 0), u64::MAX) };
        groups.apply(explicit("g", vec![unset])).unwrap();
        assert_eq!(groups.orphans(&with_id(9, TOPIC_ID)), []);
        assert_eq!(groups.orphans(&with_id(9, Uuid::from_u128(5))).len(), 1);
    }

    #[test]
    fn that_is_not_yet_in_local_metadata_are_kept() {
        assert_eq!(with_one_offset().orphans(&topics(0, &[])), []);
    }

    #[test]
    fn that_was_recreated_after_the_drop_was_proposed_are_kept() {
        let mut groups = with_one_offset();
        let orphans = groups.orphans(&topics(1, &[]));
        let recreated =
            OffsetCommit { topic_id: Uuid::from_u128(5), ..offset_commit(tp("t", 0), 1) };
        groups.apply(explicit("g", vec![recreated])).unwrap();
        groups.apply(Command::DropOffsets { orphans }).unwrap();
        assert_eq!(stored_offset(&groups, "g", &tp("t", 0)), Some(1));
    }
}

mod a_group {
    use super::*;

    #[test]
    fn with_members_is_not_deleted() {
        let error = expect_rejected(&mut consuming(), Command::DeleteGroup { group: group("g") });
        assert_eq!(error.kind, ErrorKind::GroupNotEmpty);
        assert_eq!(error.message, "the group has members: 1");
    }

    #[test]
    fn without_members_is_deleted_with_its_offsets() {
        let mut groups = Groups::default();
        groups.apply(explicit("g", vec![offset_commit(tp("t", 0), 1)])).unwrap();
        groups.apply(Command::DeleteGroup { group: group("g") }).unwrap();
        assert_eq!(groups, Groups::default());
    }

    #[test]
    fn that_is_idle_for_too_long_is_removed() {
        let mut groups = consuming();
        assert_eq!(groups.abandoned(i64::MAX, 0), []);
        let name = group("g");
        let member = member("m");
        groups.apply(Command::Leave { group: name.clone(), member, at_ms: 50 }).unwrap();
        assert_eq!(groups.abandoned(149, 100), []);
        let commands = groups.abandoned(150, 100);
        assert_eq!(commands, [Command::Abandon { group: name.clone(), idle_since_ms: 50 }]);
        // A commit at time 70 marks the group as used.
        let mut used = groups.clone();
        used.apply(explicit("g", vec![])).unwrap();
        assert_eq!(used.apply(commands[0].clone()), Ok(Applied::Stale));
        assert_eq!(groups.apply(commands[0].clone()), Ok(Applied::Done));
        assert!(groups.group(&name).is_err());
    }
}

mod beyond_the_limit {
    use super::*;

    #[test]
    fn of_groups_no_group_is_created() {
        let mut groups = Groups::default();
        for number in 0..Capacity::SMALL.groups {
            groups.apply(explicit(&format!("g{number}"), vec![])).unwrap();
        }
        for command in [explicit("x", vec![]), join("x", spec("m", &["t"]))] {
            let error = expect_rejected(&mut groups, command);
            assert_eq!(error.kind, ErrorKind::GroupFull);
            assert_eq!(error.message, "the coordinator has 1000 groups; the limit is 1000");
        }
        groups.apply(explicit("g0", vec![])).unwrap();
    }

    #[test]
    fn of_offsets_no_offset_is_stored() {
        let mut groups = Groups::default();
        let count = u32::try_from(Capacity::SMALL.offsets).unwrap();
        let rows =
            partitions("t", 0..count).into_iter().map(|partition| offset_commit(partition, 0));
        groups.apply(explicit("g", rows.collect())).unwrap();
        let error = expect_rejected(&mut groups, explicit("h", vec![offset_commit(tp("t", 0), 0)]));
        assert_eq!(error.kind, ErrorKind::GroupFull);
        let expected = "50001 committed offsets; a coordinator holds at most 50000";
        assert_eq!(error.message, expected);
        groups.apply(explicit("g", vec![offset_commit(tp("t", 0), 1)])).unwrap();
    }

    #[test]
    fn of_bytes_growth_is_rejected_and_shrinking_is_allowed() {
        let mut groups = Groups::default();
        let metadata = "x".repeat(METADATA_BYTES_MAX);
        let large_commit = |number| {
            let row =
                OffsetCommit { metadata: metadata.clone(), ..offset_commit(tp("t", number), 0) };
            explicit("g", vec![row])
        };
        let rejection = (0..).find_map(|number| groups.apply(large_commit(number)).err()).unwrap();
        assert_eq!(rejection.kind, ErrorKind::GroupFull);
        assert!(rejection.message.ends_with("the limit is 12582912"), "{rejection}");
        assert!(groups.encode().len() <= STATE_BYTES_MAX);

        let error = expect_rejected(&mut groups, join("h", large_member()));
        assert_eq!(error.kind, ErrorKind::GroupFull);
        let partitions = partitions("t", 0..10);
        groups.apply(Command::DeleteOffsets { group: group("g"), partitions }).unwrap();
        groups.apply(join("h", large_member())).unwrap();
    }

    #[test]
    fn of_bytes_a_state_with_many_small_entries_still_decodes() {
        // The codec's limit counts small integers at their full width, not at their encoded size.
        let mut groups = Groups::default();
        let join_command = |number: usize| {
            let name = format!("g{}", number / MEMBERS_MAX);
            join(&name, spec(&format!("{number}"), &[]))
        };
        let error = (0..).find_map(|number| groups.apply(join_command(number)).err()).unwrap();
        assert!(error.message.ends_with("the limit is 12582912"), "{error}");
        assert_eq!(Groups::decode(&groups.encode()).unwrap(), groups);
    }

    fn large_member() -> MemberSpec {
        let mut spec = spec("m", &["t"]);
        spec.settings.insert("k".into(), "v".repeat(4000));
        spec
    }
}
