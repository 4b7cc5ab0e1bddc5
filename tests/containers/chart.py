"""Checks the Helm chart without a cluster: it matches the generated manifests, its values take effect, and it refuses bad ones."""

import support
import yaml

SECURE, INSECURE = "security.enabled=true", "security.enabled=false"
GENERATED = "security.generateCertificates=true,security.secretName=ca"
MANAGER = f"security.certManager.enabled=true,security.certManager.clusterId={'a' * 32}"


def template(*values):
    return ["helm", "template", "ottla", "chart", *(f"--set={value}" for value in values)]


def objects(*command):
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in yaml.safe_load_all(support.run(*command)) if it}


def pod_of(*values):
    return objects(*template(GENERATED, *values))["StatefulSet/ottla"]["spec"]["template"]["spec"]


def matches_the_manifests():
    unchosen = support.attempt("ottla", "generate", "kubernetes")
    assert unchosen.returncode == 2 and "--insecure" in unchosen.stderr and not unchosen.stdout, unchosen
    for flag, value in [("--insecure", f"{INSECURE},security.secretName=ottla"), ("--secure", SECURE)]:
        generated, rendered = objects("ottla", "generate", "kubernetes", flag), objects(*template(value))
        assert rendered["ConfigMap/ottla-state"]["metadata"].pop("annotations") == {"helm.sh/resource-policy": "keep"}
        assert generated.keys() == rendered.keys()
        for name, it in rendered.items():
            assert it["metadata"].pop("namespace") == "default"
            assert it == generated[name], f"the chart has:\n{yaml.dump(it)}\nthe manifests have:\n{yaml.dump(generated[name])}"


def values_take_effect():
    assert pod_of("replicas=3") == pod_of("replicas=5"), "scaling would restart the pods"
    assert pod_of("resources.limits.memory=512Mi")["containers"][0]["resources"]["requests"] == {"cpu": "250m", "memory": "512Mi"}
    assert "runAsUser" not in pod_of("podSecurityContext.runAsUser=null")["securityContext"]
    strategy = objects(*template(SECURE, "updateStrategy.rollingUpdate.partition=2"))["StatefulSet/ottla"]["spec"]["updateStrategy"]
    assert strategy == {"rollingUpdate": {"partition": 2}}
    (container,) = pod_of("security.dnsNames={a.example}", "external.enabled=true", "external.host=k-{pod}.example")["containers"]
    assert {"name": "CERTIFICATE_NAMES", "value": "a.example+k-$(POD_NAME).example"} in container["env"], container["env"]

    settings = {"segment-bytes": 134217728, "console-name": 'a: "$(b)"', "http-host": ["a", "b"], "auto-create-topics": False}
    support.write("settings.yaml", yaml.dump({"settings": settings}))
    (container,) = objects(*template(INSECURE), "--values=settings.yaml")["StatefulSet/ottla"]["spec"]["template"]["spec"]["containers"]
    flags = {"--segment-bytes=134217728", '--console-name=a: "$$(b)"', "--http-host=a", "--http-host=b", "--auto-create-topics=false"}
    assert flags <= set(container["args"]), container["args"]
    support.run(*container["command"], *container["args"], "--check")

    everything = [SECURE, "external.enabled=true", "external.host=a.example", "prometheus.podMonitor=true", "prometheus.rules=true"]
    rendered = objects(*template("name=log", "prometheus.credentialsSecret=login", *everything))
    assert all(it["metadata"]["name"].startswith("log") for it in rendered.values()), rendered.keys()
    assert rendered["PrometheusRule/log"]["spec"] == yaml.safe_load(support.run("ottla", "generate", "alerts"))


def a_secured_cluster_renders_no_secret():
    for values in [SECURE, GENERATED, MANAGER]:
        rendered = objects(*template(values))
        assert rendered == objects(*template(values)) and not any(name.startswith("Secret/") for name in rendered), values
        assert "--secure=/run/ottla" in rendered["StatefulSet/ottla"]["spec"]["template"]["spec"]["containers"][0]["args"]


def the_ca_of_cert_manager_keeps_its_key():
    rendered = objects(*template(MANAGER))
    issuer = rendered[f"Issuer/{rendered['Certificate/ottla-node-1']['spec']['issuerRef']['name']}"]
    ca = rendered[f"Certificate/{issuer['spec']['ca']['secretName']}"]["spec"]
    assert ca["isCA"] and ca["privateKey"]["rotationPolicy"] == "Never" and ca["duration"] == "876000h", ca
    assert rendered[f"Issuer/{ca['issuerRef']['name']}"]["spec"] == {"selfSigned": {}}

    rendered = objects(*template(MANAGER, "security.certManager.issuerRef.name=mine"))
    assert rendered["Certificate/ottla-node-1"]["spec"]["issuerRef"]["name"] == "mine"
    assert not any(name.startswith("Issuer/") for name in rendered)


def bad_values_are_refused():
    outside = f"{SECURE},external.enabled=true"
    for values, message in [
        ("replicas=3", "each run would generate another CA"),
        ("security.generateCertificates=true", "each run would generate another CA"),
        ("security.secretName=ottla", "security.enabled=false if the Secret has cluster.secret"),
        (f"{INSECURE},{GENERATED}", "excludes"),
        (f"{MANAGER},{GENERATED}", "excludes"),
        (f"{INSECURE},{MANAGER}", "excludes"),
        (f"{SECURE},updateStrategy.rollingUpdate.maxUnavailable=2", "maxUnavailable"),
        ("replicas=2", "at least 3"),
        ("replicaCount=3", "replicaCount"),
        ("name=A_b", "must start with a letter"),
        ("podLabels.app=x", "selects the pods"),
        ("settings.node-id=1", "each pod derives it"),
        ("settings.require-client-certificates=true", "fail the probes"),
        (f"{INSECURE},external.enabled=true", "an administrator"),
        (f"{outside},external.host=a,settings.allow-plaintext=true", "an administrator"),
        (outside, "certificates cover"),
        (f"{outside},external.host=a,external.type=LoadBalancer", "must contain {pod}"),
        ("security.certManager.enabled=true", "a clusterId"),
        (f"{MANAGER},replicas=6", "add 6"),
        (f"{SECURE},prometheus.podMonitor=true", "credentialsSecret"),
    ]:
        result = support.attempt(*template(values))
        assert result.returncode != 0 and message in result.stderr, (values, result.stderr)


def run():
    support.run("ottla", "generate", "chart", "chart")
    support.run("helm", "lint", "--strict", "chart")
    for check in [
        matches_the_manifests,
        values_take_effect,
        a_secured_cluster_renders_no_secret,
        the_ca_of_cert_manager_keeps_its_key,
        bad_values_are_refused,
    ]:
        check()
        support.passed(check.__name__.replace("_", " "))
