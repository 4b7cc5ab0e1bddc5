"""Runs the commands of the manual's Kubernetes page as they are written."""

import re
from pathlib import Path

import support

PAGE = "docs/operate/kubernetes.md"
BLOCK_SECONDS = 1200


class Manual:
    def __init__(self):
        self.sections = {}
        for section in re.split(r"^#+ ", (support.REPOSITORY / PAGE).read_text(), flags=re.MULTILINE)[1:]:
            self.sections[section.partition("\n")[0]] = re.findall(r"^```\w+\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
        self.unused = {(title, number) for title, blocks in self.sections.items() for number in range(len(blocks))}
        self.variables = Path.home() / "variables"
        self.variables.touch()

    def block(self, title, number=0):
        self.unused.discard((title, number))
        return self.sections[title][number]

    def run(self, title, number=0):
        """Runs a block, with the shell variables of the earlier ones, and returns its output."""
        script = self.block(title, number)
        saves = "".join(f"declare -p {name} >> {self.variables}\n" for name in re.findall(r"^(\w+)=", script, re.MULTILINE))
        return support.run("bash", "-euo", "pipefail", "-c", f". {self.variables}\n{script}{saves}", timeout=BLOCK_SECONDS)
