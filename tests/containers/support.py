"""Commands, waits and progress lines for all scenarios."""

import os
import shlex
import subprocess
import time
from pathlib import Path

DEADLINE_SECONDS = 600
OTTLA = os.environ["OTTLA"]
TOOLS = Path(os.environ["TOOLS"])
REPOSITORY = Path(__file__).resolve().parents[2]
STARTED = time.monotonic()


class CommandFailed(AssertionError):
    """A command exited with a status other than 0."""


def attempt(*command, stdin="", timeout=DEADLINE_SECONDS, **options):
    """Runs a command that may fail, and returns its `CompletedProcess`."""
    words = list(map(str, command))
    return subprocess.run(
        words, input=stdin, capture_output=True, text=True, errors="replace", timeout=timeout, check=False, **options
    )


def run(*command, **options):
    """Runs a command that must succeed, and returns its standard output."""
    result = attempt(*command, **options)
    if result.returncode != 0:
        raise CommandFailed(f"`{shlex.join(result.args)}` exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout


def show(*command):
    """Prints a command and its output, to explain a failure."""
    print(f"\n$ {shlex.join(map(str, command))}")
    result = attempt("timeout", "--kill-after=5", "60", *command)
    print(result.stdout + result.stderr)


def wait_for(description, condition, seconds=DEADLINE_SECONDS):
    """Returns the first true value of `condition`. A command that fails in it counts as false."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if last := condition():
                return last
        except CommandFailed as error:
            last = error
        assert time.monotonic() < deadline, f"waited {seconds} s in vain until {description}; last result: {last}"
        time.sleep(1)


def write(path, text):
    path = Path(path)
    path.parent.mkdir(parents=True, exist_ok=True)
    # A link in a sandbox's /etc may lead to a file of the host.
    path.unlink(missing_ok=True)
    path.write_text(text)
    return path


def passed(part):
    print(f"{time.monotonic() - STARTED:5.0f} s  {part}")
