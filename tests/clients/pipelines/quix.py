"""Quix Streams counts records exactly once while brokers die, and then loses its local state. Run: quix.py SUITE OTTLA"""

import json
import sys
from collections import Counter
from pathlib import Path

from harness.ottla import Ottla
from harness.processes import WORK, Process
from harness.steps import assert_equal, run_steps
from scenario import PARTITIONS, key_of, kill_each_broker, transactions


def each_record_is_counted_once(ottla):
    def counter(state):
        return Process([sys.executable, Path(__file__).with_name("quix_counter.py"), ottla.addresses, WORK / state])

    def counted():
        values = (json.loads(record.value) for record in ottla.records("counts"))
        return sorted((value["number"], value["count"]) for value in values)

    ottla.create("counts", PARTITIONS)
    with transactions(ottla, "numbers") as committed, counter("first") as first:
        kill_each_broker(ottla, lambda: len(first.until("a count appears", counted)))
        first.kill()
    with counter("second") as second:
        second.until("Quix has caught up", lambda: len(counted()) >= len(committed))
    counts, expected = Counter(), []
    for number in committed:
        counts[key_of(number)] += 1
        expected.append((number, counts[key_of(number)]))
    assert_equal(counted(), expected)
    print(f"measured: Quix Streams counted {len(committed)} records")


if __name__ == "__main__":
    suite, binary = sys.argv[1:]
    run_steps(suite, [each_record_is_counted_once], Ottla(binary, nodes=3))
