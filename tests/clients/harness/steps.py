"""Runs the steps of a suite. Steps are independent of each other, and STEPS='NAME…' selects some of them."""

import os
import sys
import time
import traceback


def run_steps(suite, steps, *arguments):
    names = [step.__name__ for step in steps]
    selected = os.environ.get("STEPS", "").split() or names
    if not set(selected) <= set(names):
        sys.exit(f"the steps of {suite} are: {' '.join(names)}")
    failed = []
    for step in steps:
        if step.__name__ not in selected:
            continue
        began = time.monotonic()
        try:
            step(*arguments)
            print(f"{suite}: {step.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
        except Exception:  # noqa: BLE001 - The remaining steps still run.
            print(f"FAILED {step.__name__}\n{traceback.format_exc()}", flush=True)
            failed.append(step.__name__)
    if failed:
        sys.exit(f"failed: STEPS='{' '.join(failed)}'")


def assert_equal(actual, expected):
    assert actual == expected, f"got {actual!r:.2000}\nexpected {expected!r:.2000}"


def assert_mentions(output, *texts):
    for text in texts:
        assert text.lower() in output.lower(), f"{text!r} is missing from:\n{output}"
