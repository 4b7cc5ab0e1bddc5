"""Runs Apache Kafka: with ZooKeeper if that is among its jars, and with KRaft otherwise."""

import struct
from pathlib import Path
from typing import NamedTuple

from launcher import free_port

from .cluster import Cluster, metadata
from .processes import (
    DEADLINE,
    WORK,
    Process,
    java,
    listens,
    output_of,
    properties,
    until,
)

CLUSTER_ID = "b3R0bGEtbWlncmF0aW9uMQ"
SETTINGS = {
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": 0,
    "log.cleaner.backoff.ms": 200,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
    "log.index.size.max.bytes": 1 << 16,
    "num.io.threads": 2,
    "num.network.threads": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "transaction.state.log.min.isr": 1,
}


class Batch(NamedTuple):
    first_offset: int
    last_offset: int
    attributes: int


class Kafka(Cluster):
    def __init__(self, jars, settings=None, brokers=1, listeners=None):
        """`listeners` maps the names of further listeners to their security protocols."""
        self.class_path = f"{jars}/*"
        self.has_zookeeper = any(Path(jars).glob("zookeeper-*.jar"))
        protocols = {"PLAINTEXT": "PLAINTEXT", **(listeners or {})}
        if not self.has_zookeeper:
            protocols["CONTROLLER"] = "PLAINTEXT"
        self.ports = {broker: {name: free_port() for name in protocols} for broker in range(1, brokers + 1)}
        common = SETTINGS | (self._start_zookeeper() if self.has_zookeeper else self._quorum()) | (settings or {})
        common["listener.security.protocol.map"] = ",".join(f"{name}:{it}" for name, it in protocols.items())
        for internal in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
            common |= {f"{internal}.num.partitions": brokers, f"{internal}.replication.factor": brokers}
        self.files = {broker: self._configure(broker, common) for broker in self.ports}
        self.processes = {}
        self.start(*self.ports)
        super().__init__(self._addresses("PLAINTEXT"))
        until("all brokers are registered", lambda: len(metadata(self.admin).brokers) == brokers)

    def _start_zookeeper(self):
        port = free_port()
        settings = {"clientPort": port, "clientPortAddress": "127.0.0.1", "admin.enableServer": "false"}
        file = properties(settings | {"dataDir": WORK / "zookeeper", "forceSync": "no"})
        process = Process(java(self.class_path, "org.apache.zookeeper.server.ZooKeeperServerMain", file))
        process.until("ZooKeeper listens", lambda: listens(port))
        return {"zookeeper.connect": f"127.0.0.1:{port}"}

    def _quorum(self):
        voters = ",".join(f"{broker}@127.0.0.1:{ports['CONTROLLER']}" for broker, ports in self.ports.items())
        return {
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": voters,
            "initial.broker.registration.timeout.ms": DEADLINE * 1000,
        }

    def _configure(self, broker, common):
        own = {
            "broker.id" if self.has_zookeeper else "node.id": broker,
            "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in self.ports[broker].items()),
            "log.dirs": WORK / f"kafka-{broker}",
        }
        file = properties(common | own)
        if not self.has_zookeeper:
            output_of(java(self.class_path, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", file))
        return file

    def _addresses(self, listener):
        return [f"127.0.0.1:{ports[listener]}" for ports in self.ports.values()]

    def url(self, listener="PLAINTEXT"):
        return "kafka://" + ",".join(self._addresses(listener))

    def start(self, *brokers):
        for broker in brokers:
            self.processes[broker] = Process(java(self.class_path, "kafka.Kafka", self.files[broker]))
        for broker in brokers:
            port = self.ports[broker]["PLAINTEXT"]
            self.processes[broker].until(f"broker {broker} listens", lambda port=port: listens(port))

    def kill(self, broker):
        self.processes[broker].kill()

    def await_in_sync(self):
        def in_sync():
            partitions = [it for topic in self.topics().values() for it in topic.partitions.values()]
            return all(len(it.isrs) == len(it.replicas) for it in partitions)

        until("all replicas are in sync", in_sync)

    def batches(self, topic):
        """Returns the headers of partition 0 on the first broker's disk, which show what a fixture really contains."""
        batches = []
        for segment in sorted((WORK / "kafka-1" / f"{topic}-0").glob("*.log")):
            try:
                data = segment.read_bytes()
            except FileNotFoundError:
                # The cleaner is replacing this segment.
                continue
            while data:
                first, length, attributes, last_delta = struct.unpack_from(">qi9xhi", data)
                batches.append(Batch(first, first + last_delta, attributes))
                data = data[12 + length :]
        return batches
