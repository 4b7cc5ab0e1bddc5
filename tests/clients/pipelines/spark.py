"""Spark Structured Streaming copies a topic into files while brokers die. The files must have each committed record once.
Run: spark.py SUITE OTTLA JARS"""

import os
import sys
from pathlib import Path

from harness.ottla import Ottla
from harness.processes import WORK, until
from harness.steps import assert_equal, run_steps
from pyspark.sql import SparkSession
from scenario import kill_each_broker, transactions


def files_have_each_record_once(ottla, spark):
    output = str(WORK / "output")

    def start():
        options = {"kafka.bootstrap.servers": ottla.addresses, "kafka.isolation.level": "read_committed"}
        source = spark.readStream.format("kafka").options(subscribe="numbers", startingOffsets="earliest", **options).load()
        sink = source.selectExpr("CAST(value AS STRING)").writeStream.format("text")
        return sink.option("checkpointLocation", str(WORK / "checkpoint")).start(output)

    def copied():
        assert query.isActive, query.exception()
        return sorted(int(row.value) for row in spark.read.text(output).collect()) if query.lastProgress else []

    with transactions(ottla, "numbers") as committed:
        query = start()
        kill_each_broker(ottla, lambda: len(copied()))
        query.stop()
        query = start()
    until("Spark has caught up", lambda: len(copied()) >= len(committed))
    query.processAllAvailable()
    assert_equal(copied(), committed)
    print(f"measured: Spark copied {len(committed)} records")


if __name__ == "__main__":
    suite, binary, jars = sys.argv[1:]
    os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
    settings = {
        "spark.jars": ",".join(map(str, Path(jars).glob("*.jar"))),
        "spark.local.dir": str(WORK),
        "spark.log.level": "ERROR",
        "spark.sql.warehouse.dir": str(WORK / "warehouse"),
        "spark.ui.enabled": False,
    }
    with SparkSession.builder.master("local[2]").config(map=settings).getOrCreate() as session:
        run_steps(suite, [files_have_each_record_once], Ottla(binary, nodes=3), session)
