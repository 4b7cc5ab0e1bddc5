"""A client for Ottla's HTTP API. Copy this file; it needs only Python 3.14.

    client = Client(["http://localhost:8080", "http://localhost:9080"])
    with client.producer("orders") as producer:
        producer.send({"key": "ada", "value": "tea"})
    client.consume("billing", ["orders"], print)

Threads can share a client and its producers. Retries are logged at INFO to the logger "ottla".
"""

import json
import logging
import random
import ssl
import time
from base64 import b64decode, b64encode
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from threading import Condition, Event, Thread
from typing import Any, Literal, NotRequired, Self, TypedDict, Unpack
from urllib.parse import quote, urlsplit
from uuid import uuid4

# A request with an Idempotency-Key must fit in the topic's max.message.bytes, 1 MiB by default.
BATCH_BYTES = 512 * 1024
WAIT_MS = 1000
SERVER_TIMEOUT_MS = 10_000
SILENCE_SECONDS = 15
LEAVE_SECONDS = 5
# Ottla remembers an Idempotency-Key for ten minutes, so a later retry could be stored twice.
KEYED_RETRY_SECONDS_MAX = 9 * 60
REASON_BYTES = 256
UNKNOWN_TOPIC = 40401
FENCED = 40906
# Retention removed unread records. A group loop raises this once, and continues when called again.
RECORDS_MISSED = 41601
# The session expired, the group rebalanced, or a partition moved.
REJOIN = {40403, 40905, 40907}

log = logging.getLogger("ottla")
Outcome = Literal["not_appended", "partial", "unknown"]


class NewRecord(TypedDict, total=False):
    """A record to write. Its key and value are text, bytes or any JSON value."""

    topic: str  # Only in a transaction.
    partition: int
    key: object
    value: object
    headers: Mapping[str, str] | Sequence[Mapping[str, str | None]]
    timestamp: int | str
    deliver_at: int | str


class Record(TypedDict):
    """A received record. Its key and value are text, bytes if they are not UTF-8, or None."""

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: Any
    value: Any
    headers: NotRequired[list[dict[str, str | None]]]
    delivery_count: NotRequired[int]  # Only from a queue.


class GroupOptions(TypedDict, total=False):
    stop: Event
    instance_id: str
    auto_offset_reset: Literal["earliest", "latest", "none"]
    session_timeout_ms: int
    max_records: int


class OttlaError(Exception):
    """A failed request. `outcome` covers all its attempts, and `code` is 0 if Ottla gave none."""

    def __init__(self, message: str, outcome: Outcome, retriable: bool, code: int = 0) -> None:
        super().__init__(message)
        self.outcome, self.retriable, self.code = outcome, retriable, code
        self.retry_after = 0
        self.results: list[dict[str, Any]] = []  # If records failed separately: each record's offset or error.

    def __str__(self) -> str:
        return f"{self.args[0]} (outcome: {self.outcome})"


class Reject(Exception):
    """Raised by a queue handler for a job that must not be delivered again."""


class Client:
    """Uses one node of a cluster at a time, and moves to the next when a request fails."""

    def __init__(
        self,
        nodes: Sequence[str],
        *,
        token: str | Callable[[], str] | None = None,
        login: tuple[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        retry_seconds: float = 120,
    ) -> None:
        self._nodes = [urlsplit(node.rstrip("/")) for node in nodes]
        schemes = ["https"] if tls else ["http", "https"]
        if not nodes or any(n.scheme not in schemes or n.path or n.username or not n.hostname for n in self._nodes):
            raise ValueError(f"nodes must be a list of URLs of the form {schemes[0]}://host:port")
        self._token, self._login, self._tls, self._retry_seconds = token, login, tls, retry_seconds
        self._current = 0
        self._idle: list[deque[HTTPConnection]] = [deque() for _ in nodes]

    def producer(self, topic: str, batch_bytes: int = BATCH_BYTES) -> Producer:
        path = f"/v1/topics/{quote(topic, safe='')}/records"
        return Producer(lambda body: self._write(path, body), batch_bytes)

    def transact(self, records: Iterable[NewRecord], **fields: object) -> None:
        """Appends all the records or none. `fields` can add a `group` and its `offsets`."""
        self._write("/v1/transactions", {"records": [_encode(record) for record in records], **fields})

    def consume(
        self, group: str, topics: Sequence[str], handle: Callable[[Record], object], **options: Unpack[GroupOptions]
    ) -> None:
        """Calls `handle` at least once for each record. An exception from it ends the loop."""

        def process(records: list[Record], commit: dict[str, object]) -> None:
            for record in records:
                handle(record)
            self.request("PUT", f"/v1/groups/{quote(group, safe='')}/offsets", commit)

        self._run_member(group, topics, process, options)

    def transform(
        self, group: str, topics: Sequence[str], convert: Callable[[Record], Iterable[NewRecord]],
        **options: Unpack[GroupOptions],
    ) -> None:
        """Stores the output of each record exactly once, although `convert` may see it again."""

        def process(records: list[Record], commit: dict[str, object]) -> None:
            self.transact([new for record in records for new in convert(record)], group=group, **commit)

        self._run_member(group, topics, process, options)

    def work(
        self, queue: str, handle: Callable[[Record], object], *, stop: Event | None = None, lock_ms: int = 30_000
    ) -> None:
        """Calls `handle` for one job at a time. If it raises, the queue delivers the job again."""
        path = f"/v1/queues/{quote(queue, safe='')}"
        while not (stop and stop.is_set()):
            for job in self.request("POST", f"{path}/receive", {"wait_ms": WAIT_MS, "lock_ms": lock_ms})["records"]:
                name = f"job {job['topic']}/{job['partition']}/{job['offset']}"
                body: dict[str, object] = {"receipts": [job["receipt"]]}
                try:
                    with self._renewing(f"{path}/extend", {**body, "lock_ms": lock_ms}, lock_ms):
                        handle(_decode(job))
                    action = "ack"
                except Reject as reason:
                    action, body["reason"] = "reject", str(reason).encode()[:REASON_BYTES].decode(errors="ignore")
                except Exception:
                    log.exception("%s failed", name)
                    action = "release"
                if self.request("POST", f"{path}/{action}", body)["results"] != ["ok"]:
                    log.warning("%s lost its lock before the %s", name, action)

    def request(
        self, method: str, path: str, body: object = None, *, key: str | None = None, retry_seconds: float | None = None
    ) -> Any:
        """Returns the JSON response. The request must be safe to repeat, or have a unique `key`."""
        data = body if body is None or isinstance(body, bytes) else _json(body)
        seconds = self._retry_seconds if retry_seconds is None else retry_seconds
        deadline = time.monotonic() + (min(seconds, KEYED_RETRY_SECONDS_MAX) if key else seconds)
        backoff, may_have_appended = 0.05, False
        while True:
            node = self._current
            try:
                return self._attempt(node, method, path, data, key)
            except OttlaError as error:
                if may_have_appended:  # An earlier attempt may have succeeded although this one was refused.
                    error.outcome = "unknown"
                may_have_appended = error.outcome != "not_appended"
                if error.retriable:
                    self._current = (node + 1) % len(self._nodes)
                pause = max(error.retry_after, backoff * random.uniform(0.5, 1))
                if not error.retriable or time.monotonic() + pause > deadline:
                    raise
                log.info("retrying %s %s: %s", method, path, error)
            time.sleep(pause)
            backoff = min(2 * backoff, 1)

    def close(self) -> None:
        """Closes the idle connections."""
        for idle in self._idle:
            while idle:
                idle.pop().close()

    def _write(self, path: str, body: object) -> None:
        self.request("POST", f"{path}?timeout_ms={SERVER_TIMEOUT_MS}", body, key=str(uuid4()))

    def _run_member(
        self, group: str, topics: Sequence[str], process: Callable[[list[Record], dict[str, object]], None],
        options: GroupOptions,
    ) -> None:
        stop, max_records = options.pop("stop", Event()), options.pop("max_records", 100)
        # With an instance id, a repeated join replaces the member of the earlier one.
        join = {"topics": topics, "instance_id": str(uuid4()), "auto_commit": False, **options}
        # Only a delayed join of this loop can fence an id that no other process knows.
        rejoin = REJOIN if "instance_id" in options else REJOIN | {FENCED}
        members, member = f"/v1/groups/{quote(group, safe='')}/members", None
        last_code = 0
        try:
            while not stop.is_set():
                joined = self.request("POST", members, join)
                if "unknown_topics" in joined:
                    log.warning("waiting for topics that do not exist: %s", joined["unknown_topics"])
                member = f"{members}/{quote(joined['member_id'], safe='')}"
                poll = f"{joined['next']}&wait_ms={WAIT_MS}&max_records={max_records}"
                try:
                    while not stop.is_set():
                        # A retry has the same URL, which makes the server repeat a lost response.
                        page = self.request("GET", poll)
                        poll = page["next"]
                        if page["records"]:
                            with self._renewing(f"{member}/heartbeat", {}, joined["session_timeout_ms"]):
                                process(list(map(_decode, page["records"])), _commit(joined["member_id"], page))
                            last_code = 0
                except OttlaError as error:
                    # A recreated input topic fails one commit. A missing output topic fails all.
                    may_be_recreated = error.code == UNKNOWN_TOPIC and last_code != UNKNOWN_TOPIC
                    if error.code not in rejoin and not may_be_recreated:
                        raise
                    last_code = error.code
                    log.warning("rejoining %s at its committed offsets: %s", group, error)
        finally:
            if member:
                with suppress(OttlaError):  # The member also leaves when its session expires.
                    self.request("DELETE", member, retry_seconds=LEAVE_SECONDS)

    @contextmanager
    def _renewing(self, path: str, body: object, lifetime_ms: int) -> Iterator[None]:
        """Keeps a session or a lock alive. If that fails, the commit or the ack reports it."""
        done, seconds = Event(), lifetime_ms / 1000

        def renew() -> None:
            while not done.wait(seconds / 3):
                with suppress(OttlaError):
                    self.request("POST", path, body, retry_seconds=seconds)

        Thread(target=renew, daemon=True).start()
        try:
            yield
        finally:
            done.set()

    def _attempt(self, node: int, method: str, path: str, data: bytes | None, key: str | None) -> Any:
        headers = {"Accept": "application/json", "Content-Type": "application/json"}
        if key:
            headers["Idempotency-Key"] = key
        if self._token:
            headers["Authorization"] = f"Bearer {self._token() if callable(self._token) else self._token}"
        elif self._login:
            headers["Authorization"] = f"Basic {b64encode(':'.join(self._login).encode()).decode()}"
        connection = self._connection(node)
        outcome: Outcome = "not_appended"
        try:
            if not connection.sock:
                connection.connect()
            outcome = "unknown"
            connection.request(method, path, data, headers)
            response = connection.getresponse()
            content = response.read()
        except (OSError, HTTPException) as error:
            connection.close()
            retriable = not isinstance(error, ssl.SSLCertVerificationError)
            raise OttlaError(f"{self._nodes[node].netloc}: {error}", outcome, retriable) from error
        self._idle[node].append(connection)
        try:
            body = json.loads(content)
        except ValueError:
            body = None
        if failure := _failure(response.status, body):
            with suppress(ValueError):
                failure.retry_after = int(response.getheader("Retry-After", "0"))
            raise failure
        return body

    def _connection(self, node: int) -> HTTPConnection:
        with suppress(IndexError):
            return self._idle[node].pop()
        url = self._nodes[node]
        if url.scheme == "https":
            return HTTPSConnection(url.netloc, timeout=SILENCE_SECONDS, context=self._tls)
        return HTTPConnection(url.netloc, timeout=SILENCE_SECONDS)


class Producer:
    """Writes records in order: one batch is in flight while the next one fills.

    A batch that fails for good stops the producer. The first `acknowledged` records are then
    stored, the others up to `attempted` have the error's outcome, and the rest were not sent.
    """

    def __init__(self, write: Callable[[bytes], None], batch_bytes: int) -> None:
        self.acknowledged = self.attempted = 0
        self._write, self._batch_bytes = write, batch_bytes
        self._batch: list[bytes] = []
        self._bytes = 0
        self._error: Exception | None = None
        self._changed, self._sender = Condition(), ThreadPoolExecutor(1)

    def send(self, record: NewRecord) -> None:
        """Adds a record to the next batch, and waits only if that is full."""
        data = _json(_encode(record))
        with self._changed:
            self._wait(lambda: not self._batch or self._bytes + len(data) <= self._batch_bytes)
            if not self._batch:
                self._sender.submit(self._send_batch)
            self._batch.append(data)
            self._bytes += len(data)

    def flush(self) -> None:
        """Waits until the records of all earlier calls to `send` are stored."""
        with self._changed:
            count = self.attempted + len(self._batch)
            self._wait(lambda: self.acknowledged >= count)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._sender.shutdown()
        self.flush()

    def _wait(self, condition: Callable[[], bool]) -> None:
        self._changed.wait_for(lambda: self._error or condition())
        if self._error:
            raise self._error

    def _send_batch(self) -> None:
        with self._changed:
            if self._error:
                return
            batch, self._batch, self._bytes = self._batch, [], 0
            self.attempted += len(batch)
            self._changed.notify_all()
        try:
            self._write(b'{"records":[%b]}' % b",".join(batch))
            self.acknowledged += len(batch)
        except Exception as error:  # noqa: BLE001 - The next send or flush raises it.
            log.error("the producer has stopped: %s", error)
            self._error = error
        with self._changed:
            self._changed.notify_all()


def _failure(status: int, body: Any) -> OttlaError | None:
    """Returns the error in a response, which some responses with a 2xx status have too."""
    fields = body if isinstance(body, dict) else {}
    if "unknown" in fields.get("results", []):
        return OttlaError("the queue did not confirm the change", "unknown", True)
    if status == 204 or (status < 300 and body is not None):
        return None
    outcome = fields.get("outcome", "not_appended" if 400 <= status < 500 else "unknown")
    # A response without Ottla's fields comes from a proxy, or was cut short.
    retriable = fields.get("retriable", status in (408, 429) or not 300 <= status < 500)
    message = fields.get("message", f"unexpected response with status {status}")
    error = OttlaError(message, outcome, retriable, fields.get("error_code", 0))
    error.results = fields.get("offsets", [])
    if {entry.get("outcome") for entry in error.results} == {None, "not_appended"}:
        error.outcome = "partial"
    return error


def _commit(member_id: str, page: Any) -> dict[str, object]:
    """Returns the fields that commit a poll, unless its partitions or topics have been replaced."""
    offsets = [
        {"topic": p["topic"], "topic_id": p.get("topic_id"), "partition": p["partition"], "offset": p["next_offset"]}
        for p in page["partitions"]
    ]
    return {"member_id": member_id, "generation": page["generation"], "offsets": offsets}


def _json(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, allow_nan=False).encode()


def _encode(record: NewRecord) -> dict[str, object]:
    fields = dict(record)
    for name in ("key", "value"):
        if isinstance(data := fields.get(name), bytes):
            fields |= {name: b64encode(data).decode(), f"{name}_encoding": "base64"}
    return fields


def _decode(fields: Any) -> Record:
    for name in ("key", "value"):
        if fields.pop(f"{name}_encoding", None) == "base64":
            fields[name] = b64decode(fields[name])
    record: Record = fields
    return record
