"""Sends the same sequences of requests to Ottla and to another registry, and compares the answers.

    sequences.py OTTLA_URL OTHER_URL SEED COUNT [FILE]

It runs the cases of cases.py, and COUNT generated sequences. Both registries must be new, or at least must not have
seen this seed. A sequence ends at its first difference, which fails the run unless the manual lists it. FILE
gets the answers of the other registry, which `tests/it/schemas/confluent.rs` replays.

The registries number their ids independently, so each id is replaced by the order of its first appearance in the
sequence.
"""

import collections
import json
import random
import sys
import urllib.error
import urllib.request
from pathlib import Path

import cases

COMPARED = ("error_code", "id", "version", "is_compatible", "deleted", "metadata", "compatibility", "compatibilityLevel")
STEPS = 30
UNEXPLAINED = "UNEXPLAINED"


def generate(rng, name):
    """Yields requests about two subjects, with schemas that no other sequence has."""
    kind = rng.choice(["AVRO", "PROTOBUF", "JSON"])
    subjects = [f"{name}-a", f"{name}-b"]

    def body():
        request = {"schemaType": kind, "schema": cases.evolving(kind, name, rng.randrange(5))}
        if rng.random() < 0.15:
            request["metadata"] = {"properties": {"owner": rng.choice(["ann", "bob"])}}
        return request

    for _ in range(STEPS):
        subject, version = rng.choice(subjects), rng.choice([1, 2, 3, "latest"])
        versions, deleted = f"/subjects/{subject}/versions", rng.choice(["", "?deleted=true"])
        choices = [
            (10, ["POST", versions, body()]),
            (1, ["POST", versions, {**body(), "version": -1}]),
            (4, ["POST", f"/subjects/{subject}", body()]),
            (2, ["POST", f"/compatibility{versions}", body()]),
            (3, ["GET", f"{versions}/{version}{deleted}", None]),
            (2, ["GET", versions, None]),
            (2, ["DELETE", f"{versions}/{version}", None]),
            (1, ["PUT", f"/config/{subject}", {"compatibility": rng.choice(["NONE", "FORWARD", "FULL_TRANSITIVE"])}]),
        ]
        yield rng.choices([request for _, request in choices], [weight for weight, _ in choices])[0]


class Conversation:
    """One sequence of requests to one registry."""

    def __init__(self, url):
        self.url = url.rstrip("/")
        self.ids = []

    def ask(self, method, path, body):
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
        try:
            response = urllib.request.urlopen(urllib.request.Request(self.url + path, data, headers, method=method), timeout=60)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            self.last = answer = json.load(response)
        if not isinstance(answer, dict):
            return answer
        # Registries differ in how much they repeat of a registration.
        keys = ("error_code", "id") if method == "POST" and path.rstrip("/").endswith("/versions") else COMPARED
        answer = {key: answer[key] for key in (*keys, "is_compatible") if answer.get(key) is not None}
        if answer.get("deleted") is False:
            del answer["deleted"]
        # Confluent's registry has changed the code of an incompatible schema from 409.
        if answer.get("error_code") == 40901:
            answer["error_code"] = 409
        if "id" in answer:
            if answer["id"] not in self.ids:
                self.ids.append(answer["id"])
            answer["id"] = self.ids.index(answer["id"])
        return answer


def explain(request, other, had_schema, earlier):
    """Names a difference that the manual lists, or returns None."""
    _, path, body = request
    has_metadata = any(it and ("metadata" in it or "version" in it) for it in [body, *(step[2] for step in earlier)])
    if had_schema and path.startswith("/compatibility/"):
        return "a schema that the subject has is compatible"
    if had_schema and has_metadata:
        return "a schema that the subject has gets no new version for its metadata"
    if other == {"error_code": 40402} and any(method == "DELETE" for method, *_ in earlier):
        return "a soft-deleted version stays when its schema is registered again"
    return None


def compare(urls, name, requests):
    """Returns the steps before the first difference, with the other registry's answers, and the outcome."""
    ottla, other = (Conversation(url) for url in urls)
    steps = []
    for request in requests:
        method, path, body = request
        lookup = path.removeprefix("/compatibility").removesuffix("/versions")
        had_schema = method == "POST" and "id" in Conversation(urls[0]).ask("POST", lookup, body)
        own, expected = ottla.ask(*request), other.ask(*request)
        if own != expected:
            reason = explain(request, expected, had_schema, steps)
            if reason is None:
                print(f"{name}:", *map(json.dumps, [*steps, request]), f"Ottla: {ottla.last}", f"other: {other.last}", sep="\n")
            return steps, reason or UNEXPLAINED
        steps.append([*request, expected])
    return steps, "equal"


def main():
    if len(sys.argv) not in (5, 6):
        sys.exit(__doc__)
    urls, seed, count = sys.argv[1:3], int(sys.argv[3]), int(sys.argv[4])
    rng = random.Random(seed)
    sequences = dict(cases.sequences(seed))
    sequences |= {f"s{seed}n{number}": list(generate(rng, f"s{seed}n{number}")) for number in range(count)}
    results = [compare(urls, name, requests) for name, requests in sequences.items()]
    outcomes = collections.Counter(outcome for _, outcome in results)
    for outcome, times in outcomes.most_common():
        print(f"{times:6} {outcome}")
    print(f"{sum(len(steps) for steps, _ in results):6} requests got equal answers")
    if len(sys.argv) == 6:
        lines = ("\n".join(json.dumps(step, separators=(",", ":")) for step in steps) for steps, _ in results)
        Path(sys.argv[5]).write_text("\n\n".join(lines) + "\n")
    sys.exit(UNEXPLAINED in outcomes)


if __name__ == "__main__":
    main()
