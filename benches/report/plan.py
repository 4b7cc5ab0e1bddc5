"""The measurements behind the page, grouped into parts that can run separately."""

from dataclasses import dataclass

FSYNC, CACHE = "majority-fsync", "majority-cache"
ROUND_TRIP_MS = 20
BATCHES_IN_FLIGHT = 5
KEYED_PARTITIONS = (6, 48, 288)
KEYED_WIDE, KEYED_STEADY, KEYED_SLOW = "keyed-wide-288", "keyed-steady-288", "keyed-slow-288"
KEYED_CELLS = (
    *(f"{load}-{count}" for load in ("keyed", "keyed-group") for count in KEYED_PARTITIONS),
    KEYED_WIDE,
    KEYED_STEADY,
    KEYED_SLOW,
)
BY_KEY_CELLS = ("key-get", "key-history", "key-update")
ROUNDS = 3
FULL_TIMING = f"--duration 15 --warm-max 600 --rounds {ROUNDS}"


@dataclass(frozen=True)
class Bench:
    """A run of `ottla bench`."""

    name: str
    options: str
    has_baseline: bool = True

    def arguments(self, short: bool) -> list[str]:
        timing = "--duration 3s --warm-up 1s" if short else "--duration 15s --warm-up 3s"
        baseline = "--no-baseline" if self.has_baseline else ""
        return f"{self.options} --demo {baseline} {timing}".split()


@dataclass(frozen=True)
class Peer:
    """A run of `benches/peers/run` for the system `name`."""

    name: str
    # The steps that the ratios need, as TIER:CELL:SECONDS. Only the short plan limits the warm-up to these seconds.
    steps: tuple[str, ...]
    # The steps that the full plan adds.
    more_steps: tuple[str, ...] = ()
    options: str = ""
    short_seconds: int = 5

    def arguments(self, short: bool) -> list[str]:
        """Returns no arguments if the plan has no step for this system."""
        full = dict.fromkeys([*(step.rpartition(":")[0] for step in self.steps), *self.more_steps])
        steps = ",".join(self.steps * ROUNDS if short else full)
        timing = f"--duration {self.short_seconds} --warm 3 --rounds 1" if short else FULL_TIMING
        return f"--only {self.name} --steps {steps} {self.options} {timing}".split() if steps else []


def comparison(system: str, *steps: str) -> Peer:
    cells = ("single", "batched", "live", "catch-up", "transactional", "small-transactions")
    return Peer(system, steps, tuple(f"{tier}:{cell}" for tier in (CACHE, FSYNC) for cell in cells))


def end_to_end(system: str, *steps: str) -> Peer:
    tiers = (f"{CACHE}:end-to-end", f"{FSYNC}:end-to-end")
    return Peer(system, steps, tiers, "--round-trip 2ms --rate 1000", short_seconds=10)


def work_queue(system: str) -> Peer:
    steps = (f"{FSYNC}:queue-1:4", f"{FSYNC}:queue-10:4")
    return Peer(system, steps, (f"{CACHE}:queue-1", f"{CACHE}:queue-10"), short_seconds=3)


def by_key(system: str) -> Peer:
    return Peer(system, tuple(f"{FSYNC}:{cell}:5" for cell in BY_KEY_CELLS))


def keyed(system: str, tier: str, first_warm_up: int, warm_up: int) -> Peer:
    first, *others = KEYED_CELLS
    return Peer(system, (f"{tier}:{first}:{first_warm_up}", *(f"{tier}:{cell}:{warm_up}" for cell in others)), short_seconds=10)


DISTANT = f"produce --round-trip {ROUND_TRIP_MS}ms -p 1"
SINGLE = "produce --path single --producers 64"
LONE = Bench("One record at a time", f"{DISTANT} --batch 1 --producers 1")
STEADY = Bench("300 requests/s", f"{DISTANT} --batch 1 --producers 32 --rate 300")
WINDOW = Bench("Five batches of 64 KiB in flight", f"{DISTANT} --batch 64KiB --producers {BATCHES_IN_FLIGHT}")
ONE_PARTITION = Bench("Single records, 1 partition", f"{SINGLE} -p 1")
MANY_PARTITIONS = Bench("Single records, 64 partitions", f"{SINGLE} -p 64")
BATCHES = Bench("Batches of 64 KiB, 16 partitions", "produce --producers 32")
JSON = Bench("JSON, 1,000 records per request", "produce --path json --batch 1000 -p 6 --producers 8")
HALF_RATE = Bench("Single records at half of the maximum rate", f"{SINGLE} --rate 50%")
BACKLOG = Bench("A backlog of 10 million records", "queue --records 10000000 --memory", has_baseline=False)

PARTS: dict[str, tuple[Bench | Peer, ...]] = {
    "round-trip": (LONE, STEADY, WINDOW),
    "partitions": (
        ONE_PARTITION,
        MANY_PARTITIONS,
        Bench("Batches of 64 KiB, 1 partition", "produce -p 1"),
        Bench("Batches of 64 KiB, 64 partitions", "produce -p 64"),
    ),
    "throughput": (
        BATCHES,
        JSON,
        Bench("One record at a time", "produce -p 1 --batch 1 --producers 1"),
        HALF_RATE,
        Bench("Reads from the page cache by 4 consumers", "consume"),
        Bench("Deliveries to 200 subscribers", "e2e -p 1 --path single --producers 64 --rate 1000 --subscribers 200"),
    ),
    "peers": (
        comparison("ottla", f"{FSYNC}:single:5", f"{FSYNC}:batched:5"),
        comparison(
            "ottla-kafka",
            *(f"{FSYNC}:{cell}:5" for cell in ("single", "batched", "transactional", "small-transactions", "catch-up", "live")),
            f"{CACHE}:single:5",
            f"{CACHE}:batched:15",
        ),
        # Small requests come first, because they bring the JVM's request path to full speed for the other cells.
        comparison(
            "kafka",
            f"{CACHE}:small-transactions:420",
            f"{FSYNC}:batched:120",
            f"{CACHE}:batched:120",
            f"{CACHE}:live:120",
            f"{CACHE}:catch-up:120",
        ),
        comparison("nats", f"{FSYNC}:single:5", f"{FSYNC}:batched:5", f"{CACHE}:single:5"),
        comparison("rabbitmq", f"{FSYNC}:single:5", f"{FSYNC}:batched:5"),
        comparison("etcd"),
    ),
    "keyed": (keyed("ottla-kafka", FSYNC, 5, 10), keyed("kafka", CACHE, 300, 120)),
    "by-key": (by_key("ottla"), by_key("nats")),
    "end-to-end": (
        end_to_end("ottla"),
        end_to_end("ottla-kafka", f"{FSYNC}:end-to-end:5"),
        end_to_end("kafka", f"{CACHE}:end-to-end:420"),
        end_to_end("nats"),
        end_to_end("rabbitmq"),
    ),
    "queues": (work_queue("ottla"), work_queue("nats"), work_queue("rabbitmq"), BACKLOG),
}
