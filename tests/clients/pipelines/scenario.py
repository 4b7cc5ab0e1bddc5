"""The faults and the input that all pipelines share."""

from contextlib import contextmanager

from harness.processes import until
from harness.writer import TransactionalWriter, repeating

PARTITIONS = 6
RECORDS_PER_TRANSACTION = 30
KEYS = 12


def kill_each_broker(ottla, progress):
    """Kills the brokers in turn. The count that `progress` returns must grow while each is down, and after its return."""

    def advance():
        # The first step may consist of work that was in flight.
        for _ in range(2):
            start = progress()
            until("the pipeline advances", lambda start=start: progress() > start)

    advance()
    for node in ottla.nodes:
        with ottla.killed(node):
            advance()
        advance()


def key_of(number):
    return f"key-{number % KEYS}"


@contextmanager
def transactions(ottla, topic):
    """Writes consecutive numbers during the block, and aborts every third transaction. Yields the committed numbers."""
    ottla.create(topic, PARTITIONS)
    writer, committed = TransactionalWriter(ottla, f"{topic}-writer"), []

    def write(turn):
        numbers = range(turn * RECORDS_PER_TRANSACTION, (turn + 1) * RECORDS_PER_TRANSACTION)
        for number in numbers:
            writer.send(topic, key_of(number), str(number), number % PARTITIONS)
        is_committed = turn % 3 != 1
        writer.end(is_committed)
        if is_committed:
            committed.extend(numbers)

    with repeating(write, pause=0.2):
        yield committed
