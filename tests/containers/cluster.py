"""A Kubernetes cluster of one node, which runs in a sandbox.

The sandbox's own network is inside the cluster: it resolves names as a pod of the namespace `default` does, and reaches pods
and Services. A second network is outside, and reaches only the node's address.
"""

import json
import os
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import images
from sandbox import HOST_NAME
from support import attempt, passed, run, show, wait_for, write

NODE_ADDRESS, OUTSIDE_ADDRESS = "192.0.2.1", "192.0.2.2"
POD_RANGE, BRIDGE_ADDRESS = "10.244.0.0/16", "10.244.0.1"
SERVICE_RANGE, API_ADDRESS = "10.96.0.0/16", "10.96.0.1"
PAUSE_IMAGE = "localhost/pause:1"
# A released volume is never reused, and the whole scenario claims about fifty.
VOLUMES = 80
DUMPED_LINES = 60
CONTAINERD_SETTINGS = f"""
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "/run/pod-network" }}
"""
COREFILE = """
cluster.local {{
    bind {address}
    errors
    kubernetes {{
        kubeconfig {kubeconfig} test
        ttl 2
    }}
    cache 2
}}
. {{
    bind {address}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""


def full_name(tag):
    """Returns the name that Kubernetes looks for when a pod names the image `tag`."""
    first, slash, _ = tag.partition("/")
    if not slash:
        return f"docker.io/library/{tag}"
    return tag if first == "localhost" or "." in first or ":" in first else f"docker.io/{tag}"


class Cluster:
    """The sandbox's cluster. Once it has started, any process in the sandbox can use it through a new `Cluster()`."""

    node, node_address, zone = HOST_NAME, NODE_ADDRESS, "zone-a"
    # The prefixes of commands that run in each network.
    inside, outside = (), ("ip", "netns", "exec", "outside")

    def __init__(self):
        self.directory, self.kubeconfig, self.daemons = Path.home() / "cluster", os.environ["KUBECONFIG"], {}
        self.ca, self.certificate, self.key = (str(self.directory / name) for name in ["ca.crt", "admin.crt", "admin.key"])

    def kubectl(self, *args, **options):
        return run("kubectl", *args, **options)

    def get(self, *args):
        return json.loads(self.kubectl("get", *args, "--output=json"))

    def apply(self, *objects):
        self.kubectl("apply", "--filename=-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def build_image(self, binary, tag):
        """Builds the image of `binary`, and loads it onto the node."""
        images.build(binary, full_name(tag))
        self.load_image(full_name(tag))

    def load_image(self, name):
        with tempfile.TemporaryDirectory() as directory:
            run("podman", "save", "--output", f"{directory}/image.tar", name)
            run("ctr", "--namespace=k8s.io", "images", "import", f"{directory}/image.tar")

    def volume_path(self, claim):
        """Returns the directory behind a bound PersistentVolumeClaim."""
        return self.directory / self.get("pvc", claim)["spec"]["volumeName"]

    def spawn(self, program, *args):
        """Starts a program that runs as long as the sandbox, and whose log is part of `dump`."""
        with (self.directory / f"{program}.log").open("a") as log:
            self.daemons[program] = subprocess.Popen([program, *args], stdout=log, stderr=log)
        return self.daemons[program]

    def dump(self):
        show("tail", "--lines=10", *sorted(self.directory.glob("*.log")))
        show("kubectl", "get", "events", "--all-namespaces", "--sort-by=.lastTimestamp")
        # These files include the previous run of a container, and do not depend on the API server.
        show("tail", "--verbose", f"--lines={DUMPED_LINES}", *sorted(Path("/var/log/pods").glob("*/*/*.log")))
        show("kubectl", "get", "nodes,statefulsets,jobs,services,pvc,pods", "--all-namespaces", "--output=wide")

    @contextmanager
    def started(self):
        """Starts the cluster, and prints its state if the block fails. The cluster ends with the sandbox."""
        self.directory.mkdir()
        try:
            self._create_networks()
            self._create_credentials()
            self._start_control_plane()
            self._start_node()
            self._create_volumes()
            self._wait_until_usable()
            passed("Kubernetes is ready")
            yield self
        except Exception:
            self.dump()
            raise

    def _wait_for(self, description, *command):
        def succeeds():
            for program, process in self.daemons.items():
                assert process.poll() is None, f"{program} exited with {process.returncode}"
            return run(*command)

        wait_for(description, succeeds)

    def _create_networks(self):
        for command in [
            # Without an address of its own, a bridge changes it as pods come and go.
            "link add cni0 address 02:00:00:00:00:01 up type bridge",
            f"address add {BRIDGE_ADDRESS}/16 dev cni0",
            f"route add {SERVICE_RANGE} dev cni0",
            "netns add outside",
            "link add eth0 up type veth peer name eth0 netns outside",
            f"address add {NODE_ADDRESS}/24 dev eth0",
            f"-netns outside address add {OUTSIDE_ADDRESS}/24 dev eth0",
            "-netns outside link set eth0 up",
            "-netns outside link set lo up",
        ]:
            run("ip", *command.split())
        for name in ["ipv4/ip_forward", "bridge/bridge-nf-call-iptables"]:
            Path("/proc/sys/net", name).write_text("1")
        search = "default.svc.cluster.local svc.cluster.local cluster.local"
        write("/etc/resolv.conf", f"nameserver {BRIDGE_ADDRESS}\nsearch {search}\noptions ndots:5\n")
        write("/etc/netns/outside/resolv.conf", "")
        write("/etc/hosts", f"127.0.0.1 localhost\n{NODE_ADDRESS} {HOST_NAME}\n")
        addresses = {"type": "host-local", "subnet": POD_RANGE, "routes": [{"dst": "0.0.0.0/0"}]}
        bridge = {"type": "bridge", "bridge": "cni0", "isGateway": True, "hairpinMode": True, "ipam": addresses}
        write("/run/pod-network/pods.conflist", json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}))

    def _create_credentials(self):
        """Issues one administrator's certificate for all components. Pods have only the rights of their service accounts."""
        request, ca_key = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc"], self.directory / "ca.key"
        run(*request, "-subj", "/CN=kubernetes", "-keyout", ca_key, "-out", self.ca)
        names = ",".join(f"DNS:kubernetes{suffix}" for suffix in ["", ".default", ".default.svc", ".default.svc.cluster.local"])
        request += ["-addext", f"subjectAltName=IP:{NODE_ADDRESS},IP:{API_ADDRESS},{names}"]
        request += ["-addext", "basicConstraints=critical,CA:FALSE", "-CA", self.ca, "-CAkey", ca_key]
        run(*request, "-subj", "/O=system:masters/CN=admin", "-keyout", self.key, "-out", self.certificate)
        self.kubectl("config", "set-cluster", "test", f"--server=https://{NODE_ADDRESS}:6443", f"--certificate-authority={self.ca}")
        self.kubectl("config", "set-credentials", "admin", f"--client-certificate={self.certificate}", f"--client-key={self.key}")
        self.kubectl("config", "set-context", "test", "--cluster=test", "--user=admin")
        self.kubectl("config", "use-context", "test")

    def _start_control_plane(self):
        # In memory, etcd does not wait for a disk that the brokers keep busy.
        self.spawn("etcd", "--data-dir=/run/etcd")
        self._wait_for("etcd is healthy", "curl", "--fail", "http://127.0.0.1:2379/health")
        self.spawn(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={NODE_ADDRESS}",
            f"--service-cluster-ip-range={SERVICE_RANGE}",
            "--authorization-mode=RBAC",
            f"--client-ca-file={self.ca}",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={self.key}",
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
            f"--service-account-key-file={self.key}",
            f"--service-account-signing-key-file={self.key}",
            f"--kubelet-client-certificate={self.certificate}",
            f"--kubelet-client-key={self.key}",
            "--kubelet-preferred-address-types=InternalIP",
        )
        self._wait_for("the API server is ready", "kubectl", "get", "--raw=/readyz")
        # On a busy machine, a component would lose its lease and exit, and the node would count as lost.
        common = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self.spawn("kube-scheduler", *common)
        self.spawn(
            "kube-controller-manager",
            *common,
            "--node-monitor-grace-period=10m",
            f"--root-ca-file={self.ca}",
            f"--service-account-private-key-file={self.key}",
        )

    def _start_node(self):
        self.spawn("containerd", "--config", write(self.directory / "containerd.toml", CONTAINERD_SETTINGS))
        images.set_up_podman()
        images.import_files(PAUSE_IMAGE, "/usr/bin", "catatonit", 'ENTRYPOINT ["/catatonit", "-P"]')
        self._wait_for("containerd is ready", "ctr", "version")
        self.load_image(PAUSE_IMAGE)
        settings = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"x509": {"clientCAFile": self.ca}},
            "cgroupDriver": "cgroupfs",
            "failCgroupV1": False,
            "failSwapOn": False,
            "oomScoreAdj": 0,
            # Tolerates limits that a sandbox cannot raise.
            "featureGates": {"KubeletInUserNamespace": True},
            "clusterDNS": [BRIDGE_ADDRESS],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            # An image that was collected could not be pulled again.
            "imageGCHighThresholdPercent": 100,
            "evictionHard": {"memory.available": "10Mi", "nodefs.available": "10Mi"},
            "runtimeRequestTimeout": "10m",
            # The longest time until a changed Secret or ConfigMap reaches a pod.
            "syncFrequency": "10s",
        }
        self.spawn(
            "kubelet",
            f"--kubeconfig={self.kubeconfig}",
            f"--config={write(self.directory / 'kubelet.json', json.dumps(settings))}",
            f"--node-ip={NODE_ADDRESS}",
            f"--node-labels=topology.kubernetes.io/zone={self.zone}",
        )
        self._wait_for("the node is ready", "kubectl", "wait", "--for=condition=Ready", f"node/{self.node}")
        self.spawn(
            "kube-proxy",
            f"--kubeconfig={self.kubeconfig}",
            f"--cluster-cidr={POD_RANGE}",
            "--proxy-mode=iptables",
            "--conntrack-max-per-core=0",
            "--oom-score-adj=0",
        )
        corefile = COREFILE.format(address=BRIDGE_ADDRESS, kubeconfig=self.kubeconfig)
        self.spawn("coredns", "-conf", write(self.directory / "Corefile", corefile))

    def _create_volumes(self):
        objects = [
            {
                "apiVersion": "storage.k8s.io/v1",
                "kind": "StorageClass",
                "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
                "provisioner": "kubernetes.io/no-provisioner",
                "volumeBindingMode": "WaitForFirstConsumer",
            }
        ]
        on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self.node]}
        for number in range(VOLUMES):
            path = self.directory / f"volume-{number}"
            (path / "lost+found").mkdir(mode=0o700, parents=True)
            spec = {
                "storageClassName": "local",
                "capacity": {"storage": "1Ti"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": str(path)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
            }
            objects.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": spec})
        self.apply(*objects)

    def _wait_until_usable(self):
        self._wait_for("pods can be created", "kubectl", "get", "serviceaccount/default", "configmap/kube-root-ca.crt")
        self.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        curl = ["curl", "--fail", "--max-time", "10", "--cacert", self.ca]
        self._wait_for("DNS and Services work", *curl, "https://kubernetes/livez")
        self._wait_for("the node is reachable from outside", *self.outside, *curl, f"https://{NODE_ADDRESS}:6443/livez")
        for address in [API_ADDRESS, BRIDGE_ADDRESS]:
            assert "unreachable" in attempt(*self.outside, "ip", "route", "get", address).stderr
        assert run("ip", "route", "show", "default") == ""
