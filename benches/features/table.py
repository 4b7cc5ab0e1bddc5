"""The rows. Those whose names start alike form a section, and share their clusters and inputs."""

from collections.abc import Callable

from demo_cluster import BATCHES

from . import (
    admin,
    groups,
    keys,
    nodes,
    orders,
    queues,
    readers,
    reads,
    schemas,
    storage,
    writes,
)
from .cluster import NDJSON, V2_BINARY, V2_JSON
from .readers import Reader
from .rows import Measure, Row, Side, side
from .trial import Trial

# The small inputs of most rows.
RECORDS = 5000
REQUESTS = 20
PARTITIONS = 20
VERSIONS = 20

OFFSET_READ = side(reads.positions, reads.seek_over_http, keys.LOOKUPS, by_time=False).named("a read by offset")
HISTORY = side(keys.history).on(partitions=1)
KAFKA_WRITE = side(writes.bulk, writes.kafka).named("Kafka produce")
JSON_WRITE = side(writes.bulk, writes.http_json).named("HTTP produce of JSON")
COMMAND_WRITE = side(writes.bulk, writes.command()).named("`ottla produce` of lines")
SINGLE_WRITE = side(writes.single, writes.http_json).named("HTTP produce of one JSON record")
KAFKA_READ = side(reads.backlog, readers.kafka()).named("Kafka fetch")
JSON_READ = side(reads.backlog, readers.pages()).named("HTTP fetch of JSON")
COMMAND_READ = side(reads.backlog, readers.command()).named("`ottla consume`")
POLL_READ = side(reads.backlog, readers.polls()).named("group polls")
TEXT_SEARCH = side(reads.search, "disputed", contains="disputed").named("HTTP search by text")
QUEUE_WORK = side(queues.work, queues.http_worker(queues.RECEIVE_MAX)).named("HTTP receive and ack of 1,000")
TEN = f"&max_records={reads.PAGE_RECORDS}"
LANGUAGES = {"avro": "AVRO", "protobuf": "PROTOBUF", "json-schema": "JSON"}
ADMINS: dict[str, admin.Interface] = {"v3": admin.V3, "kafka": admin.Kafka}


def compressed(name: str, size: int, plain: Side, codec: str, target: float | None = None) -> Row:
    return Row(name, size, plain.on(codec=codec), plain.on(codec="none").named("the same, uncompressed"), target)


def secured(name: str, size: int, plain: Side) -> Row:
    return Row(name, size, plain.on(tls=True), plain.on(tls=False).named("the same, without TLS and password"))


def growth(name: str, size: int, measured: Side, few: int, what: str, measure: Measure = "cpu") -> Row:
    return Row(name, size, measured, measured.sized(few).named(f"the same with {few} {what}"), measure=measure)


def live(name: str, reader: Reader, target: float | None = None) -> Row:
    delivery = side(reads.live, reader).on(nodes=3)
    return Row(name, 10, delivery.on(partitions=240), delivery.on(partitions=6).named("the same on 6 partitions"), target)


def by_time(name: str, seeker: reads.Seeker, lookups: int, baseline: str, target: float | None = None) -> Row:
    by_offset = side(reads.positions, seeker, lookups, by_time=False).named(baseline)
    return Row(name, 4 * RECORDS, side(reads.positions, seeker, lookups, by_time=True), by_offset, target)


def decoding_search(name: str, status: str, target: float) -> Row:
    command = side(reads.search_by_command, status, "--decode", "--field", f"status={status}", language="AVRO")
    http = side(reads.search, status, "AVRO", json=f"/status={status}", decode="schema").named("the same search over HTTP")
    return Row(name, 2 * RECORDS, command.on(codec="zstd"), http.on(codec="zstd"), target)


def transaction(name: str, spread: Callable[[Trial, bool], None], partitions: int) -> Row:
    plain = side(spread, False).on(partitions=partitions).named("the same write without a transaction")
    return Row(name, 5, side(spread, True).on(partitions=partitions), plain)


def with_record_bytes(name: str, size: int, record_bytes: int) -> Row:
    return Row(name, size, COMMAND_WRITE.on(record_bytes=record_bytes), KAFKA_WRITE.on(record_bytes=record_bytes))


def command_write(name: str, *flags: str, write_input: writes.InputWriter = writes.write_lines) -> Row:
    return Row(name, RECORDS, side(writes.bulk, writes.command(*flags, write_input=write_input)), COMMAND_WRITE)


def administration(name: str, operation: Callable[[Trial, admin.Interface], None], what: str) -> list[Row]:
    native = side(operation, admin.Native).named("the native API")
    others = [Row(f"{name}-{suffix}", PARTITIONS, side(operation, interface), native) for suffix, interface in ADMINS.items()]
    # Against one request, a command would show only the cost of starting a process.
    command = growth(f"{name}-cli", PARTITIONS, side(operation, admin.Command), 10, what)
    return [growth(f"{name}-http", PARTITIONS, native, 10, what), *others, command]


ROWS = [
    # Records in batches of 1,000.
    Row("write/kafka", RECORDS, KAFKA_WRITE, side(writes.bulk, writes.http_batches).named("HTTP produce of raw batches")),
    Row("write/http-json", RECORDS, JSON_WRITE, KAFKA_WRITE),
    Row("write/http-ndjson", RECORDS, side(writes.bulk, writes.http_ndjson), KAFKA_WRITE),
    Row("write/http-idempotent", RECORDS, side(writes.bulk, writes.http_idempotent), JSON_WRITE),
    Row("write/v2-json", RECORDS, side(writes.bulk, writes.v2_json), KAFKA_WRITE),
    Row("write/v2-binary", RECORDS, side(writes.bulk, writes.v2_binary), KAFKA_WRITE),
    Row("write/v3-stream", RECORDS, side(writes.bulk, writes.v3_stream), KAFKA_WRITE),
    Row("write/v3-batch", RECORDS, side(writes.bulk, writes.v3_batch), KAFKA_WRITE),
    Row("write/cli", RECORDS, COMMAND_WRITE, KAFKA_WRITE),
    with_record_bytes("write/cli-100-bytes", RECORDS, 100),
    with_record_bytes("write/cli-2000-bytes", RECORDS // 5, 2000),
    *(compressed(f"write/cli-{codec}", RECORDS, COMMAND_WRITE, codec) for codec in ["gzip", "snappy", "lz4", "zstd"]),
    command_write("write/cli-key-field", "--key-field", "id"),
    command_write("write/cli-json", "--input", "json", write_input=writes.write_records),
    command_write("write/cli-json-values", "--input", "json-values", write_input=writes.write_document),
    command_write("write/cli-csv", "--input", "csv", write_input=writes.write_csv),
    # One record in each request.
    Row("write/one-http-raw", REQUESTS, side(writes.single, writes.http_raw_value), SINGLE_WRITE),
    Row("write/one-http-idempotent", REQUESTS, side(writes.single, writes.http_idempotent), SINGLE_WRITE),
    Row("write/one-v2", REQUESTS, side(writes.single, writes.v2_json), SINGLE_WRITE),
    Row("write/one-v3", REQUESTS, side(writes.single, writes.v3_stream), SINGLE_WRITE),
    Row("write/one-kafka", REQUESTS, side(writes.single, writes.kafka), SINGLE_WRITE),
    # A whole backlog.
    Row("read/kafka", RECORDS, KAFKA_READ, side(reads.backlog, readers.partition_pages(BATCHES)).named("HTTP fetch of raw batches")),
    Row("read/kafka-group", RECORDS, side(reads.backlog, readers.kafka_group), KAFKA_READ),
    Row(
        "read/kafka-min-bytes",
        RECORDS,
        side(reads.backlog_with_min_bytes, 1_000_000),
        side(reads.backlog_with_min_bytes, 1).named("the same without fetch.min.bytes"),
        target=1,
        measure="elapsed",
    ),
    Row("read/http-json", RECORDS, JSON_READ, KAFKA_READ),
    Row("read/http-decoded-json", RECORDS, side(reads.backlog, readers.pages("&decode=json")), JSON_READ),
    Row("read/http-ndjson", RECORDS, side(reads.backlog, readers.partition_pages(NDJSON)), KAFKA_READ),
    Row("read/http-ndjson-stream", RECORDS, side(reads.backlog, readers.topic_lines), KAFKA_READ),
    Row("read/sse", RECORDS, side(reads.backlog, readers.topic_events), KAFKA_READ),
    Row("read/group-sse", RECORDS, side(reads.backlog, readers.group_events), KAFKA_READ),
    Row("read/poll-json", RECORDS, POLL_READ, KAFKA_READ),
    Row("read/poll-ndjson", RECORDS, side(reads.backlog, readers.polls(NDJSON)), KAFKA_READ),
    Row("read/v2-json", RECORDS, side(reads.backlog, readers.partition_pages(V2_JSON, prefix="")), KAFKA_READ),
    Row("read/v2-binary", RECORDS, side(reads.backlog, readers.partition_pages(V2_BINARY, prefix="")), KAFKA_READ),
    Row("read/v2-consumer", RECORDS, side(reads.backlog, readers.v2_consumer), KAFKA_READ),
    Row("read/cli", RECORDS, COMMAND_READ, KAFKA_READ),
    Row("read/cli-json", RECORDS, side(reads.backlog, readers.command("--format", "json")), COMMAND_READ),
    Row("read/cli-group", RECORDS, side(reads.backlog, readers.command(joins_group=True)), COMMAND_READ),
    # Ten records in each request.
    compressed("read/ten-poll-zstd", REQUESTS, side(reads.small_pages, readers.polls(query=TEN)).on(partitions=8), "zstd", target=1.5),
    compressed("read/ten-poll-lz4", REQUESTS, side(reads.small_pages, readers.polls(query=TEN)).on(partitions=8), "lz4"),
    compressed("read/ten-fetch-zstd", REQUESTS, side(reads.small_pages, readers.pages(TEN)).on(partitions=8), "zstd"),
    # One position. The input is the length of the log.
    by_time("read/by-time-http", reads.seek_over_http, 100, "a read by offset", target=2),
    by_time("read/by-time-kafka", reads.seek_over_kafka, 100, "a lookup of the end offset"),
    by_time("read/by-time-cli", reads.seek_by_command, 5, "a read by offset"),
    # Writing one record and receiving it, with 240 partitions on three nodes.
    live("live/poll", readers.polls(), target=1.5),
    live("live/fetch", readers.pages()),
    live("live/sse", readers.topic_events),
    live("live/group-sse", readers.group_events),
    live("live/v2-consumer", readers.v2_consumer),
    live("live/kafka", readers.kafka_group),
    live("live/cli", readers.following_command),
    live("live/queue", queues.on_new_queue(queues.http_worker(queues.RECEIVE_MAX))),
    # One order in a hundred matches, unless the name says otherwise.
    Row("keys/newest", 2 * RECORDS, side(keys.newest), OFFSET_READ, target=1.5),
    Row("keys/newest-leader", 2 * RECORDS, side(keys.newest, "?read=leader"), OFFSET_READ),
    Row("keys/newest-three-nodes", 2 * RECORDS, side(keys.newest).on(nodes=3, partitions=6), OFFSET_READ.on(nodes=3, partitions=6), target=1.5),
    Row("keys/history", 2 * RECORDS, HISTORY, HISTORY.sized(RECORDS).named(f"among {RECORDS} records"), target=1.5),
    Row("keys/conditional-put", REQUESTS, side(keys.put, True), side(keys.put, False).named("without a condition"), target=1.1),
    Row("keys/indexed-write", 2 * RECORDS, side(keys.bulk, True), side(keys.bulk, False).named("without an index"), target=1.15),
    Row(
        "keys/write-beside-streams",
        2 * RECORDS,
        side(keys.bulk_beside_streams, keys.STREAMS),
        side(keys.bulk_beside_streams, 0).named("without streams"),
    ),
    Row("search/text", 2 * RECORDS, TEXT_SEARCH, KAFKA_READ),
    Row("search/ignore-case", 2 * RECORDS, side(reads.search, "disputed", contains="DISPUTED", ignore_case="true"), TEXT_SEARCH),
    Row("search/one-key", 2 * RECORDS, side(reads.search, None, key=orders.key(0)), TEXT_SEARCH),
    Row("search/header", 2 * RECORDS, side(reads.search, "disputed", header="review=manual"), TEXT_SEARCH),
    Row("search/field", 2 * RECORDS, side(reads.search, "disputed", json="/status=disputed"), TEXT_SEARCH, target=2),
    Row("search/cli", 2 * RECORDS, side(reads.search_by_command, "disputed", "disputed"), TEXT_SEARCH),
    decoding_search("search/cli-decode", "disputed", target=1.2),
    decoding_search("search/cli-decode-one-in-ten", "refunded", target=1.2),
    # Records with schemas.
    *(Row(f"schema/encode-{name}", RECORDS, side(schemas.encode, it, schemas.http_encoder), JSON_WRITE) for name, it in LANGUAGES.items()),
    Row("schema/encode-v2", RECORDS, side(schemas.encode, "AVRO", schemas.v2_avro_encoder), JSON_WRITE),
    Row("schema/encode-v3", RECORDS, side(schemas.encode, "AVRO", schemas.v3_encoder), JSON_WRITE),
    Row("schema/encode-cli", RECORDS, side(schemas.encode, "AVRO", schemas.command_encoder), COMMAND_WRITE),
    *(
        Row(f"schema/decode-{name}", RECORDS, side(reads.backlog, readers.pages("&decode=schema", readers.DECODED_MARK), it), JSON_READ)
        for name, it in LANGUAGES.items()
    ),
    Row("schema/decode-cli", RECORDS, side(reads.backlog, readers.command("--decode"), "AVRO"), COMMAND_READ),
    Row("schema/validate-ids", RECORDS, side(schemas.validate, True), side(schemas.validate, False).named("the same, not validated")),
    Row(
        "schema/patterns-in-20-topics",
        2 * REQUESTS,
        side(schemas.write_with_patterns, 20),
        side(schemas.write_with_patterns, 10).named("the same with 10 topics"),
        target=1.1,
    ),
    # The input is the number of versions that the subject has.
    growth("schema/register", VERSIONS, side(schemas.register), 10, "versions"),
    growth("schema/register-normalized", VERSIONS, side(schemas.register, query="?normalize=true"), 10, "versions"),
    growth("schema/register-transitive", VERSIONS, side(schemas.register, compatibility="BACKWARD_TRANSITIVE"), 10, "versions"),
    growth("schema/look-up-absent", VERSIONS, side(schemas.look_up_absent), 10, "versions"),
    growth("schema/check-cli", VERSIONS, side(schemas.check_by_command), 10, "versions"),
    # Consumer groups.
    Row("group/commit-http", REQUESTS, side(groups.commit, groups.commit_over_http), SINGLE_WRITE),
    Row("group/commit-v2", REQUESTS, side(groups.commit, groups.commit_over_v2), SINGLE_WRITE),
    Row("group/commit-kafka", REQUESTS, side(groups.commit, groups.commit_over_kafka), SINGLE_WRITE),
    growth("group/join-http", 5, side(groups.join_over_http), 5, "members"),
    growth("group/join-kafka", 5, side(groups.join_over_kafka), 5, "members"),
    # Queues.
    Row("queue/one-http", REQUESTS, side(queues.work, queues.http_worker(1)), SINGLE_WRITE),
    Row("queue/one-http-by-key", REQUESTS, side(queues.work, queues.http_worker(1), order_by_key=True), SINGLE_WRITE),
    Row("queue/http", RECORDS // 2, QUEUE_WORK, POLL_READ),
    Row("queue/kafka", RECORDS // 2, side(queues.work, queues.kafka_worker), QUEUE_WORK),
    Row("queue/cli", RECORDS // 2, side(queues.work, queues.command_worker), QUEUE_WORK),
    Row("queue/dead-letters", RECORDS // 10, side(queues.reject), QUEUE_WORK),
    Row("queue/schedule", RECORDS, side(queues.schedule).on(nodes=3), JSON_WRITE.on(nodes=3)),
    # One record for each partition.
    transaction("transaction/http", writes.spread_over_http, partitions=1),
    transaction("transaction/http-10-partitions", writes.spread_over_http, partitions=10),
    transaction("transaction/kafka", writes.spread_over_kafka, partitions=1),
    transaction("transaction/kafka-10-partitions", writes.spread_over_kafka, partitions=10),
    # Whole logs. A compacted topic cannot be tiered, and evicted records have no replicas to compare.
    Row("storage/compact", RECORDS, side(storage.compact).on(tier=False), KAFKA_WRITE.on(tier=False)),
    Row("storage/tier-upload", RECORDS, side(storage.upload).on(tier=True), KAFKA_WRITE.on(tier=False)),
    Row("storage/tier-read", RECORDS, side(storage.read_evicted, readers.kafka()).on(tier=True), KAFKA_READ.on(tier=False)),
    Row("storage/compare-replicas", RECORDS, side(storage.compare_replicas).on(nodes=3, tier=False), KAFKA_WRITE.on(nodes=3, tier=False)),
    Row("storage/move-replica", RECORDS, side(storage.move).on(nodes=3), KAFKA_WRITE),
    Row("copy/backup", RECORDS, side(storage.create_backup), COMMAND_WRITE),
    Row("copy/verify", RECORDS, side(storage.verify_backup), COMMAND_WRITE),
    Row("copy/restore", RECORDS, side(storage.restore), COMMAND_WRITE),
    Row("copy/mirror", RECORDS, side(storage.mirror), COMMAND_WRITE),
    # The input is the number of partitions, topics or groups.
    *administration("admin/create-topic", admin.create_topic, "partitions"),
    *administration("admin/delete-topic", admin.delete_topic, "partitions"),
    *administration("admin/list-topics", admin.list_topics, "topics"),
    Row("admin/list-topics-v2", PARTITIONS, side(admin.list_topics_over_v2), side(admin.list_topics, admin.Native).named("the native API")),
    *administration("admin/list-groups", admin.list_groups, "groups"),
    # The input is the number of partitions.
    growth("node/metrics", PARTITIONS, side(nodes.scrape, "/metrics"), 10, "partitions"),
    growth("node/partition-metrics", PARTITIONS, side(nodes.scrape, "/metrics/partitions"), 10, "partitions"),
    growth("node/idle", PARTITIONS, side(nodes.idle), 10, "partitions"),
    growth("node/restart", PARTITIONS, side(nodes.restart), 10, "partitions"),
    growth("node/restart-elapsed", PARTITIONS, side(nodes.restart), 10, "partitions", measure="elapsed"),
    growth("node/memory", PARTITIONS, side(nodes.start_demo), 10, "partitions", measure="memory"),
    growth("node/start-dev", PARTITIONS, side(nodes.start_dev), 10, "partitions", measure="elapsed"),
    Row("node/start-demo", 2, side(nodes.start_demo).on(nodes=3), side(nodes.start_dev).named("`ottla dev`"), measure="elapsed"),
    # TLS with a password.
    secured("tls/request", 5 * REQUESTS, side(nodes.request, reconnects=False)),
    secured("tls/connection", REQUESTS, side(nodes.request, reconnects=True)),
    secured("tls/write-http", RECORDS, JSON_WRITE),
    secured("tls/write-kafka", RECORDS, KAFKA_WRITE),
    secured("tls/read-kafka", RECORDS, KAFKA_READ),
]
