"""The parts of Kubernetes that the generated manifests use: the kubelet, the StatefulSet controller and cluster DNS.

Every value that a pod sees comes from the manifests. A Service's virtual address is modelled as DNS records of its endpoints.
"""

import http.client
import itertools
import os
import re
import shutil
import ssl

import yaml
from runtime import OTTLA, Container, Host, run, wait_for

NAMESPACE = "streaming"
CLUSTER_DOMAIN = "k8s.example"


def resolver_settings(namespace):
    return f"search {namespace}.svc.{CLUSTER_DOMAIN} svc.{CLUSTER_DOMAIN} {CLUSTER_DOMAIN}\noptions ndots:5\n"


def expand(text, environment):
    """Expands $(NAME) and $$ in a command or an argument, as the kubelet does."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda it: "$" if it[0] == "$$" else environment.get(it[1], it[0]), text)


class Kubernetes:
    def __init__(self, work, *flags):
        text = run(OTTLA, "generate", "kubernetes", *flags)
        (work / "manifests.yaml").write_text(text)
        run("kubernetes-validate", "--strict", work / "manifests.yaml")
        objects = list(yaml.safe_load_all(text))
        (stateful_set,) = (it for it in objects if it["kind"] == "StatefulSet")
        self.name, self.spec = stateful_set["metadata"]["name"], stateful_set["spec"]
        self.pod_spec = self.spec["template"]["spec"]
        (self.container,) = self.pod_spec["containers"]
        self.services = {it["metadata"]["name"]: it["spec"] for it in objects if it["kind"] == "Service"}
        labels = self.spec["template"]["metadata"]["labels"]
        assert all(service["selector"].items() <= labels.items() for service in self.services.values())
        assert self.spec["podManagementPolicy"] == "Parallel", "only this policy is modelled"
        self.pods, self.ready, self.objects, self.projections = {}, set(), {}, []
        self.serial = itertools.count()
        self.host = Host(work, self.resolve)
        # The test's own clients run in another namespace than the brokers.
        self.host.use_resolver(resolver_settings("applications"))

    def resolve(self, name, _client):
        for service, spec in self.services.items():
            domain = f"{service}.{NAMESPACE}.svc.{CLUSTER_DOMAIN}"
            pods = [it for it in list(self.pods.values()) if spec.get("publishNotReadyAddresses") or it in self.ready]
            if name == domain:
                return [pod.address for pod in pods]
            if service == self.spec["serviceName"] and spec["clusterIP"] == "None" and name.endswith(f".{domain}"):
                return [pod.address for pod in pods if name == f"{pod.hostname}.{domain}"]
        return []

    def apply(self, kind, name, files):
        """Creates or replaces a Secret or a ConfigMap, and updates the volumes that show it."""
        self.objects[kind, name] = files
        for key, directory, mode in self.projections:
            if key == (kind, name):
                self.project(files, directory, mode)

    def project(self, files, directory, mode):
        """Writes files as the kubelet does: owned by root and the fsGroup, behind the link ..data."""
        version = directory / f"..{next(self.serial)}"
        version.mkdir()
        for name, content in files.items():
            (version / name).write_text(content)
            os.chown(version / name, 0, self.pod_spec["securityContext"]["fsGroup"])
            (version / name).chmod(mode | 0o440)
        (directory / "..data_tmp").symlink_to(version.name)
        (directory / "..data_tmp").rename(directory / "..data")
        for name in files:
            if not (directory / name).is_symlink():
                (directory / name).symlink_to(f"..data/{name}")

    def claim(self, ordinal):
        (template,) = self.spec["volumeClaimTemplates"]
        return self.host.work / f"{template['metadata']['name']}-{self.name}-{ordinal}"

    def volumes(self, ordinal):
        claim = self.claim(ordinal)
        if not claim.exists():
            (claim / "lost+found").mkdir(parents=True)
            for path in [claim, claim / "lost+found"]:
                os.chown(path, 0, self.pod_spec["securityContext"]["fsGroup"])
                path.chmod(0o2775)
        volumes = {self.spec["volumeClaimTemplates"][0]["metadata"]["name"]: claim}
        for volume in self.pod_spec["volumes"]:
            directory = volumes[volume["name"]] = self.host.directory(f"volume{next(self.serial)}")
            if "emptyDir" in volume:
                directory.chmod(0o777)
                continue
            kind = "secret" if "secret" in volume else "configMap"
            source = volume[kind]
            key, mode = (kind, source.get("secretName") or source["name"]), source.get("defaultMode", 0o644)
            self.project(self.objects.get(key, {}) if source.get("optional") else self.objects[key], directory, mode)
            self.projections.append((key, directory, mode))
        return volumes

    def create_pod(self, ordinal, faults=None):
        """Starts a pod. `faults` holds additional variables with which a test injects a fault."""
        volumes, security = self.volumes(ordinal), self.pod_spec["securityContext"]
        pod = Container(
            self.host,
            f"{self.name}-{ordinal}",
            domain=f"{self.spec['serviceName']}.{NAMESPACE}.svc.{CLUSTER_DOMAIN}",
            resolver=resolver_settings(NAMESPACE),
            mounts={
                it["mountPath"]: (volumes[it["name"]], it.get("readOnly", False)) for it in self.container["volumeMounts"]
            },
            read_only=self.container["securityContext"]["readOnlyRootFilesystem"],
        )
        environment = {it["name"]: it["value"] for it in self.container.get("env", [])} | (faults or {})
        pod.configure(environment, (security["runAsUser"], security["runAsGroup"]), [security["fsGroup"]])
        self.pods[ordinal] = pod
        return pod.start([expand(part, environment) for part in self.container["command"] + self.container["args"]])

    def probe(self, pod, name, path=None):
        """Runs a probe as the kubelet does: by IP address, without credentials, and without verifying the certificate."""
        pod.assert_running()
        request, timeout = self.container[name]["httpGet"], self.container[name].get("timeoutSeconds", 1)
        (port,) = (it["containerPort"] for it in self.container["ports"] if it["name"] == request["port"])
        if request["scheme"] == "HTTPS":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(pod.address, port, timeout=timeout, context=context)
        else:
            connection = http.client.HTTPConnection(pod.address, port, timeout=timeout)
        try:
            connection.request("GET", path or request["path"])
            return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def wait_until_ready(self, *ordinals):
        """Probes without the manifest's pauses, which is the worst case for a rolling update."""
        for pod in (self.pods[ordinal] for ordinal in ordinals):
            for name in ["startupProbe", "livenessProbe", "readinessProbe"]:
                wait_for(f"the {name} of {pod.hostname} passes", lambda pod=pod, name=name: self.probe(pod, name))
            self.ready.add(pod)

    def scale(self, replicas):
        missing = [ordinal for ordinal in range(replicas) if ordinal not in self.pods]
        for ordinal in missing:
            self.create_pod(ordinal)
        self.wait_until_ready(*missing)

    def terminate(self, ordinal):
        self.ready.discard(self.pods[ordinal])
        self.pods[ordinal].process.terminate()

    def wait_until_deleted(self, ordinal):
        assert self.pods[ordinal].process.wait(self.pod_spec["terminationGracePeriodSeconds"]) == 0
        self.kill(ordinal)

    def kill(self, ordinal):
        pod = self.pods.pop(ordinal)
        self.ready.discard(pod)
        pod.remove()

    def delete_claim(self, ordinal):
        shutil.rmtree(self.claim(ordinal))

    def roll(self):
        for ordinal in sorted(self.pods, reverse=True):
            self.terminate(ordinal)
            self.wait_until_deleted(ordinal)
            self.create_pod(ordinal)
            self.wait_until_ready(ordinal)
