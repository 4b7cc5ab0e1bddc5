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
from base64 import b64decode, b64encode, urlsafe_b64encode
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from threading import Condition, Event, Thread
from typing import Any, Literal, NotRequired, Self, TypedDict, Unpack
from urllib.parse import quote, urlencode, urlsplit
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
HISTORY_PAGE_RECORDS = 1000
UNKNOWN_TOPIC = 40401
UNKNOWN_KEY = 40411
FENCED = 40906
# The condition on a partition, or on a key, does not hold.
MISMATCH = {41201, 41202}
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
    if_match: str | None  # Only in a transaction; see WriteOptions.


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
    version: NotRequired[str]  # Only from `get`.
    event_id: NotRequired[str]  # Only from `follow`.


class History(TypedDict):
    """Records of a key, oldest first. `complete` is false if the log may have lost some."""

    records: list[Record]
    version: str | None
    complete: bool


class WriteOptions(TypedDict, total=False):
    """`if_match` is a version, "*" if the key must have a value, or None if it must have none."""

    if_match: str | None
    partition: int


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


class VersionMismatch(OttlaError):
    """A write's condition does not hold. `version` is the current one, if Ottla gave it."""

    version: str | None = None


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

    def get(
        self, topic: str, key: str | bytes, *, partition: int | None = None,
        read: Literal["linearizable", "leader"] = "linearizable",
    ) -> Record | None:
        """Returns the key's newest record with its `version`, or None if the key has no value."""
        try:
            fields, version = self._call("GET", _key_url(topic, key, "", partition=partition, read=read))
        except OttlaError as error:
            if error.code == UNKNOWN_KEY:
                return None
            raise
        return _decode({**fields, "topic": topic, "version": version})

    def history(self, topic: str, key: str | bytes, *, last: int | None = None, partition: int | None = None) -> History:
        """Returns all records of the key, or only the `last` ones, with tombstones."""
        history: History = {"records": [], "version": None, "complete": True}
        records, cursor = history["records"], None
        while True:
            count = HISTORY_PAGE_RECORDS if last is None else min(HISTORY_PAGE_RECORDS, last - len(records))
            # Newest first, the read ends even if the key is written faster than it is read.
            query = {"order": "newest", "max_records": count, "from": cursor, "partition": partition}
            page = self.request("GET", _key_url(topic, key, "/records", **query))
            if cursor is None:  # The version of a later page can belong to a record that is not returned.
                history["version"] = page["version"]
            history["complete"] &= page["complete"]
            records += (_decode({**fields, "topic": topic}) for fields in page["records"])
            if (cursor := page["next"]) is None or len(records) == last:
                records.reverse()
                return history

    def put(self, topic: str, key: str | bytes, value: object, **options: Unpack[WriteOptions]) -> str:
        """Gives the key a value, and returns its new version."""
        return self.append(topic, key, [{"value": value}], **options)

    def delete(self, topic: str, key: str | bytes, **options: Unpack[WriteOptions]) -> str:
        """Appends a tombstone to the key, and returns its new version."""
        return self._write_key("DELETE", _key_url(topic, key, "", partition=options.get("partition")), None, options)

    def append(self, topic: str, key: str | bytes, records: Iterable[NewRecord], **options: Unpack[WriteOptions]) -> str:
        """Appends all the records to the key or none, and returns its new version."""
        url = _key_url(topic, key, "/records", partition=options.get("partition"))
        return self._write_key("POST", url, {"records": list(map(_encode, records))}, options)

    def append_to_partition(
        self, topic: str, partition: int, records: Iterable[NewRecord], *, if_match: int | str, topic_id: str | None = None
    ) -> int:
        """Appends only if the partition's last offset is `if_match`, and returns the new last offset."""
        url = _url(topic, f"partitions/{partition}/records", topic_id=topic_id)
        response, _ = self._write(url, {"records": list(map(_encode, records))}, headers=_condition(str(if_match)))
        return int(response["offsets"][-1]["offset"])

    def follow(
        self, topic: str, key: str | bytes, *, prefix: bool = False, offset: int | str = "earliest",
        last_event_id: str | None = None, stop: Event | None = None,
    ) -> Generator[Record]:
        """Yields each record of the key once, or of all keys that start with it, and waits for more."""
        query = {"key_prefix" if prefix else "key": _base64url(key), "key_encoding": "base64", "offset": offset}
        url, retry = _url(topic, "records", **query), None
        while not (stop and stop.is_set()):
            node = self._current
            try:
                with closing(self._events(node, url, last_event_id)) as events:
                    for event in events:
                        if stop and stop.is_set():
                            return
                        # Every connection starts by repeating its position, which is no progress.
                        if "id" not in event or event["id"] != last_event_id:
                            retry = None
                        last_event_id = event.get("id", last_event_id)
                        # An event without data is a heartbeat, or has passed the records of other keys.
                        if "data" in event and "event" not in event:
                            yield _decode({**json.loads(event["data"]), "topic": topic, "event_id": last_event_id})
            except OttlaError as error:
                retry = retry or self._retrier(f"GET {url}", self._retry_seconds)
                retry(node, error)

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
            part: list[NewRecord] = []
            written: set[tuple[str | None, bytes]] = set()
            for index, record in enumerate(records):
                output = list(convert(record))
                if any(new.keys() & {"if_match", "if_none_match"} and _key_of(new) in written for new in output):
                    # The condition was read before the earlier write, so store that and convert again.
                    self.transact(part, group=group, **_commit_of_part(commit, records[:index]))
                    part, written, output = [], set(), list(convert(record))
                part += output
                written.update(map(_key_of, output))
            self.transact(part, group=group, **commit)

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
        return self._call(method, path, body, {"Idempotency-Key": key} if key else {}, retry_seconds)[0]

    def close(self) -> None:
        """Closes the idle connections."""
        for idle in self._idle:
            while idle:
                idle.pop().close()

    def _call(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] = {}, retry_seconds: float | None = None
    ) -> tuple[Any, str]:
        """Returns the JSON response, and the version in its ETag."""
        data = body if body is None or isinstance(body, bytes) else _json(body)
        seconds = self._retry_seconds if retry_seconds is None else retry_seconds
        if "Idempotency-Key" in headers:
            seconds = min(seconds, KEYED_RETRY_SECONDS_MAX)
        retry, may_have_appended = self._retrier(f"{method} {path}", seconds), False
        while True:
            node = self._current
            try:
                return self._attempt(node, method, path, data, headers)
            except OttlaError as error:
                if may_have_appended:  # An earlier attempt may have succeeded although this one was refused.
                    error.outcome = "unknown"
                may_have_appended = error.outcome != "not_appended"
                retry(node, error)

    def _retrier(self, name: str, seconds: float) -> Callable[[int, OttlaError], None]:
        """Returns a function that prepares the attempt after a node's error, or raises the error."""
        deadline, backoff = time.monotonic() + seconds, 0.05

        def retry(node: int, error: OttlaError) -> None:
            nonlocal backoff
            if error.retriable:
                self._current = (node + 1) % len(self._nodes)
            pause = max(error.retry_after, backoff * random.uniform(0.5, 1))
            if not error.retriable or time.monotonic() + pause > deadline:
                raise error
            log.info("retrying %s: %s", name, error)
            time.sleep(pause)
            backoff = min(2 * backoff, 1)

        return retry

    def _write(self, url: str, body: object, method: str = "POST", headers: Mapping[str, str] = {}) -> tuple[Any, str]:
        url += f"{'&' if '?' in url else '?'}timeout_ms={SERVER_TIMEOUT_MS}"
        return self._call(method, url, body, {**headers, "Idempotency-Key": str(uuid4())})

    def _write_key(self, method: str, url: str, body: object, options: WriteOptions) -> str:
        # A misspelt condition must not make the write unconditional.
        if unknown := options.keys() - WriteOptions.__optional_keys__:
            raise TypeError(f"unknown options: {sorted(unknown)}")
        return self._write(url, body, method, _condition(options["if_match"]) if "if_match" in options else {})[1]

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

    def _attempt(self, node: int, method: str, path: str, data: bytes | None, headers: Mapping[str, str]) -> tuple[Any, str]:
        with self._exchange(node, method, path, data, headers) as response:
            content = response.read()
        # A proxy that compresses the response marks its ETag as weak.
        return _parse(response, content), response.getheader("ETag", "").removeprefix("W/").strip('"')

    def _events(self, node: int, url: str, last_event_id: str | None) -> Generator[dict[str, str]]:
        """Yields the fields of each server-sent event. The end of the stream raises an error."""
        headers = {"Accept": "text/event-stream"} | ({"Last-Event-ID": last_event_id} if last_event_id else {})
        with self._exchange(node, "GET", url, None, headers) as response:
            if response.status != 200:
                _parse(response, response.read())
            event: dict[str, str] = {}
            for line in response:
                if not line.endswith(b"\n"):  # The connection broke, possibly inside a character.
                    break
                if text := line.decode().rstrip("\r\n"):
                    name, _, value = text.partition(":")
                    event[name] = value.removeprefix(" ")
                elif event.get("event") == "error" and (error := _failure(500, json.loads(event["data"]))):
                    raise error
                elif event.get("event") == "end":
                    break
                else:
                    yield event
                    event = {}
            raise OttlaError(f"{self._nodes[node].netloc}: the stream has ended", "not_appended", True)

    @contextmanager
    def _exchange(
        self, node: int, method: str, path: str, data: bytes | None, extra_headers: Mapping[str, str]
    ) -> Iterator[HTTPResponse]:
        """Sends a request. The block must read the whole response, or raise."""
        headers = {"Accept": "application/json", "Content-Type": "application/json", **extra_headers}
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
            with connection.getresponse() as response:
                yield response
        except BaseException as error:
            connection.close()
            if not isinstance(error, OSError | HTTPException):
                raise
            retriable = not isinstance(error, ssl.SSLCertVerificationError)
            raise OttlaError(f"{self._nodes[node].netloc}: {error}", outcome, retriable) from error
        self._idle[node].append(connection)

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

    def __init__(self, write: Callable[[bytes], object], batch_bytes: int) -> None:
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


def _url(topic: str, resource: str, **query: object) -> str:
    parameters = urlencode({name: value for name, value in query.items() if value is not None})
    return f"/v1/topics/{quote(topic, safe='')}/{resource}?{parameters}".removesuffix("?")


def _key_url(topic: str, key: str | bytes, suffix: str, **query: object) -> str:
    return _url(topic, f"keys/{_base64url(key)}{suffix}", key_encoding="base64", **query)


def _base64url(key: str | bytes) -> str:
    """Returns a key in a form that proxies leave alone. They rewrite "/", "%", "." and ".."."""
    return urlsafe_b64encode(key.encode() if isinstance(key, str) else key).decode().rstrip("=") or "="


def _condition(version: str | None) -> dict[str, str]:
    if version is None:
        return {"If-None-Match": "*"}
    return {"If-Match": "*" if version == "*" else f'"{version}"'}


def _parse(response: HTTPResponse, content: bytes) -> Any:
    """Returns the JSON of a response, or raises its error."""
    try:
        body = json.loads(content)
    except ValueError:
        body = None
    if failure := _failure(response.status, body):
        with suppress(ValueError):
            failure.retry_after = int(response.getheader("Retry-After", "0"))
        raise failure
    return body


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
    code = fields.get("error_code", 0)
    error = (VersionMismatch if code in MISMATCH else OttlaError)(message, outcome, retriable, code)
    if isinstance(error, VersionMismatch):
        end = fields.get("high_watermark")
        error.version = fields.get("version", None if end is None else str(end - 1))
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


def _commit_of_part(commit: dict[str, Any], records: list[Record]) -> dict[str, object]:
    """Returns the fields that commit only the first `records` of a poll."""
    ends = {(record["topic"], record["partition"]): record["offset"] + 1 for record in records}
    offsets = [{**p, "offset": end} for p in commit["offsets"] if (end := ends.get((p["topic"], p["partition"])))]
    return {**commit, "offsets": offsets}


def _key_of(record: NewRecord) -> tuple[str | None, bytes]:
    """Returns a record's topic and key, in a form in which equal keys are equal."""
    key = record.get("key")
    if not isinstance(key, str | bytes):
        key = json.dumps(key, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    return record.get("topic"), key.encode() if isinstance(key, str) else key


def _json(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, allow_nan=False).encode()


def _encode(record: NewRecord) -> dict[str, object]:
    fields = dict(record)
    if fields.get("if_match", "") is None:
        del fields["if_match"]
        fields["if_none_match"] = "*"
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
