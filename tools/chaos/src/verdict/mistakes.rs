//! The mistakes that a run can find, each with its remedy.

use super::finding::FindingKind;

/// A kind of finding, and the remedy for one of its causes.
pub(crate) type Mistake = (FindingKind, &'static str);

pub(super) const RETRY_WITHOUT_KEY: Mistake = (
    FindingKind::Duplicates,
    "Give each request its own Idempotency-Key header, and send the same key and body on every \
     retry: docs/develop/http.md#retries-and-idempotence",
);
pub(super) const RETRY_WITH_NEW_KEY: Mistake = (
    FindingKind::Duplicates,
    "The retry had another Idempotency-Key, sequence number or URL path. Choose the key before the \
     first attempt, and derive it from the data if the program can restart: \
     docs/develop/http.md#retries-and-idempotence",
);
pub(super) const NO_IDEMPOTENCE: Mistake = (
    FindingKind::Duplicates,
    "Set enable.idempotence=true on the producer, and leave the retries to the client: \
     docs/concepts/guarantees.md#idempotent-producers",
);
pub(super) const SENT_AS_NEW: Mistake = (
    FindingKind::Duplicates,
    "The record was sent again as a new one, which idempotence cannot detect. Leave the retries to \
     the client, with a long delivery.timeout.ms, and use transactions across restarts: \
     docs/concepts/transactions.md",
);
pub(super) const BATCH_RETRY: Mistake = (
    FindingKind::Duplicates,
    "After one write had failed, the program or its client also repeated others as new writes. \
     Retry only the failed request, or keep the keys: docs/develop/samples.md#error-handling",
);
pub(super) const REPLAY_AFTER_RESTART: Mistake = (
    FindingKind::Duplicates,
    "The restarted program repeated earlier writes. Derive each Idempotency-Key from the data, or \
     commit the position in the input with the records: docs/concepts/transactions.md",
);
pub(super) const NO_HTTP_RETRY: Mistake = (
    FindingKind::GaveUp,
    "Retry with a backoff for longer than an outage lasts, after connection errors and retriable \
     errors, also those of single records, and finish the retries before exiting. An \
     Idempotency-Key makes them safe: docs/develop/http.md#retries-and-idempotence",
);
pub(super) const NO_KAFKA_RETRY: Mistake = (
    FindingKind::GaveUp,
    "Let the producer retry for longer than an outage lasts, check the result of each send, and \
     flush before exiting: docs/develop/kafka.md#leader-changes",
);
pub(super) const WEAK_ACKS: Mistake = (
    FindingKind::GaveUp,
    "The program did not wait for a majority of the replicas. Use acks=all with Kafka clients, and \
     the default acks over HTTP: docs/concepts/guarantees.md#durability",
);
pub(super) const REUSED_TOKEN: Mistake = (
    FindingKind::GaveUp,
    "The write had the Idempotency-Key or sequence number of another record. Use each for one \
     request only, also across restarts, and retry that request unchanged: \
     docs/concepts/guarantees.md#idempotent-producers",
);
pub(super) const CONDITION_WITHOUT_KEY: Mistake = (
    FindingKind::FalseConflict,
    "The retry got 412 because the first attempt was stored. Send both headers: the condition \
     (If-Match or If-None-Match), and an Idempotency-Key that is the same on every retry. A \
     transaction with conditions needs the key too: docs/develop/http.md#retries-and-idempotence",
);
pub(super) const UNCONFIRMED_POLL: Mistake = (
    FindingKind::Skipped,
    "Join without at_most_once, and pass the `delivery` of the last response in polls and commits, \
     so that a lost response is repeated: docs/develop/http-consumers.md#redelivery",
);
pub(super) const COMMIT_TOO_FAR: Mistake = (
    FindingKind::Skipped,
    "Commit the offset after the last record that the program has processed, and resume from there \
     after an error. If the program skips on purpose, pass --allow skipped: \
     docs/concepts/consumer-groups.md",
);
pub(super) const RESUMED_TOO_LATE: Mistake = (
    FindingKind::Skipped,
    "Continue at the offset after the last record that arrived, or with Last-Event-ID, also after \
     an error. If the program skips on purpose, pass --allow skipped: docs/develop/http.md#reading",
);
pub(super) const ONE_ADDRESS: Mistake = (
    FindingKind::OneAddress,
    "Try the next address in OTTLA_URLS after a failure. If the program runs behind a load \
     balancer, test it with OTTLA_URL: docs/develop/chaos.md#connecting",
);
pub(super) const STALLED: Mistake = (
    FindingKind::Stalled,
    "Give each request a timeout, limit the backoff, and make sure that an error cannot end a \
     worker silently. If this wait is intended, raise --stall-after.",
);
pub(super) const EXITED: Mistake = (
    FindingKind::Exited,
    "Its output is in program.log. Connection errors, timeouts and retriable errors are normal \
     during a failover, so retry them: docs/concepts/guarantees.md#write-outcomes",
);
pub(super) const EXITED_WITHOUT_FAULT: Mistake =
    (FindingKind::Exited, "Its output is in program.log.");
pub(crate) const CHECK_FAILED: Mistake = (FindingKind::CheckFailed, "Its output is in check.log.");
pub(super) const LOST: Mistake =
    (FindingKind::Lost, "This is a bug in Ottla. Please report it with the report's directory.");
pub(super) const NOT_DEDUPLICATED: Mistake = (
    FindingKind::NotDeduplicated,
    "This is a bug in Ottla, unless the retry came after the idempotency window: \
     docs/reference/limits.md#records-and-producers",
);
pub(super) const RETRY_REFUSED: Mistake = (FindingKind::RetryRefused, NOT_DEDUPLICATED.1);
pub(crate) const CLUSTER_FAILED: Mistake = (
    FindingKind::ClusterFailed,
    "The logs of the nodes are in the report's directory. This is a bug in Ottla, unless the \
     machine ran out of disk space or memory, or another process stopped a node.",
);
