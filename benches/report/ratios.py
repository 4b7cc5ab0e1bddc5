"""The ratios by which the project tracks its speed, and their targets."""

from dataclasses import dataclass

import plan
from plan import CACHE, FSYNC
from results import Results, Row

RATE = "records_per_second"


@dataclass
class Ratio:
    """A figure of one row, divided by the highest such figure among the reference rows, if there are any."""

    label: str
    key: str
    row: Row
    references: list[Row]
    at_least: float | None = None
    at_most: float | None = None

    def value(self) -> float | None:
        """Returns `None` unless all rows were measured, because a missing reference might have been the best."""
        own = self.row.value(self.key)
        references = [row.value(self.key) or 0 for row in self.references]
        return own / max(references, default=1) if own is not None and all(references) else None

    def cells(self) -> list[str]:
        value = self.value()
        target = f"at least {self.at_least}" if self.at_most is None else f"at most {self.at_most}"
        if value is None:
            return [self.label, "not measured", target, ""]
        is_met = (self.at_least or 0) <= value <= (self.at_most or value)
        caveats = dict.fromkeys(f"{row.name}: {text}" for row in (self.row, *self.references) for text in row.caveats())
        return [self.label, f"{value:.2f}", target, "; ".join(["met" if is_met else "missed", *caveats])]


def ratios(results: Results) -> list[Ratio]:
    def peer(system: str, tier: str, cell: str) -> Row:
        if cell in plan.KEYED_CELLS:
            return results.row("keyed", system, tier, cell)
        return results.row("end-to-end" if cell == "end-to-end" else "peers", system, tier, cell)

    def against_kafka(tier: str, cell: str) -> tuple[Row, list[Row]]:
        return peer("ottla-kafka", tier, cell), [peer("kafka", CACHE, cell)]

    def against_queues(cell: str) -> tuple[Row, list[Row]]:
        own, *others = (results.row("queues", system, FSYNC, cell) for system in ("ottla", "nats", "rabbitmq"))
        return own, others

    lone, steady, window = (results.row("round-trip", one.name) for one in (plan.LONE, plan.STEADY, plan.WINDOW))
    ideal = Row("ideal", "", [{"requests_per_second": plan.BATCHES_IN_FLIGHT * 1000 / plan.ROUND_TRIP_MS}])
    singles = [peer(system, FSYNC, "single") for system in ("nats", "rabbitmq")]
    batches = [peer(system, FSYNC, "batched") for system in ("kafka", "nats", "rabbitmq")]
    if (etcd := peer("etcd", FSYNC, "batched")).rounds:
        batches.append(etcd)
    return [
        Ratio(
            "20 ms round trip: median latency at 300 requests/s, against a lone record",
            "p50_ms", steady, [lone], at_most=1.15,
        ),
        Ratio(
            "20 ms round trip: one partition with five batches in flight, against five batches per round trip",
            "requests_per_second", window, [ideal], at_least=0.8,
        ),
        Ratio(
            "2 ms round trip: end-to-end p99 with fsync, against Kafka with its defaults",
            "p99_ms", *against_kafka(FSYNC, "end-to-end"), at_most=1.0,
        ),
        Ratio(
            "Single records with fsync over HTTP, against the better of NATS and RabbitMQ",
            RATE, peer("ottla", FSYNC, "single"), singles, at_least=1.0,
        ),
        Ratio(
            "Single records with fsync, against the better of NATS and RabbitMQ",
            RATE, peer("ottla-kafka", FSYNC, "single"), singles, at_least=1.3,
        ),
        Ratio(
            "Single records without fsync, against NATS",
            RATE, peer("ottla-kafka", CACHE, "single"), [peer("nats", CACHE, "single")], at_least=0.9,
        ),
        Ratio("p99 of batches without fsync, against Kafka", "p99_ms", *against_kafka(CACHE, "batched"), at_most=0.5),
        Ratio(
            "CPU per single record, 64 active partitions against one",
            "broker_cpu_per_million", results.row("partitions", plan.MANY_PARTITIONS.name),
            [results.row("partitions", plan.ONE_PARTITION.name)], at_most=2.0,
        ),
        *(
            Ratio(
                f"Keyed records on {count} partitions with fsync, against Kafka with its defaults",
                RATE, *against_kafka(FSYNC, f"keyed-{count}"), at_least=2.0,
            )
            for count in plan.KEYED_PARTITIONS
        ),
        Ratio(
            "Keyed records on 288 partitions with a wide window and fsync, against Kafka with its defaults",
            RATE, *against_kafka(FSYNC, plan.KEYED_WIDE), at_least=2.0,
        ),
        Ratio(
            "Keyed records on 288 partitions against 6",
            RATE, peer("ottla-kafka", FSYNC, "keyed-288"), [peer("ottla-kafka", FSYNC, "keyed-6")], at_least=0.33,
        ),
        Ratio(
            "p99 of 5,000 keyed records/s on 288 partitions with fsync, against Kafka with its defaults",
            "p99_ms", *against_kafka(FSYNC, plan.KEYED_STEADY), at_most=0.25,
        ),
        Ratio(
            "CPU at 500 keyed records/s on 288 partitions with fsync, against Kafka with its defaults",
            "broker_cpu_per_million", *against_kafka(FSYNC, plan.KEYED_SLOW), at_most=0.4,
        ),
        Ratio("Full batches with fsync, against Kafka with its defaults", RATE, *against_kafka(FSYNC, "batched"), at_least=1.2),
        Ratio("Catch-up read throughput, against Kafka", RATE, *against_kafka(FSYNC, "catch-up"), at_least=1.0),
        Ratio(
            "Batches with fsync over HTTP, against the best other system",
            RATE, peer("ottla", FSYNC, "batched"), batches, at_least=6.5,
        ),
        Ratio(
            "Throughput with a commit every 100 ms, against idempotent writes",
            RATE, peer("ottla-kafka", FSYNC, "transactional"), [peer("ottla-kafka", FSYNC, "batched")], at_least=0.9,
        ),
        Ratio(
            "Small transactions per second with fsync, against Kafka with its defaults",
            "transactions_per_second", *against_kafka(FSYNC, "small-transactions"), at_least=1.0,
        ),
        Ratio(
            "Queue over HTTP with fsync, 10 records per receive, against the better of NATS and RabbitMQ",
            RATE, *against_queues("queue-10"), at_least=2.0,
        ),
        Ratio(
            "Queue over HTTP with fsync, one record per receive, against the better of NATS and RabbitMQ",
            RATE, *against_queues("queue-1"), at_least=1.0,
        ),
        *(
            Ratio(
                f"Requests by key with fsync ({cell}), against NATS",
                RATE, results.row("by-key", "ottla", FSYNC, cell), [results.row("by-key", "nats", FSYNC, cell)], at_least=2.0,
            )
            for cell in plan.BY_KEY_CELLS
        ),
        Ratio(
            "MiB per node that a backlog of 10 million records adds to an empty queue",
            "backlog_mib", results.row("queues", plan.BACKLOG.name), [], at_most=20,
        ),
    ]
