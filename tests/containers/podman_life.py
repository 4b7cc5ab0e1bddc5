"""Runs the generated Compose file, and `ottla dev`, under Podman."""

import json
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import images
from support import (
    DEADLINE_SECONDS,
    OTTLA,
    TOOLS,
    attempt,
    passed,
    run,
    show,
    wait_for,
    write,
)

PROJECT = "test"


def containers():
    return run("podman", "ps", "--all", "--format={{.Names}}").split()


def inspect(container, field):
    return json.loads(run("podman", "container", "inspect", "--format={{json ." + field + "}}", container))


@contextmanager
def podman():
    images.set_up_podman()
    images.build(OTTLA, "ottla")
    try:
        yield
    except Exception:
        for container in containers():
            show("podman", "logs", "--tail=60", container)
        show("podman", "ps", "--all")
        raise


def round_trip(execute, kafka, http, topic):
    """Writes with each protocol, and reads everything back with each."""
    server = [f"--server={http}", f"--timeout={DEADLINE_SECONDS}s"]
    execute("ottla", "topic", "create", topic, "--partitions=3", *server)
    for partition in range(3):
        execute("kcat", "-b", kafka, "-P", "-t", topic, "-p", partition, "-Xenable.idempotence=true", stdin="kafka\n")
        execute("ottla", "produce", topic, "--partition", partition, *server, stdin="http\n")
    expected = ["http"] * 3 + ["kafka"] * 3
    assert sorted(execute("kcat", "-b", kafka, "-G", topic, "-o", "beginning", "-c6", "-q", topic).split()) == expected
    assert sorted(execute("ottla", "consume", topic, "--no-follow", *server).split()) == expected


def in_application(program, *args, **options):
    """Runs a client in another container of the project. kcat and its libraries come from the sandbox."""
    mounts = ["--volume=/usr:/usr:ro"] if program == "kcat" else []
    flags = ["--rm", "--interactive", f"--network={PROJECT}_default", f"--entrypoint={program}", *mounts]
    return run("podman", "run", *flags, "ottla", *args, **options)


@podman()
def compose():
    write("compose.yaml", run(OTTLA, "generate", "compose"))
    run(TOOLS / "compose/bin/docker-compose", "config", "--quiet")
    passed("Docker Compose accepts the file")
    project = partial(run, "podman-compose", f"--project-name={PROJECT}")

    def up():
        project("up", "--detach")
        assert len(containers()) == 3
        # Without systemd, Podman does not schedule health checks.
        wait_for("the services are healthy", lambda: [run("podman", "healthcheck", "run", name) for name in containers()])

    up()
    passed("three services become healthy")
    round_trip(run, "127.0.0.1:9092", "127.0.0.1:8080", "host")
    round_trip(in_application, "ottla-1:9092", "ottla-1:8080", "network")
    for port in [9080, 10080, 10081]:
        run("curl", "--fail", f"http://127.0.0.1:{port}/v1/topics")
    passed("Kafka and HTTP work from the host and from another container")

    for name in containers():
        modes = run("podman", "exec", name, "stat", "--format=%U:%a", "/data", "/shared").split()
        assert modes == ["ottla:700"] * 2, modes
    passed("the volumes are private")

    project("stop")
    assert [inspect(name, "State.ExitCode") for name in containers()] == [0, 0, 0]
    project("down")
    assert not containers()
    up()
    for topic in ["host", "network"]:
        assert sorted(run("kcat", "-b", "127.0.0.1:10092", "-C", "-t", topic, "-e", "-q").split()) == ["http"] * 3 + ["kafka"] * 3
    passed("the nodes stop cleanly, and the records survive down and up")

    project("down", "--volumes")
    assert run("podman", "volume", "ls", "--quiet") == ""
    passed("down --volumes deletes the data")


@podman()
def dev():
    refused = attempt("podman", "run", "--rm", "ottla", "dev")
    assert refused.returncode == 78 and "--insecure" in refused.stderr, refused
    passed("a node on all interfaces needs --insecure")

    ports = [f"--publish=127.0.0.1:{port}:{port}" for port in [8080, 9092]]
    run("podman", "run", "--detach", "--name=dev", *ports, "ottla", "dev", "--insecure")

    def ready_line():
        assert inspect("dev", "State.Running")
        return next((line for line in run("podman", "logs", "dev").splitlines() if line.startswith("{")), None)

    ready = json.loads(wait_for("the node is ready", ready_line))
    round_trip(run, ready["kafka"], ready["http"], "orders")
    run("kcat", "-b", ready["kafka"], "-P", "-t", "first-use", stdin="created\n")
    assert run("ottla", "consume", "first-use", "--no-follow", "--server", ready["http"]) == "created\n"
    passed("one node serves the host through published ports")

    run("podman", "stop", f"--time={DEADLINE_SECONDS}", "dev")
    assert inspect("dev", "State.ExitCode") == 0
    assert not list(Path(run("podman", "mount", "dev").strip(), "tmp").iterdir())
    passed("it stops cleanly and leaves no temporary files")
