"""Checks the Helm chart without a cluster: it matches the generated manifests, its values take effect, and it refuses bad ones."""

import support
import yaml

SECURE = "security.enabled=true"


def template(*values):
    return ["helm", "template", "ottla", "chart", *(f"--set={value}" for value in values)]


def objects(*command):
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in yaml.safe_load_all(support.run(*command)) if it}


def pod_of(*values):
    return objects(*template(*values))["StatefulSet/ottla"]["spec"]["template"]["spec"]


def matches_the_manifests():
    for flags, value in [([], "security.secretName=ottla"), (["--secure"], SECURE)]:
        generated, rendered = objects("ottla", "generate", "kubernetes", *flags), objects(*template(value))
        assert rendered["ConfigMap/ottla-state"]["metadata"].pop("annotations") == {"helm.sh/resource-policy": "keep"}
        assert generated.keys() == rendered.keys()
        for name, it in rendered.items():
            assert it["metadata"].pop("namespace") == "default"
            assert it == generated[name], f"the chart has:\n{yaml.dump(it)}\nthe manifests have:\n{yaml.dump(generated[name])}"


def values_take_effect():
    assert pod_of("replicas=3") == pod_of("replicas=5"), "scaling would restart the pods"
    assert pod_of("resources.limits.memory=512Mi")["containers"][0]["resources"]["requests"] == {"cpu": "250m", "memory": "512Mi"}
    assert "runAsUser" not in pod_of("podSecurityContext.runAsUser=null")["securityContext"]

    settings = {"segment-bytes": 134217728, "console-name": 'a: "$(b)"', "http-host": ["a", "b"], "auto-create-topics": False}
    support.write("settings.yaml", yaml.dump({"settings": settings}))
    (container,) = objects(*template(), "--values=settings.yaml")["StatefulSet/ottla"]["spec"]["template"]["spec"]["containers"]
    flags = {"--segment-bytes=134217728", '--console-name=a: "$$(b)"', "--http-host=a", "--http-host=b", "--auto-create-topics=false"}
    assert flags <= set(container["args"]), container["args"]
    support.run(*container["command"], *container["args"], "--check")

    everything = [SECURE, "external.enabled=true", "external.host=a.example", "prometheus.podMonitor=true", "prometheus.rules=true"]
    rendered = objects(*template("name=log", "prometheus.credentialsSecret=login", *everything))
    assert all(it["metadata"]["name"].startswith("log") for it in rendered.values()), rendered.keys()
    assert rendered["PrometheusRule/log"]["spec"] == yaml.safe_load(support.run("ottla", "generate", "alerts"))


def bad_values_are_refused():
    outside = f"{SECURE},external.enabled=true"
    manager = f"{SECURE},security.certManager.enabled=true"
    issuer = f"security.certManager.issuerRef.name=ca,security.certManager.clusterId={'a' * 32}"
    for values, message in [
        ("replicas=2", "at least 3"),
        ("replicaCount=3", "replicaCount"),
        ("name=A_b", "must start with a letter"),
        ("podLabels.app=x", "selects the pods"),
        ("settings.node-id=1", "each pod derives it"),
        ("settings.require-client-certificates=true", "fail the probes"),
        ("external.enabled=true", "an administrator"),
        (f"{outside},external.host=a,settings.allow-plaintext=true", "an administrator"),
        (outside, "certificates cover"),
        (f"{outside},external.host=a,external.type=LoadBalancer", "must contain {pod}"),
        (manager, "a clusterId"),
        (f"{manager},{issuer},replicas=6", "add 6"),
        (f"{SECURE},prometheus.podMonitor=true", "credentialsSecret"),
    ]:
        result = support.attempt(*template(values))
        assert result.returncode != 0 and message in result.stderr, (values, result.stderr)


def run():
    support.run("ottla", "generate", "chart", "chart")
    support.run("helm", "lint", "--strict", "chart")
    for check in [matches_the_manifests, values_take_effect, bad_values_are_refused]:
        check()
        support.passed(check.__name__.replace("_", " "))
