//! The heartbeats and progress reports of copy sessions. Only the controller has them, and only in
//! memory.

use protocol::api::{
    CopyKind, CopyState, MirrorReport, MirrorRound, MirrorState, MirrorView, RoundState,
    TopicReport,
};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, Origin};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The number of sessions whose heartbeats are tracked.
const SESSIONS_MAX: usize = 256;
/// How long a session's errors about topics that it has not claimed are shown after its last
/// heartbeat.
const UNCLAIMED_ERROR_TTL: Duration = Duration::from_secs(10);

/// How long a promotion keeps a mirror from beginning a round.
const STOP_DURATION: Duration = Duration::from_secs(5);

/// The sessions from which the controller has received heartbeats in one term.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    term: u64,
    /// When this controller first used the table. A session without heartbeats expires relative to
    /// this time.
    since: Option<Instant>,
    by_id: BTreeMap<Uuid, Session>,
}

#[derive(Debug)]
struct Session {
    heartbeats: u64,
    last_heartbeat: Instant,
    /// The last report, with the time of its arrival.
    report: Option<(Instant, MirrorReport)>,
    round: MirrorRound,
    rounds_begun: u64,
    stopped_until: Instant,
}

impl Sessions {
    /// Forgets the heartbeats of an earlier term: another controller may have received later ones.
    pub(super) fn enter_term(&mut self, term: u64, now: Instant) {
        if self.term != term || self.since.is_none() {
            *self = Self { term, since: Some(now), by_id: BTreeMap::new() };
        }
    }

    /// Records a heartbeat.
    pub(super) fn record_heartbeat(
        &mut self,
        image: &Image,
        session: Uuid,
        report: Option<MirrorReport>,
        now: Instant,
    ) -> Result<(), Error> {
        if self.by_id.len() >= SESSIONS_MAX && !self.by_id.contains_key(&session) {
            let guarded = image.origins().iter().filter(|(_, origin)| origin.is_guarded());
            let in_use: BTreeSet<Uuid> = guarded.map(|(_, origin)| origin.session).collect();
            // Sessions without topics go first, then the one that has been silent for longest.
            let evictable =
                self.by_id.iter().min_by_key(|(id, it)| (in_use.contains(id), it.last_heartbeat));
            match evictable {
                Some((id, session))
                    if !in_use.contains(id)
                        || now - session.last_heartbeat > super::TIMEOUT_MAX =>
                {
                    let id = *id;
                    self.by_id.remove(&id);
                }
                Some(_) | None => {
                    let message = format!("{SESSIONS_MAX} mirrors and restores are running");
                    return Err(Error::new(ErrorKind::Busy, message));
                }
            }
        }
        let new = Session {
            heartbeats: 0,
            last_heartbeat: now,
            report: None,
            round: MirrorRound::default(),
            rounds_begun: 0,
            stopped_until: now,
        };
        let entry = self.by_id.entry(session).or_insert(new);
        (entry.heartbeats, entry.last_heartbeat) = (entry.heartbeats + 1, now);
        if let Some(report) = report {
            entry.report = Some((now, report));
        }
        Ok(())
    }

    /// Records the state of a session's round, which counts as a heartbeat.
    pub(super) fn record_round(
        &mut self,
        image: &Image,
        id: Uuid,
        round: MirrorRound,
        now: Instant,
    ) -> Result<(), Error> {
        self.record_heartbeat(image, id, None, now)?;
        let Some(session) = self.by_id.get_mut(&id) else { return Ok(()) };
        if round.state == RoundState::Writing && session.round.state != RoundState::Writing {
            if now < session.stopped_until {
                return Err(Error::new(ErrorKind::IllegalState, "a promotion is in progress"));
            }
            session.rounds_begun += 1;
        }
        session.round = round;
        Ok(())
    }

    /// Returns a session's last round and the number that it has begun.
    pub(super) fn round(&mut self, id: Uuid, stops: bool, now: Instant) -> (MirrorRound, u64) {
        let Some(session) = self.by_id.get_mut(&id) else { return Default::default() };
        if stops {
            session.stopped_until = now + STOP_DURATION;
        }
        (session.round.clone(), session.rounds_begun)
    }

    /// Returns how many heartbeats a session has sent, and when it expires without another.
    pub(super) fn lease(&self, origin: &Origin, now: Instant) -> (u64, Instant) {
        let timeout = Duration::from_millis(origin.session_timeout_ms.into());
        match self.by_id.get(&origin.session) {
            Some(session) => (session.heartbeats, session.last_heartbeat + timeout),
            None => (0, self.since.unwrap_or(now) + timeout),
        }
    }

    /// Returns the status of every mirrored topic, and of the topics that a running mirror refuses.
    pub(super) fn mirrors(&self, image: &Image, now: Instant) -> Vec<MirrorView> {
        let mut reported: BTreeMap<(Uuid, &str), &TopicReport> = BTreeMap::new();
        for (id, session) in &self.by_id {
            let topics = session.report.iter().flat_map(|(_, report)| &report.topics);
            reported.extend(topics.map(|topic| ((*id, topic.topic.as_str()), topic)));
        }
        let mut views = BTreeMap::new();
        for (id, origin) in image.origins().iter().filter(|(_, it)| it.kind == CopyKind::Mirror) {
            if let Some((name, _)) = image.topic_of(id) {
                let topic = reported.get(&(origin.session, name.as_str())).copied();
                views.insert(name.as_str(), self.view(name.as_str(), origin, topic, now));
            }
        }
        for ((session, name), topic) in reported {
            let last_heartbeat = self.by_id.get(&session).map(|session| session.last_heartbeat);
            if topic.error.is_none()
                || last_heartbeat
                    .is_none_or(|last_heartbeat| now - last_heartbeat > UNCLAIMED_ERROR_TTL)
            {
                continue;
            }
            let view = views.entry(name).or_insert_with(|| empty_view(name, MirrorState::Stopped));
            if matches!(MirrorState::of(view), MirrorState::Stopped | MirrorState::Written) {
                MirrorState::Failing.name().clone_into(&mut view.state);
                view.error.clone_from(&topic.error);
            }
        }
        views.into_values().collect()
    }

    fn view(
        &self,
        name: &str,
        origin: &Origin,
        topic: Option<&TopicReport>,
        now: Instant,
    ) -> MirrorView {
        let session = self.by_id.get(&origin.session).filter(|_| origin.is_guarded());
        let report =
            session.and_then(|it| it.report.as_ref()).map(|(at, report)| (now - *at, report));
        let error = report.and_then(|(_, report)| {
            topic.and_then(|topic| topic.error.clone()).or_else(|| report.error.clone())
        });
        let state = match origin.state {
            CopyState::Claimed if now >= self.lease(origin, now).1 => MirrorState::Stopped,
            CopyState::Claimed if error.is_some() => MirrorState::Failing,
            CopyState::Claimed => MirrorState::Mirroring,
            CopyState::Released => MirrorState::Stopped,
            CopyState::Written => MirrorState::Written,
            CopyState::Promoted => MirrorState::Promoted,
        };
        let mut view = empty_view(name, state);
        view.source_cluster_id = Some(origin.source_cluster);
        if let Some((age, report)) = report {
            let seconds = |ms| (Duration::from_millis(ms) + age).as_secs_f64();
            view.lag_records = Some(topic.map_or(0, |topic| topic.lag_records));
            view.lag_seconds = Some(seconds(topic.map_or(report.lag_ms, |topic| topic.lag_ms)));
            view.offsets_lag_seconds = Some(seconds(report.offsets_lag_ms));
            view.missed_records = topic.map_or(0, |topic| topic.missed_records);
            view.error = error;
        }
        view
    }
}

fn empty_view(topic: &str, state: MirrorState) -> MirrorView {
    MirrorView {
        topic: topic.to_owned(),
        state: state.name().to_owned(),
        source_cluster_id: None,
        lag_records: None,
        lag_seconds: None,
        offsets_lag_seconds: None,
        missed_records: 0,
        error: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::TopicName;
    use raft::NodeId;
    use server_core::metadata::Command;

    const SESSION: Uuid = Uuid::from_u128(1);

    fn image() -> Image {
        let mut image = Image::with_brokers(1);
        let origin = Origin {
            kind: CopyKind::Mirror,
            state: CopyState::Claimed,
            session: SESSION,
            session_timeout_ms: 5000,
            source_cluster: Uuid::nil(),
            source_topic: Uuid::nil(),
            epochs: BTreeMap::new(),
        };
        let create = Command::CreateCopy {
            name: TopicName::new("t").unwrap(),
            id: Uuid::nil(),
            placed_at: image.revision(),
            placement: vec![vec![NodeId(1)]],
            settings: BTreeMap::new(),
            origin,
        };
        image.apply(create).unwrap();
        image
    }

    #[test]
    fn the_lag_grows_while_a_mirror_is_silent() {
        let image = image();
        let start = Instant::now();
        let mut sessions = Sessions::default();
        sessions.enter_term(1, start);
        let report = MirrorReport { lag_ms: 500, ..MirrorReport::default() };
        sessions.record_heartbeat(&image, SESSION, Some(report), start).unwrap();
        let status = |sessions: &Sessions, seconds| {
            let view = sessions.mirrors(&image, start + Duration::from_secs(seconds)).remove(0);
            (view.state, view.lag_seconds)
        };
        assert_eq!(status(&sessions, 1), ("mirroring".to_owned(), Some(1.5)));
        assert_eq!(status(&sessions, 60), ("stopped".to_owned(), Some(60.5)));

        // A new controller grants a whole timeout, and does not know the lag.
        sessions.enter_term(2, start + Duration::from_mins(1));
        assert_eq!(status(&sessions, 64), ("mirroring".to_owned(), None));
        assert_eq!(status(&sessions, 65), ("stopped".to_owned(), None));
    }

    #[test]
    fn sessions_without_topics_do_not_displace_a_mirror() {
        let image = image();
        let now = Instant::now();
        let mut sessions = Sessions::default();
        sessions.enter_term(1, now);
        sessions.record_heartbeat(&image, SESSION, None, now).unwrap();
        for id in 2..1000 {
            let later = now + Duration::from_secs(1);
            sessions.record_heartbeat(&image, Uuid::from_u128(id), None, later).unwrap();
        }
        assert_eq!(sessions.by_id.len(), SESSIONS_MAX);
        assert!(sessions.by_id.contains_key(&SESSION));
    }
}
