"""The ways to install Ottla, and the guards that each of them has by default."""

import base64
import json
from pathlib import Path

import support
import yaml
from brokers import IMAGE, Brokers, assert_refused, upgrade
from load import Load, secured
from support import passed, wait_for


def uninstall(brokers, manual):
    manual.run("Uninstalling", 0)
    brokers.wait_for_pods(0)
    manual.run("Uninstalling", 1)


def defaults(cluster, manual):
    brokers = Brokers(cluster)
    manual.run("Installing", 1)
    brokers.ottla("topic", "create", "kept", "--partitions", "6")
    load = Load(brokers.bootstrap, "kept")
    manual.run("Uninstalling", 0)
    brokers.wait_for_pods(0)
    support.run("helm", "install", "ottla", "./ottla-chart", f"--set=image={IMAGE},replicas=4")
    brokers.wait_until_healthy(1, 2, 3, 4)
    load.wait_for_progress()
    load.verify()
    passed("the default chart installs, and a second installation continues its cluster")

    assert_refused(upgrade("security.enabled=true"), "could not reach the others")
    support.run(*upgrade("replicas=0"))
    brokers.wait_for_pods(0)
    assert_refused(upgrade("replicas=3"), "would strand the replicas of broker 4")
    passed("Helm refuses to scale away a broker that is not running")

    brokers.kubectl("delete", "pvc", "--selector=app=ottla")
    support.run(*upgrade("replicas=4"))
    brokers.wait_for_refusal(0, 1, 2, 3)
    passed("the loss of all volumes starts no second cluster")
    uninstall(brokers, manual)


def plain_manifests(cluster, manual):
    brokers = Brokers(cluster)
    manual.run("Without Helm")
    brokers.wait_until_healthy(1, 2, 3)
    manifests = Path("ottla.yaml").read_text()
    cluster.kubectl("delete", "--filename=ottla.yaml")
    cluster.kubectl("delete", "pvc", "data-ottla-0", "data-ottla-1")
    brokers.wait_for_pods(0)
    cluster.kubectl("apply", "--filename=-", stdin=manifests.replace("replicas: 3", "replicas: 2"))
    for ordinal in [0, 1]:
        brokers.wait_for_log(ordinal, "waiting for ottla-2")
    brokers.scale(3)
    brokers.wait_for_refusal(0, 1)
    passed("the loss of two volumes and the ConfigMap starts no second cluster")
    cluster.kubectl("delete", "--filename=ottla.yaml")
    cluster.kubectl("delete", "pvc", "--selector=app=ottla")
    cluster.kubectl("delete", "secret", "ottla")

    secret = {"name": "ottla", "literals": [f"cluster.secret={'x' * 44}"]}
    changes = {"resources": ["ottla.yaml"], "namespace": "shop", "namePrefix": "shop-", "secretGenerator": [secret]}
    support.write("shop/ottla.yaml", manifests)
    support.write("shop/kustomization.yaml", yaml.dump(changes))
    cluster.kubectl("create", "namespace", "shop")
    cluster.kubectl("apply", "--kustomize=shop")
    brokers = Brokers(cluster, "shop-ottla", "shop")
    brokers.wait_until_healthy(1, 2, 3)
    passed("the generated manifests work, also with another namespace and a prefix")

    brokers.ottla("topic", "create", "scaled", "--partitions", "6")
    load = Load(brokers.bootstrap, "scaled", transactions=True)
    unsafe_scale_downs(brokers, load)
    load.verify()
    cluster.kubectl("delete", "namespace", "shop")


def unsafe_scale_downs(brokers, load):
    brokers.scale(1)
    for ordinal in [1, 2]:
        brokers.wait_for_log(ordinal, "a cluster needs 3 pods")
    load.wait_for_progress()
    brokers.scale(4)
    brokers.wait_until_healthy(1, 2, 3, 4)
    passed(f"the last three pods keep serving; longest gap {load.mark()['longest_gap']:.1f} s")

    brokers.ottla("topic", "create", "single", "--replication-factor", "1")
    brokers.ottla("produce", "single", stdin="only copy\n")
    brokers.ottla("partition", "move", "single-0", "--to", "4", "--wait")
    brokers.scale(5)
    brokers.wait_until_healthy(1, 2, 3, 4, 5)
    brokers.ottla("topic", "create", "wide", "--replication-factor", "5")
    brokers.scale(3)
    brokers.wait_for_log(3, "it cannot be decommissioned yet")
    wait_for("all other replicas have moved", lambda: "broker 4 is drained, and has 1 replica;" in str(brokers.json("cluster", "health")))
    load.wait_for_progress()
    brokers.scale(5)
    brokers.wait_until_healthy(1, 2, 3, 4, 5)
    brokers.scale(3)
    brokers.wait_for_log(3, "it cannot be decommissioned yet")
    brokers.ottla("topic", "delete", "wide", "--yes")
    brokers.wait_until_healthy(1, 2, 3)
    assert support.run("kcat", "-Ceq", "-b", brokers.bootstrap, "-t", "single") == "only copy\n"
    passed("a pod keeps serving until another broker can take its replicas")

    brokers.scale(5)
    wait_for("both pods have joined", lambda: {104, 105} <= brokers.members().keys())
    assert "removed-node-4" in brokers.kubectl("exec", f"{brokers.name}-3", "--", "ls", "/data")
    brokers.scale(3)
    brokers.wait_until_healthy(1, 2, 3)
    passed("a pod returns with a new id, and scaling straight back strands nothing")


def issue(cluster, request):
    """Fills the Secret of a Certificate, as a CA issuer of cert-manager does."""
    fields = {"DNS": "dnsNames", "IP": "ipAddresses", "URI": "uris"}
    names = ",".join(f"{kind}:{name}" for kind, field in fields.items() for name in request[field])
    purposes = ",".join(usage.replace(" auth", "Auth") for usage in request["usages"] if usage.endswith(" auth"))
    extensions = [f"subjectAltName={names}", f"extendedKeyUsage={purposes}", "basicConstraints=critical,CA:FALSE"]
    certify("tls", request["commonName"], "-CA=ca.crt", "-CAkey=ca.key", *(f"-addext={it}" for it in extensions))
    cluster.kubectl("create", "secret", "generic", request["secretName"], "--from-file=tls.crt,tls.key,ca.crt")
    cluster.kubectl("label", "secret", request["secretName"], *map("=".join, request["secretTemplate"]["labels"].items()))


def certify(file, name, *flags):
    key = ["-newkey=ec", "-pkeyopt=ec_paramgen_curve:P-256", "-noenc", f"-keyout={file}.key"]
    support.run("openssl", "req", "-x509", "-days=90", *key, f"-out={file}.crt", f"-subj=/CN={name}", *flags)


def cert_manager(cluster, manual):
    # No package has cert-manager, so the test registers its resource and serves the requests.
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    resource = {
        "group": "cert-manager.io",
        "scope": "Namespaced",
        "names": {"kind": "Certificate", "plural": "certificates"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    metadata = {"name": "certificates.cert-manager.io"}
    cluster.apply({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": resource})
    wait_for("the resource exists", lambda: cluster.get("certificates"))
    brokers = Brokers(cluster)
    manual.run("cert-manager")
    certify("ca", "issuer")
    for certificate in cluster.get("certificates")["items"]:
        issue(cluster, certificate["spec"])
    brokers.wait_until_healthy(1, 2, 3)

    brokers.ottla("topic", "create", "issued", "--partitions", "3")
    login = base64.b64decode(cluster.get("secret/ottla-tls")["data"]["admin.password"]).decode()
    Load(brokers.bootstrap, "issued", settings=secured(Path("ca.crt").resolve(), *login.split(":"))).verify()
    assert_refused(upgrade(f"security.certManager.clusterId={'a' * 32}"), "the id of the existing cluster")
    passed("the certificates that the chart requests work")
    uninstall(brokers, manual)
    cluster.kubectl("delete", "secret", "ottla-tls")
    assert not cluster.get("secrets")["items"]


def existing_secret(cluster, manual):
    brokers = Brokers(cluster)
    for number in range(3):
        manual.run("TLS and authentication", number)
    login = Path("ottla-security/admin.password").read_text().strip()
    for suffix in ["", ".default", ".default.svc", ".default.svc.cluster.local"]:
        url = f"https://ottla-client{suffix}:8080/v1/brokers"
        listed = wait_for(url, lambda url=url: support.run("curl", "-fsS", "--cacert", "ottla-security/ca.crt", "-u", login, url))
        assert len(json.loads(listed)["brokers"]) == 3
    report = support.attempt("kubectl", "exec", "ottla-0", "--", "ottla", "doctor").stdout
    assert "/data" in report and "Read-only" not in report and "chmod" not in report, report
    passed("a secured cluster installs, and every name of its Service works")
    uninstall(brokers, manual)
