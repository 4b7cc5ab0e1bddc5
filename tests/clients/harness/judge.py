"""Compares a copy with its source without using any of Ottla's own clients."""

from itertools import zip_longest

from .steps import assert_equal


def assert_same_records(source, target, topics):
    expected, actual = source.read(topics), target.read(topics)
    assert any(expected.values()), f"the source has no records in {topics}"
    assert_equal(sorted(actual), sorted(expected))
    for partition, log in expected.items():
        for original, copy in zip_longest(log, actual[partition]):
            assert original == copy, f"{partition}: Kafka has {original!r:.500}, Ottla has {copy!r:.500}"


def assert_copied(source, target, topics):
    """Also compares the end offsets, because a consumer's position can be past the last record."""
    assert_equal(target.ends(topics), source.ends(topics))
    assert_same_records(source, target, topics)


def await_copied(mirror, source, target, topics):
    mirror.until(f"{topics} are copied", lambda: target.ends(topics) == source.ends(topics))
    assert_same_records(source, target, topics)


def latest_values(records):
    """Returns the table that a reader of a compacted topic builds."""
    table = {record.key: record.value for record in records}
    return {key: value for key, value in table.items() if value is not None}
