"""Ottla: the release build of this repository, over HTTP and by Kafka's protocol; tiers are settings of the topic."""

import os

from .cluster import Cluster, answers


class Ottla(Cluster):
    name = "ottla"
    tiers = ("leader-cache", "majority-cache", "majority-fsync")
    record_files = r"/data/(journal|segments/[1-9]\d*/)"

    def listeners(self, at: int) -> dict[str, str]:
        http, peer = (f"127.0.0.1:{port}" for port in self.ports[at])
        return {"http": http, "peer": peer, "kafka": "none"}

    def command(self, at: int) -> list[str]:
        initial = (f"{n + 1}={self.listeners(n)['peer']}" for n in range(len(self.ports)))
        flags = self.listeners(at)
        flags |= {"advertise-peer": flags["peer"], "peer": f"{self.peer_host}:{self.ports[at][-1]}"}
        listening = [word for name, at in flags.items() for word in (f"--{name}", at)]
        return [
            os.environ["PEERS_OTTLA"], "server", "--node-id", str(at + 1), "--data", "data",
            *listening, "--initial", ",".join(initial),
        ]  # fmt: skip

    def is_ready(self, at: int) -> bool:
        http = self.listeners(at)["http"]
        return answers(f"http://{http}/v1/cluster/health", '"healthy":true')


class OttlaKafka(Ottla):
    """The same by the client that Kafka is measured with."""

    name = "ottla-kafka"
    ports_of_a_node = 3
    peer_ports = (2,)

    def listeners(self, at: int) -> dict[str, str]:
        kafka, http, peer = (f"127.0.0.1:{port}" for port in self.ports[at])
        return {"http": http, "peer": peer, "kafka": kafka}
