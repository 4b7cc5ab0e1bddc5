//! Runs the scripts in `cases/`. A case is a paragraph: its replicas, `----`, and the expected
//! output. `UPDATE_REFERENCE=1` rewrites that output.

use super::advice::Context;
use super::diagnose::describe;
use super::plan::{Answer, Cut, Facts, Step, check_invariants, plan};
use super::sources::{fits_end, is_same_entry, is_source};
use raft::peer_log::{Report, Running};
use raft::{Difference, Differences, Flaw, Member, NodeId, Side, Subject};
use std::ops::Range;
use storage::damage::{Hole, LostTail, Outline};
use storage::{Index, Offset, Position, Term};

/// One line of a script, which consists of words and `name=value` pairs.
pub(super) struct Line<'a>(&'a str);

impl Line<'_> {
    pub(super) fn has(&self, word: &str) -> bool {
        self.0.split(' ').any(|token| token == word)
    }

    /// Returns the numbers in each value of `name`.
    fn all(&self, name: &str) -> impl Iterator<Item = Vec<u64>> {
        let values =
            self.0.split(' ').filter_map(move |token| token.strip_prefix(name)?.strip_prefix('='));
        values.map(|value| {
            value.split(['.', ':', ',']).filter_map(|number| number.parse().ok()).collect()
        })
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.all(name).next()?.pop()
    }

    pub(super) fn ranges(&self, name: &str) -> impl Iterator<Item = Range<u64>> {
        self.all(name).map(|bounds| bounds[0]..bounds.get(1).copied().unwrap_or(u64::MAX))
    }

    fn position(&self, name: &str) -> Option<Position> {
        self.ranges(name)
            .next()
            .map(|pair| Position::new(Term::new(pair.start), Index::new(pair.end)))
    }

    fn outline(&self) -> Outline {
        let tail = self.ranges("tail").next().map(|Range { start, end }| LostTail {
            from: Index::new(start),
            offset: Offset::new(10 * start),
            durable: Index::new(end),
        });
        let terms =
            self.ranges("term").map(|pair| (Term::new(pair.start), Index::new(pair.end))).collect();
        Outline { purged: self.position("purged"), terms, tail }
    }
}

/// Checks the cases of a file. `run` gets the first line of a case, and the others.
pub(super) fn check(file: &str, run: impl Fn(&Line<'_>, &[Line<'_>]) -> String) {
    let path = format!("{}/src/repair/cases/{file}", env!("CARGO_MANIFEST_DIR"));
    let expected = std::fs::read_to_string(&path).unwrap();
    let answer = |case: &str| {
        let Some((input, _)) = case.split_once("----") else { return case.to_owned() };
        let lines: Vec<_> = input.lines().filter(|it| !it.starts_with('#')).map(Line).collect();
        format!("{input}----\n{}", run(&lines[0], &lines[1..]))
    };
    let actual =
        expected.trim_end().split("\n\n").map(answer).collect::<Vec<_>>().join("\n\n") + "\n";
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        return std::fs::write(path, actual).unwrap();
    }
    actual
        .split("\n\n")
        .zip(expected.split("\n\n"))
        .for_each(|(a, b)| assert!(a == b, "{a}\n\n{b}"));
}

/// Returns a hole in a log whose entries have ten offsets each.
fn hole(Range { start, end }: Range<u64>) -> Hole {
    let (entries, offsets) =
        (Index::new(start)..Index::new(end), Offset::new(10 * start)..Offset::new(10 * end));
    Hole {
        segment: Index::ZERO,
        entries,
        offsets,
        header: None,
        term: Term::new(1),
        later_terms: Vec::new(),
    }
}

#[test]
fn healing() {
    check("healing.txt", |own, peers| {
        let answer = |name| match (
            own.has(&format!("{name}-unasked")),
            own.has(&format!("{name}-silent")),
        ) {
            (true, _) => Answer::NotAsked,
            (_, true) => Answer::Silent,
            _ => Answer::NoSource,
        };
        let cut = if own.has("coordinator") { Cut::Anywhere } else { Cut::AtEnd };
        let mut facts = Facts {
            own: own.outline(),
            voted: Term::new(2),
            cut: if own.has("runs") { Cut::Never } else { cut },
            is_end_replaced: own.has("misfit"),
            tier: answer("tier"),
            controller: answer("controller"),
            ..Facts::default()
        };
        (facts.damage.holes, facts.damage.tail) =
            (own.ranges("hole").map(hole).collect(), facts.own.tail);
        let nodes = |word| {
            (2..).map(NodeId).zip(peers).filter(move |peer| peer.1.has(word)).map(|peer| peer.0)
        };
        facts.holders = (!own.has("new")).then(|| nodes("silent").chain(nodes("holds")).collect());
        for (node, peer) in (2..).map(NodeId).zip(peers) {
            let running = (!peer.has("stopped")).then(|| Running {
                voters: (!peer.has("learner")).then_some(peers.len() + 1),
                leads_in: peer.number("leads").map(Term::new),
                floor: peer.position("floor"),
                has_accepted_loss: peer.has("discarded"),
            });
            let report = Report { outline: peer.outline(), running };
            facts.reports.push((node, (!peer.has("silent")).then_some(report)));
        }
        let step = plan(&facts);
        assert_eq!(check_invariants(&facts, &step), Ok(()));
        let standing = describe(own.has("runs").then(|| raft::Standing::of([Flaw::Damaged])));
        let Step::Wait(awaited) = &step else { return format!("{step:?}") };
        let name = if own.has("coordinator") { "coordinator 0" } else { "t-0" };
        let (down, uploaded_end) =
            (nodes("silent").collect::<Vec<_>>(), own.number("uploaded").unwrap_or(0));
        let context = Context {
            name,
            cluster: "ID",
            down: &down,
            uploaded_end,
            is_healing_off: own.has("healing-off"),
            ..Context::default()
        };
        let advice = context.on_damage(&facts.damage, awaited);
        let consent =
            advice.command.zip(advice.loses).map(|(run, loses)| format!("\n`{run}` loses {loses}"));
        format!("{standing:?}\n{}{}", advice.reason, consent.unwrap_or_default())
    });
}

#[test]
fn sources() {
    check("sources.txt", |own, peers| {
        let members = |it: Vec<u64>| it.into_iter().map(NodeId).map(Member::initial).collect();
        let side = |nodes: Vec<u64>| {
            let is_outvoted = own.all("outvoted").any(|outvoted| outvoted == nodes);
            Side { members: members(nodes), records: 1, is_incomplete: false, is_outvoted }
        };
        let subject = own.ranges("differ").next().map_or(Subject::State, Subject::Records);
        let mut differences = Differences::default();
        differences.found.push(Difference { subject, sides: own.all("side").map(side).collect() });
        differences.condemned = members(own.all("condemned").flatten().collect());
        let is_used = |peer: &Line<'_>| {
            if let Some(position) = peer.position("entry") {
                return is_same_entry(&own.outline(), &peer.outline(), position);
            }
            if let Some((theirs, ours)) = peer.ranges("discarded").zip(own.ranges("hole")).next() {
                return fits_end(
                    &hole(ours),
                    &hole(theirs.clone()).stand_in(Index::new(theirs.start)).header,
                );
            }
            let node = NodeId(peer.number("node").unwrap());
            let pair = (
                Member { node, incarnation: peer.has("rebuilt").into() },
                Member::initial(NodeId(1)),
            );
            is_source(&differences, pair, &peer.ranges("offsets").next().unwrap())
        };
        peers
            .iter()
            .map(|it| if is_used(it) { "used" } else { "refused" })
            .collect::<Vec<_>>()
            .join(", ")
    });
}
