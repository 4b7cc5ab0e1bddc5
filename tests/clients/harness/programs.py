"""The Java programs that tests/clients/run has installed beside Kafka's jars."""

from pathlib import Path

from .processes import java, output_of


class Programs:
    def __init__(self, jars):
        self.installed = Path(jars).parent

    def command(self, *words, jars="java"):
        return java(f"{self.installed}/classes:{self.installed}/{jars}/*", *map(str, words))

    def lines(self, *words):
        return output_of(self.command(*words)).splitlines()

    def configs(self, cluster, *words):
        """Runs kafka-configs."""
        return "\n".join(self.lines("kafka.admin.ConfigCommand", "--bootstrap-server", cluster.addresses, *words))
