"""Child processes and temporary files, none of which outlives the suite."""

import atexit
import itertools
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from launcher import DIE_WITH_PARENT

DEADLINE = 180
WORK = Path(tempfile.mkdtemp(prefix="ottla-clients-"))
atexit.register(shutil.rmtree, WORK, ignore_errors=True)
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

_files = itertools.count()


def until(what, condition):
    """Waits for the condition to return a true value, and returns it."""
    end = time.monotonic() + DEADLINE
    while not (result := condition()):
        assert time.monotonic() < end, f"not within {DEADLINE} s: {what}"
        time.sleep(0.2)
    return result


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def properties(settings):
    """Writes a properties file without escaping the values, and returns its path."""
    path = WORK / f"{next(_files)}.properties"
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return path


def java(class_path, *words):
    """Returns the command line of a JVM that is tuned for a short run."""
    flags = ["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", f"-Djava.io.tmpdir={WORK}"]
    return ["java", *flags, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", class_path, *words]


def output_of(words):
    """Runs a command that must succeed, and returns its standard output."""
    done = subprocess.run(words, capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert done.returncode == 0, f"{words}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


class Process:
    """A background process. As a context manager, it ends with the block and prints its output after a failure."""

    def __init__(self, words, **options):
        self.log = WORK / f"{next(_files)}.log"
        with self.log.open("w") as log:
            self.child = subprocess.Popen([*DIE_WITH_PARENT, *words], stdin=subprocess.PIPE, stdout=log, stderr=log, **options)
        atexit.register(self.kill)

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(f"--- output of {self.child.args}\n{self.output()[-4000:]}", flush=True)
        self.stop()

    def output(self):
        return self.log.read_text(errors="replace")

    def until(self, what, condition):
        """Waits for the condition, and fails at once if the process exits."""

        def checked():
            assert self.child.poll() is None, f"exit code {self.child.returncode} before {what}\n{self.output()[-4000:]}"
            return condition()

        return until(what, checked)

    def wait(self):
        return self.child.wait(DEADLINE)

    def stop(self):
        self.child.terminate()
        self.wait()

    def kill(self):
        self.child.kill()
        self.wait()
