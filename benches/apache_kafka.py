"""Installs and runs one Apache Kafka broker and its tools for the benchmarks. Needs Linux, Java and Maven."""

import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import launcher

ROOT = Path(__file__).resolve().parent.parent
JARS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "clients/java"
JAVA = ["java", "-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{JARS}/*"]
TOOL = [*JAVA, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
DEADLINE = 300

Process = subprocess.Popen[bytes]
# A suspended copier would not handle SIGTERM.
running = partial(launcher.running, stop=signal.SIGKILL, stdout=subprocess.DEVNULL)


def timed(*words: str) -> float:
    began = time.monotonic()
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}\n{done.stdout}{done.stderr}"
    return time.monotonic() - began


def until(process: Process, condition: Callable[[], bool]) -> None:
    end = time.monotonic() + DEADLINE
    while not condition():
        assert process.poll() is None and time.monotonic() < end, f"{process.args!r} has exited or is stuck"
        time.sleep(0.02)


def properties(path: Path, settings: Mapping[str, object]) -> str:
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return str(path)


def install_kafka() -> None:
    """Shares its jars with tests/clients/run."""
    pom, installed = ROOT / "tests/clients/kafka/java/pom.xml", JARS / "pom.xml"
    if not installed.exists() or installed.read_text() != pom.read_text():
        for jar in JARS.glob("*.jar"):
            jar.unlink()
        timed("mvn", "--batch-mode", "--file", str(pom), "dependency:copy-dependencies", f"-DoutputDirectory={JARS}")
        installed.write_text(pom.read_text())


@dataclass
class Broker:
    address: str
    pid: int


@contextmanager
def kafka_broker(work: Path) -> Iterator[Broker]:
    port, controller = launcher.free_port(), launcher.free_port()
    settings = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.voters": f"1@127.0.0.1:{controller}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
        "log.dirs": work / "kafka",
        "offsets.topic.num.partitions": 4,
        "offsets.topic.replication.factor": 1,
        "group.coordinator.append.linger.ms": 0,
    }
    file = properties(work / "server.properties", settings)
    timed(*TOOL, "kafka.tools.StorageTool", "format", "-t", "b3R0bGEtbWlncmF0aW9uMQ", "-c", file)

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with running(*JAVA, "kafka.Kafka", file) as broker:
        until(broker, listens)
        yield Broker(f"127.0.0.1:{port}", broker.pid)
