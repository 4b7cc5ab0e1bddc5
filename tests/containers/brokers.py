"""An installation of Ottla in the Kubernetes of `cluster.py`."""

import json

import support
from support import wait_for

IMAGE = "registry.example/ottla:0.8.0"
OLD_IMAGE = "registry.example/ottla:0.6.0"


def install(*values):
    return ["helm", "install", "ottla", "./ottla-chart", f"--set=image={IMAGE}", *(f"--set={value}" for value in values)]


def upgrade(*values):
    return ["helm", "upgrade", "ottla", "./ottla-chart", "--reset-then-reuse-values", *(f"--set={value}" for value in values)]


class Brokers:
    def __init__(self, cluster, name="ottla", namespace="default"):
        self.cluster, self.name, self.namespace = cluster, name, namespace
        self.bootstrap = f"{name}-client.{namespace}.svc:9092"

    def kubectl(self, *args, **options):
        return self.cluster.kubectl("--namespace", self.namespace, *args, **options)

    def ottla(self, *args, **options):
        return self.kubectl("exec", "-i", f"{self.name}-0", "--", "ottla", *args, **options)

    def json(self, *args):
        return json.loads(self.ottla(*args, "--format", "json"))

    def members(self):
        return {broker["id"]: broker for broker in self.json("broker", "list")}

    def pods(self):
        return json.loads(self.kubectl("get", "pods", "--selector=app=ottla", "--output=json"))["items"]

    def processes(self):
        """Returns a value that changes whenever a node restarts."""
        return [pod["status"]["containerStatuses"][0]["containerID"] for pod in self.pods()]

    def scale(self, replicas):
        self.kubectl("scale", "statefulset", self.name, f"--replicas={replicas}")

    def wait_for_pods(self, count):
        wait_for(f"there are {count} pods", lambda: len(self.pods()) == count)

    def wait_for_log(self, ordinal, text):
        wait_for(f"pod {ordinal} logs {text!r}", lambda: text in self.kubectl("logs", f"{self.name}-{ordinal}"))

    def wait_until_healthy(self, *nodes):
        """Waits until the cluster consists of these nodes, each of which has replicas if any has."""

        def has_settled():
            pods, members = self.pods(), self.members()
            return (
                len(pods) == len(nodes)
                and not any("deletionTimestamp" in pod["metadata"] for pod in pods)
                and members.keys() == set(nodes)
                and all(broker["state"] == "active" for broker in members.values())
                and len({broker["replicas"] > 0 for broker in members.values()}) == 1
                and self.ottla("cluster", "health")
            )

        self.kubectl("rollout", "status", "statefulset", self.name)
        wait_for(f"the nodes {nodes} are healthy", has_settled)

    def lose_volumes(self, *ordinals):
        pods = [f"{self.name}-{ordinal}" for ordinal in ordinals]
        self.kubectl("delete", "pvc", "--wait=false", *(f"data-{pod}" for pod in pods))
        self.kubectl("delete", "pod", "--grace-period=1", *pods)
        self.wait_for_refusal(*ordinals)

    def schedule(self, pod):
        """Deletes a pod that stays pending after its claim was replaced, as the manual says. Returns whether it was scheduled."""
        try:
            return self.kubectl("wait", "--for=condition=PodScheduled", "--timeout=20s", pod)
        except support.CommandFailed:
            self.kubectl("delete", pod)
            return False

    def wait_for_refusal(self, *ordinals):
        """Waits until pods with empty volumes have refused to start, and checks that they wrote nothing."""
        for ordinal in ordinals:
            wait_for(f"pod {ordinal} is scheduled", lambda ordinal=ordinal: self.schedule(f"pod/{self.name}-{ordinal}"))
            self.wait_for_log(ordinal, "A wiped or new disk needs a node id")
            volume = self.cluster.volume_path(f"data-{self.name}-{ordinal}")
            assert [path.name for path in volume.iterdir()] == ["lost+found"]


def assert_refused(command, message):
    result = support.attempt(*command)
    assert result.returncode != 0 and message in result.stderr, result
