"""ClickHouse's Kafka engine, embedded as chDB, loads a topic while brokers die. Run: clickhouse.py SUITE OTTLA"""

import sys
from contextlib import closing

from chdb.session import Session
from harness.ottla import Ottla
from harness.processes import WORK, until
from harness.steps import assert_equal, run_steps
from scenario import kill_each_broker, transactions

# The engine commits after it has inserted, so it may read a record twice. As its manual advises, the table's key removes such
# repetitions. That key is the record's position, so a record that the log has twice would still appear twice.
TABLES = """
CREATE TABLE source (value String) ENGINE = Kafka SETTINGS kafka_broker_list = '{brokers}', kafka_topic_list = 'numbers',
    kafka_group_name = 'clickhouse', kafka_format = 'RawBLOB', kafka_flush_interval_ms = 500;
CREATE TABLE numbers (partition UInt64, offset UInt64, number UInt64) ENGINE = ReplacingMergeTree ORDER BY (partition, offset);
CREATE MATERIALIZED VIEW loader TO numbers AS
    SELECT _partition AS partition, _offset AS offset, toUInt64(value) AS number FROM source;
"""


def the_table_has_each_record_once(ottla, database):
    def loaded():
        return [int(line) for line in str(database.query("SELECT number FROM numbers FINAL ORDER BY number", "CSV")).split()]

    with transactions(ottla, "numbers") as committed:
        database.query(TABLES.format(brokers=ottla.addresses))
        kill_each_broker(ottla, lambda: len(loaded()))
    until("ClickHouse has caught up", lambda: len(loaded()) >= len(committed))
    assert_equal(loaded(), committed)
    print(f"measured: ClickHouse loaded {len(committed)} records")


if __name__ == "__main__":
    suite, binary = sys.argv[1:]
    with closing(Session(str(WORK / "database"))) as session:
        run_steps(suite, [the_table_has_each_record_once], Ottla(binary, nodes=3), session)
