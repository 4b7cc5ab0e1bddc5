//! The pipeline against a follower whose responses the test delivers in any order. `raft/tests` and
//! the simulations run it with real followers.

use super::*;
use crate::adapter::append::tests::{batches, id};
use futures::FutureExt;
use futures::channel::{mpsc, oneshot};
use futures::stream::BoxStream;
use openraft::errors::NetworkError;
use std::sync::Mutex;
use tokio::time::advance;

use AppendReply::{Conflict, Success};

#[derive(Default)]
struct ScriptedFollower {
    window: Window,
    is_prompt: bool,
    link: Link,
    counters: RaftCounters,
    received: Mutex<Vec<Received>>,
}

struct Received {
    route: Route,
    reply: Option<oneshot::Sender<AppendReply>>,
}

impl Follower for ScriptedFollower {
    fn send(&self, _: Request, route: Route) -> BoxFuture<'_, AppendResult> {
        let (reply, response) = oneshot::channel();
        self.received.lock().unwrap().push(Received { route, reply: Some(reply) });
        response.map(|it| it.map_err(|lost| NetworkError::from_string(lost).into())).boxed()
    }

    fn window(&self) -> Option<Window> {
        Some(self.window)
    }

    fn record_reordering(&self) {}

    fn wants_prompt_commits(&self) -> bool {
        self.is_prompt
    }

    fn link(&self) -> &Link {
        &self.link
    }
}

impl ScriptedFollower {
    fn with_window(requests: u32) -> Self {
        Self { window: Window { requests, interval: Duration::ZERO }, ..Self::default() }
    }

    fn classes(&self) -> Vec<ConnectionClass> {
        self.received.lock().unwrap().iter().map(|request| request.route.class).collect()
    }

    fn count(&self) -> usize {
        self.classes().len()
    }

    /// Responds to the request with the given number, from 0. `None` loses the response.
    fn respond(&self, number: usize, response: Option<AppendReply>) {
        let reply = self.received.lock().unwrap()[number].reply.take().unwrap();
        if let Some(response) = response {
            reply.send(response).unwrap();
        }
    }
}

/// The side of openraft.
struct Leader<'a> {
    requests: mpsc::UnboundedSender<Request>,
    log_end: watch::Sender<u64>,
    responses: BoxStream<'a, StreamItem>,
    last: u64,
    committed: u64,
}

impl<'a> Leader<'a> {
    fn new(follower: &'a ScriptedFollower) -> Self {
        let (requests, receiver) = mpsc::unbounded();
        let log_end = watch::Sender::new(1);
        let responses = run(follower, receiver, log_end.subscribe(), &follower.counters).boxed();
        Self { requests, log_end, responses, last: 0, committed: 0 }
    }

    /// Offers one request for each size.
    fn append(&mut self, sizes: &[usize]) {
        for bytes in sizes {
            self.offer(&[*bytes]);
            self.last += 1;
            self.log_end.send_replace(self.last + 1);
        }
    }

    fn offer(&self, sizes: &[usize]) {
        let leader_commit = Some(id(self.committed));
        let request = Request { leader_commit, ..batches(self.last, sizes) };
        self.requests.unbounded_send(request).unwrap();
    }

    /// Runs the pipeline until it waits, and describes what it reported.
    fn poll(&mut self) -> String {
        let mut reports = Vec::new();
        while let Some(item) = self.responses.next().now_or_never() {
            reports.push(match &item {
                Some(Ok(Ok(matching))) => matching.unwrap().index.to_string(),
                Some(Ok(Err(_))) => "conflict".to_owned(),
                Some(Err(_)) => "error".to_owned(),
                None => "end".to_owned(),
            });
            if item.is_none() {
                break;
            }
        }
        reports.join(" ")
    }

    fn run_without_reports(&mut self) {
        assert_eq!(self.poll(), "");
    }
}

#[tokio::test(start_paused = true)]
async fn the_window_limits_requests_and_reordered_responses_are_reported_in_order() {
    let follower = ScriptedFollower::with_window(3);
    let mut leader = Leader::new(&follower);
    leader.append(&[10; 9]);
    leader.run_without_reports();
    follower.respond(1, Some(Success));
    leader.run_without_reports();
    assert_eq!(follower.count(), 3);
    follower.respond(0, Some(Success));
    assert_eq!(leader.poll(), "1 2");
    assert_eq!(follower.count(), 5);
}

#[tokio::test(start_paused = true)]
async fn large_requests_are_limited_by_their_bytes() {
    let follower = ScriptedFollower::with_window(1);
    let mut leader = Leader::new(&follower);
    leader.append(&[WINDOW_BYTES_MAX / 4; 6]);
    leader.run_without_reports();
    assert_eq!(follower.count(), 4);
}

#[tokio::test(start_paused = true)]
async fn requests_beyond_the_burst_are_paced() {
    let window = Window { requests: 8, interval: Duration::from_millis(5) };
    let follower = ScriptedFollower { window, ..ScriptedFollower::default() };
    let mut leader = Leader::new(&follower);
    leader.append(&[10; 20]);
    for expected in [5, 6, 7, 8, 8] {
        leader.run_without_reports();
        assert_eq!(follower.count(), expected);
        advance(window.interval).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_ends_the_stream_and_only_the_first_request_can_conflict() {
    for (responses, reports) in [
        ([Some(Success), None, Some(Success)], "1 error end"),
        ([Some(Success), Some(Conflict), Some(Success)], "1 end"),
        ([Some(Conflict), Some(Conflict), Some(Conflict)], "conflict end"),
    ] {
        let follower = ScriptedFollower::with_window(3);
        let mut leader = Leader::new(&follower);
        leader.append(&[10; 3]);
        leader.run_without_reports();
        for (number, response) in responses.into_iter().enumerate() {
            follower.respond(number, response);
        }
        assert_eq!(leader.poll(), reports);
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_update_between_entries_is_not_sent() {
    let follower = ScriptedFollower::with_window(3);
    let mut leader = Leader::new(&follower);
    leader.append(&[10]);
    leader.offer(&[]);
    leader.append(&[10]);
    leader.run_without_reports();
    follower.respond(0, Some(Success));
    assert_eq!(leader.poll(), "1");
    follower.respond(1, Some(Success));
    assert_eq!((leader.poll().as_str(), follower.count()), ("2", 2));
}

#[tokio::test(start_paused = true)]
async fn a_commit_update_delays_neither_a_response_nor_entries() {
    let follower = ScriptedFollower::with_window(2);
    let mut leader = Leader::new(&follower);
    leader.append(&[10]);
    leader.offer(&[]);
    leader.run_without_reports();
    follower.respond(0, Some(Success));
    assert_eq!(leader.poll(), "1");
    leader.append(&[10, 10]);
    leader.run_without_reports();
    assert_eq!(follower.classes(), [ConnectionClass::Data; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_update_after_records_is_left_to_the_next_heartbeat() {
    for (sizes, updates) in [(&[10][..], 0), (&[], 1)] {
        let follower = ScriptedFollower::default();
        let mut leader = Leader::new(&follower);
        leader.append(sizes);
        leader.offer(&[]);
        leader.run_without_reports();
        (0..sizes.len()).for_each(|number| follower.respond(number, Some(Success)));
        leader.poll();
        advance(100 * COMMIT_DELAY).await;
        leader.run_without_reports();
        assert_eq!(follower.count(), sizes.len() + updates);
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_update_travels_with_entries_unless_the_follower_wants_it_promptly() {
    for (is_prompt, count) in [(false, 1), (true, 2)] {
        let follower = ScriptedFollower { is_prompt, ..ScriptedFollower::default() };
        let mut leader = Leader::new(&follower);
        leader.offer(&[]);
        leader.run_without_reports();
        leader.append(&[10]);
        leader.run_without_reports();
        assert_eq!(follower.count(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_request_of_a_stream_is_sent_at_once() {
    let follower = ScriptedFollower::default();
    let mut leader = Leader::new(&follower);
    leader.offer(&[]);
    leader.requests.close_channel();
    leader.run_without_reports();
    follower.respond(0, Some(Success));
    assert_eq!(leader.poll(), "0 end");
}

#[tokio::test(start_paused = true)]
async fn live_entries_do_not_overtake_those_on_the_catch_up_connection() {
    let follower = ScriptedFollower::with_window(8);
    let mut leader = Leader { committed: 2, ..Leader::new(&follower) };
    leader.append(&[10; 3]);
    leader.run_without_reports();
    assert_eq!(follower.classes(), [ConnectionClass::CatchUp]);
    follower.respond(0, Some(Success));
    assert_eq!(leader.poll(), "1");
    assert_eq!(follower.classes()[1..], [ConnectionClass::Data; 2]);
}
