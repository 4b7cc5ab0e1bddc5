"""Checks that the resource use of a node levels off."""

import re
import ssl
from contextlib import suppress
from pathlib import Path

import httpx2

MIB = 1 << 20
GROWTH_MAX = 1.1
# What each figure may gain in addition. `state/` is not rewritten below 8 MiB, and then only once it has doubled.
SLACK = {"memory MiB": 24, "open files": 30, "state MiB": 16}


class Resources:
    def __init__(self, pid, data):
        self.process, self.state, self.samples = Path(f"/proc/{pid}"), data / "state", []

    def sample(self):
        state = 0
        for path in self.state.rglob("*"):
            with suppress(FileNotFoundError):
                state += path.stat().st_size
        memory = int(re.search(r"RssAnon:\s*(\d+) kB", (self.process / "status").read_text())[1]) * 1024
        files = len(list((self.process / "fd").iterdir()))
        self.samples.append({"memory MiB": memory // MIB, "open files": files, "state MiB": state // MIB})

    def verify(self):
        """Compares the peak of the last quarter with that of the second. The first one fills the caches."""
        count = len(self.samples)
        quarters = [self.samples[count * quarter // 4 : count * (quarter + 1) // 4] for quarter in range(4)]
        peaks = {name: [max(sample[name] for sample in quarter) for quarter in quarters] for name in SLACK}
        for name, (_, second, _, last) in peaks.items():
            assert last <= second * GROWTH_MAX + SLACK[name], f"{name} keeps growing; the peaks by quarter are {peaks}"
        return f"peaks by quarter: {peaks}"


class Metrics:
    """The node's own account of its memory and of its comparisons."""

    def __init__(self, ottla):
        login = ottla.client_settings
        self.url, self.samples = f"https://{ottla.nodes[0]['http']}/metrics", []
        authority = ssl.create_default_context(cafile=login["ssl.ca.location"])
        self.client = httpx2.Client(verify=authority, auth=(login["sasl.username"], login["sasl.password"]), trust_env=False)

    def sample(self):
        # The node may be paused.
        with suppress(httpx2.HTTPError):
            text = self.client.get(self.url).raise_for_status().text
            self.samples.append({name: float(value) for name, value in re.findall(r"^(ottla_\S+) (\S+)$", text, re.MULTILINE)})

    def verify(self):
        second, last = self.samples[len(self.samples) // 4], self.samples[-1]
        compared = last["ottla_raft_compared_records_total"]
        assert compared > 0, "no replicas were compared"
        assert last["ottla_raft_differences_found_total"] == 0, "replicas differ"
        parts = (name for name in last if name.startswith("ottla_memory_bytes"))
        growth = {name.split('"')[1]: round((last[name] - second.get(name, 0)) / MIB, 1) for name in parts}
        return f"{compared:.0f} records compared; growth in MiB after the first quarter: {growth}"
