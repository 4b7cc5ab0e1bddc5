"""Debezium streams the changes of a PostgreSQL table exactly once while brokers die.
Run: debezium.py SUITE OTTLA CONNECT_JARS PLUGIN POSTGRESQL_BIN"""

import json
import os
import shutil
import signal
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

from harness.ottla import Ottla
from harness.processes import Process, java, listens, output_of, properties, until
from harness.steps import assert_equal, run_steps
from harness.writer import repeating
from launcher import free_port, request, running
from scenario import PARTITIONS, kill_each_broker

TOPIC = "shop.public.orders"
ROWS = 10


@contextmanager
def postgresql(programs):
    """Runs a server during the block. Yields its port, and a function that executes SQL."""
    port = free_port()
    with tempfile.TemporaryDirectory() as work:
        user = []
        # PostgreSQL refuses to run as root. This user may be unable to enter the directory of the installation.
        if os.geteuid() == 0:
            user = ["setpriv", "--reuid", "nobody", "--regid", "nogroup", "--clear-groups"]
            programs = shutil.copytree(programs.parent, Path(work, "installation"), symlinks=True) / "bin"
            shutil.chown(work, "nobody")
        data = Path(work, "data")
        output_of([*user, programs / "initdb", "--no-sync", "--auth", "trust", "--username", "postgres", data])
        settings = [f"--port={port}", "--listen-addresses=127.0.0.1", "--unix-socket-directories=", "--wal-level=logical"]
        psql = [programs / "psql", f"postgresql://postgres@127.0.0.1:{port}", "--no-psqlrc", "--command"]
        with running(*user, programs / "postgres", "-D", data, *settings, "--log-min-messages=fatal", stop=signal.SIGQUIT):
            ready = [programs / "pg_isready", "--quiet", "--host", "127.0.0.1", "--port", str(port)]
            until("PostgreSQL is ready", lambda: Process(ready).wait() == 0)
            yield port, lambda statements: output_of([*psql, statements])


@contextmanager
def connect(ottla, jars, plugin, connector):
    """Runs a distributed Kafka Connect worker with one connector during the block."""
    port = free_port()
    settings = {
        "bootstrap.servers": ottla.addresses,
        "group.id": "connect",
        "listeners": f"http://127.0.0.1:{port}",
        "exactly.once.source.support": "enabled",
        "plugin.discovery": "service_load",
        **{f"{part}.storage.topic": f"connect-{part}" for part in ("config", "offset", "status")},
        **{f"{part}.converter": "org.apache.kafka.connect.json.JsonConverter" for part in ("key", "value")},
        **{f"{part}.converter.schemas.enable": "false" for part in ("key", "value")},
    }
    url = f"http://127.0.0.1:{port}/connectors/shop/config"

    def configured():
        try:
            return listens(port) and request("PUT", url, connector)
        except OSError as error:
            print(error)
            return False

    with Process(java(f"{jars}/*:{plugin}/*", "org.apache.kafka.connect.cli.ConnectDistributed", properties(settings))) as worker:
        worker.until("the connector is created", configured)
        yield worker


def each_change_arrives_once_and_in_order(ottla, jars, plugin, programs):
    expected = {}

    def change(turn):
        """Inserts new rows, updates those of the previous turn, and deletes those of the turn before that."""
        first = turn * ROWS
        sql(
            f"INSERT INTO orders SELECT id, 0 FROM generate_series({first}, {first + ROWS - 1}) id;"
            f"UPDATE orders SET version = 1 WHERE id >= {first - ROWS} AND id < {first};"
            f"DELETE FROM orders WHERE id >= 0 AND id < {first - ROWS};"
        )
        for age, operation in enumerate("cud"):
            for row in range(max(0, first - age * ROWS), max(0, first - (age - 1) * ROWS)):
                expected.setdefault(row, []).append(operation)

    def changes():
        operations = {}
        for record in ottla.records(TOPIC):
            operations.setdefault(json.loads(record.key)["id"], []).append(json.loads(record.value)["op"])
        return operations

    def total(operations):
        return sum(map(len, operations.values()))

    with postgresql(Path(programs)) as (port, sql):
        sql(f"CREATE TABLE orders (id int PRIMARY KEY, version int); INSERT INTO orders VALUES ({-2 * ROWS}, 0)")
        expected[-2 * ROWS] = ["r"]
        connector = {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "exactly.once.support": "required",
            "plugin.name": "pgoutput",
            "database.hostname": "127.0.0.1",
            "database.port": port,
            "database.user": "postgres",
            "database.dbname": "postgres",
            "tombstones.on.delete": False,
            "topic.prefix": "shop",
            "topic.creation.default.partitions": PARTITIONS,
            "topic.creation.default.replication.factor": 3,
        }
        with connect(ottla, jars, plugin, connector) as worker:
            worker.until("the snapshot has arrived", changes)
            with repeating(change, pause=0.2):
                kill_each_broker(ottla, lambda: total(changes()))
            worker.until("Debezium has caught up", lambda: total(changes()) >= total(expected))
    assert_equal(changes(), expected)
    print(f"measured: Debezium sent {total(expected)} changes")


if __name__ == "__main__":
    suite, binary, *directories = sys.argv[1:]
    run_steps(suite, [each_change_arrives_once_and_in_order], Ottla(binary, nodes=3), *directories)
