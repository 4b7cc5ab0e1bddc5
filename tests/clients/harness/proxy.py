"""Runs a real reverse proxy in front of some nodes."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from itertools import cycle
from pathlib import Path
from typing import Any

from launcher import free_port

from .processes import DEADLINE, WORK, Process, listens

MANUAL = Path(__file__).resolve().parents[3] / "docs/operate/network.md"
# Most installations do not follow the manual, and responses must fit their buffers too.
MINIMAL = {
    "nginx": "server { listen 80; location / { proxy_pass http://10.0.0.1:8080; } }",
    "haproxy": "listen ottla\n mode http\n bind :80\n server one 10.0.0.1:8080\n",
}


def documented(program: str) -> list[str]:
    """Returns the program's configurations in the manual."""
    return re.findall(rf"```{program}\n(.*?)```", MANUAL.read_text(), re.DOTALL)


class ReverseProxy(Process):
    """Runs a configuration in which only the addresses are replaced."""

    def __init__(self, program: str, urls: Sequence[str], text: str, host: str = "127.0.0.1", **options: Any) -> None:
        self.port, addresses = free_port(), cycle(url.partition("//")[2] for url in urls)
        self.host, self.url = f"{host}:{self.port}", f"http://127.0.0.1:{self.port}"
        text, listeners = re.subn(r"(listen|bind) :?\d+", rf"\1 127.0.0.1:{self.port}", text)
        text = re.sub(r"10\.0\.0\.\d:8080", lambda _: next(addresses), text)
        assert listeners == 1 and set(re.findall(r"([\w.]+):\d+", text)) == {"127.0.0.1"}, text
        path = WORK / f"{self.port}.conf"
        if program == "nginx":
            folders = "".join(f"{name}_temp_path {path}.{name};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
            text = f"daemon off; master_process off; pid {path}.pid; events {{}} http {{ access_log off; {folders}\n{text}}}"
        path.write_text(text)
        super().__init__(["nginx", "-e", "stderr", "-c", path] if program == "nginx" else ["haproxy", "-db", "-f", path], **options)
        self.until(f"{program} listens", lambda: listens(self.port))

    @contextmanager
    def open(self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None) -> Iterator[HTTPResponse]:
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE)) as connection:
            headers = {"Host": self.host, "Content-Type": "application/json", **(headers or {})}
            connection.request(method, path, json.dumps(body) if body else None, headers)
            with connection.getresponse() as response:
                yield response

    def status(self, *request: Any) -> int:
        with self.open(*request) as response:
            return response.status

    def json(self, *request: Any) -> Any:
        with self.open(*request) as response:
            assert response.status in (200, 201, 204), (response.status, response.read())
            return json.loads(response.read() or "null")
