"""The ways to install Ottla, and the guards that each of them has by default."""

import base64
import json
import os
import shlex
import subprocess
from pathlib import Path

import support
import yaml
from brokers import IMAGE, OLD_IMAGE, Brokers, assert_refused, install, upgrade
from load import Load, secured
from support import passed, wait_for


def uninstall(brokers, manual):
    manual.run("Uninstalling", 0)
    brokers.wait_for_pods(0)
    manual.run("Uninstalling", 1)


def saved_login(manual):
    """Saves ca.crt and admin.password, and returns the client settings for them."""
    manual.run("TLS and authentication")
    return secured(Path("ca.crt").resolve(), *Path("admin.password").read_text().strip().split(":"))


def follow_the_notes():
    """Runs the commands that Helm prints."""
    paragraphs = support.run("helm", "get", "notes", "ottla").split("\n\n")
    check, save, inside, forward, outside = (it for it in paragraphs if it.startswith("  "))
    output = support.run("bash", "-ec", f"{check}\n{save}\n{inside}")
    assert "healthy" in output and "3 brokers:" in output, output
    with subprocess.Popen(shlex.split(forward), stdout=subprocess.PIPE, text=True) as process:
        try:
            assert "Forwarding" in process.stdout.readline()
            assert "ottla-0" in support.run("bash", "-ec", outside)
        finally:
            process.kill()


def assert_closed_to_strangers():
    status = support.run("curl", "-sS", "--cacert", "ca.crt", "-o", "/dev/null", "-w", "%{http_code}", "https://ottla-client:8080/v1/topics")
    assert status == "401", status
    assert support.attempt("kcat", "-L", "-b", "ottla-client:9092").returncode != 0


def defaults(cluster, manual):
    brokers = Brokers(cluster)
    manual.run("Installing", 1)
    brokers.wait_for_log(0, "memory=1907 MiB (cgroup)")
    follow_the_notes()
    assert_closed_to_strangers()
    passed("the default chart requires TLS and a login, and its notes work")

    secret, processes = cluster.get("secret/ottla-security")["data"], brokers.processes()
    brokers.ottla("topic", "create", "kept", "--partitions", "6")
    load = Load(brokers.bootstrap, "kept", settings=saved_login(manual))
    support.run(*upgrade())
    brokers.wait_until_healthy(1, 2, 3)
    assert brokers.processes() == processes
    assert_refused(upgrade("security.enabled=false"), "could not reach the others")
    assert_refused(upgrade("security.enabled=true"), "set security.generateCertificates=true")
    cluster.kubectl("delete", "secret", "ottla-security")
    assert_refused(upgrade(), "restore that Secret")
    released = yaml.safe_load_all(support.run("helm", "get", "hooks", "ottla", "--revision", "1"))
    cluster.apply(*(it for it in released if it and it["kind"] == "Secret"))
    support.run(*upgrade())

    # A rollback leaves an edit of the Secret alone.
    secret["ca.crt"] = base64.b64encode(base64.b64decode(secret["ca.crt"]) + b"\n").decode()
    cluster.kubectl("patch", "secret", "ottla-security", "--patch", json.dumps({"data": secret}))
    support.run("helm", "rollback", "ottla", "1")
    assert cluster.get("secret/ottla-security")["data"] == secret

    manual.run("Uninstalling", 0)
    brokers.wait_for_pods(0)
    support.run(*install("replicas=4"))
    brokers.wait_until_healthy(1, 2, 3, 4)
    assert cluster.get("secret/ottla-security")["data"] == secret
    load.wait_for_progress()
    load.verify()
    passed("upgrades and a second installation keep the CA, the password and the cluster")

    support.run(*upgrade("replicas=0"))
    brokers.wait_for_pods(0)
    assert_refused(upgrade("replicas=3"), "would strand the replicas of broker 4")
    passed("Helm refuses to scale away a broker that is not running")

    brokers.kubectl("delete", "pvc", "--selector=app=ottla")
    support.run(*upgrade("replicas=4"))
    brokers.wait_for_refusal(0, 1, 2, 3)
    passed("the loss of all volumes starts no second cluster")
    uninstall(brokers, manual)


def unsecured_release(cluster, manual):
    brokers = Brokers(cluster)
    support.run(os.environ["OLD_OTTLA"], "generate", "chart", "old-chart")
    support.run("helm", "install", "ottla", "./old-chart", f"--set=image={OLD_IMAGE}")
    brokers.wait_until_healthy(1, 2, 3)
    brokers.ottla("topic", "create", "open", "--partitions", "6")
    load, spec = Load(brokers.bootstrap, "open"), cluster.get("statefulset/ottla")["spec"]
    assert_refused(upgrade(f"image={IMAGE}"), "set security.enabled=false")
    assert cluster.get("statefulset/ottla")["spec"] == spec and not cluster.kubectl("get", "secret/ottla-security", "--ignore-not-found")
    reused = support.run("helm", "upgrade", "ottla", "./ottla-chart", "--reuse-values", "--dry-run=server")
    assert "- --insecure" in reused and "--secure" not in reused
    support.run(*upgrade(f"image={IMAGE}", "security.enabled=false"))
    brokers.wait_until_healthy(1, 2, 3)
    load.wait_for_progress()

    manual.run("Uninstalling", 0)
    brokers.wait_for_pods(0)
    assert_refused(install(), "set security.enabled=false")
    support.run(*install("security.enabled=false"))
    brokers.wait_until_healthy(1, 2, 3)
    passed("an unsecured release needs security.enabled=false, and then keeps its clients")

    securing = ["security.enabled=true", "security.generateCertificates=true"]
    assert_refused(upgrade(*securing), "could not reach the others")
    support.run(*upgrade(*securing, "settings.allow-plaintext=true", "settings.insecure=true"))
    brokers.wait_until_healthy(1, 2, 3)
    load.verify()
    brokers.ottla("topic", "create", "closed", "--partitions", "6")
    load = Load(brokers.bootstrap, "closed", settings=saved_login(manual))
    support.run(*upgrade("settings.allow-plaintext=false", "settings.insecure=false"))
    brokers.wait_until_healthy(1, 2, 3)
    load.verify()
    assert_closed_to_strangers()
    passed("a running cluster is secured with generated certificates")
    uninstall(brokers, manual)


def rendered_without_a_cluster(cluster, manual):
    brokers = Brokers(cluster)
    manual.run("Argo CD and helm template")
    brokers.wait_until_healthy(1, 2, 3)
    login = ["--ca", "ottla-ca/ca.crt", "--credentials", "ottla-ca/admin.password"]
    wait_for("the login works", lambda: support.run("ottla", "cluster", "health", "--server", "https://ottla-client:8080", *login))
    passed("the output of `helm template` works with a supplied CA")
    cluster.kubectl("delete", "statefulset,service,pdb,role,rolebinding,serviceaccount", "--selector=app=ottla")
    brokers.wait_for_pods(0)
    manual.run("Uninstalling", 1)
    cluster.kubectl("delete", "secret", "ottla-ca")


def plain_manifests(cluster):
    brokers = Brokers(cluster)
    manifests = support.run("ottla", "generate", "kubernetes", "--insecure", "--image", IMAGE)
    support.run("bash", "-ec", "\n".join(line[1:] for line in manifests.splitlines() if line.startswith("#   ")))
    cluster.kubectl("apply", "--filename", support.write("ottla.yaml", manifests))
    brokers.wait_until_healthy(1, 2, 3)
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


def register(cluster, kind):
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    resource = {
        "group": "cert-manager.io",
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    metadata = {"name": f"{plural}.cert-manager.io"}
    cluster.apply({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": resource})
    wait_for("the resource exists", lambda: cluster.get(plural))


def refuses_a_changing_ca(cluster):
    def resource(kind, spec):
        return {"apiVersion": "cert-manager.io/v1", "kind": kind, "metadata": {"name": "mine"}, "spec": spec}

    values = f"security.certManager.enabled=true,security.certManager.clusterId={'a' * 32},security.certManager.issuerRef.name=mine"
    preview = [*install(values), "--dry-run=server"]
    ca, duration, key = {"secretName": "mine", "isCA": True}, {"duration": "87600h0m0s"}, {"privateKey": {"rotationPolicy": "Never"}}
    cluster.apply(resource("Issuer", {"ca": {"secretName": "mine"}}))
    for spec in [ca, ca | duration, ca | key]:
        cluster.apply(resource("Certificate", spec))
        assert_refused(preview, "a renewal of the CA would split the cluster")
    cluster.kubectl("create", "secret", "generic", "ottla-tls", "--from-literal=ca.crt=bundle")
    support.run(*preview)
    cluster.kubectl("delete", "secret", "ottla-tls")
    cluster.apply(resource("Certificate", ca | duration | key))
    support.run(*preview)
    cluster.kubectl("delete", "issuer/mine", "certificate/mine")
    passed("Helm refuses a CA whose renewal would split the cluster")


def cert_manager(cluster, manual):
    # No package has cert-manager, so the test registers its resources and serves the requests.
    for kind in ["Certificate", "Issuer"]:
        register(cluster, kind)
    refuses_a_changing_ca(cluster)
    brokers = Brokers(cluster)
    manual.run("cert-manager")
    certify("ca", cluster.get("certificate/ottla-authority")["spec"]["commonName"])
    for certificate in cluster.get("certificates")["items"]:
        if not certificate["spec"].get("isCA"):
            issue(cluster, certificate["spec"])
    brokers.wait_until_healthy(1, 2, 3)

    brokers.ottla("topic", "create", "issued", "--partitions", "3")
    Load(brokers.bootstrap, "issued", settings=saved_login(manual)).verify()
    assert_refused(upgrade("security.certManager.issuerRef.name=other"), "another issuer would split the cluster")
    assert_refused(upgrade(f"security.certManager.clusterId={'a' * 32}"), "the id of the existing cluster")
    passed("the certificates that the chart requests work")
    uninstall(brokers, manual)
    cluster.kubectl("delete", "secret", "ottla-tls")
    assert not cluster.get("secrets")["items"]


def existing_secret(cluster, manual):
    brokers = Brokers(cluster)
    for number in range(3):
        manual.run("Your own certificates", number)
    login = Path("ottla-security/admin.password").read_text().strip()
    for suffix in ["", ".default", ".default.svc", ".default.svc.cluster.local"]:
        url = f"https://ottla-client{suffix}:8080/v1/brokers"
        listed = wait_for(url, lambda url=url: support.run("curl", "-fsS", "--cacert", "ottla-security/ca.crt", "-u", login, url))
        assert len(json.loads(listed)["brokers"]) == 3
    report = support.attempt("kubectl", "exec", "ottla-0", "--", "ottla", "doctor").stdout
    assert "/data" in report and "Read-only" not in report and "chmod" not in report, report
    passed("a secured cluster installs, and every name of its Service works")
    assert_refused(["helm", "upgrade", "ottla", "./ottla-chart", f"--set=image={IMAGE}"], "security.enabled=true if it has your own")
    uninstall(brokers, manual)

    manual.run("Without Helm")
    brokers.wait_until_healthy(1, 2, 3)
    passed("the manifests of a secured cluster work")
    cluster.kubectl("delete", "--filename=ottla.yaml")
    brokers.wait_for_pods(0)
    manual.run("Uninstalling", 1)
