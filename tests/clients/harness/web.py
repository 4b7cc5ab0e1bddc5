"""A cluster for the suites of HTTP clients, and HTTP servers that stand between the two."""

import json
import os
import signal
import threading
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from uuid import uuid4

import launcher

from .ottla import Ottla
from .processes import DEADLINE


class WebCluster(Ottla):
    def __init__(self, binary, nodes=3, secure=False, flags=()):
        super().__init__(binary, nodes, secure, flags)
        self.urls = [f"{'https' if secure else 'http'}://{node['http']}" for node in self.nodes]

    def api(self, method, path, body=None):
        return json.loads(launcher.request(method, self.urls[0] + path, body) or "null")

    def new_topic(self, partitions=1):
        name = f"t{uuid4().hex[:8]}"
        self.create(name, partitions)
        return name

    def append(self, topic, values):
        self.api("POST", f"/v1/topics/{topic}/records", {"records": [{"value": value} for value in values]})

    def grow(self, topic, partitions):
        self.run("topic", "add-partitions", topic, "--partitions", str(partitions), "--yes")

    def values(self, topic):
        return [record.value.decode() for record in self.records(topic)]

    def token(self):
        return self.run("token", "create", "admin", uuid4().hex).split("admin:")[1].split()[0]

    @contextmanager
    def frozen(self, node):
        """The node accepts connections during the block, and answers nothing."""
        os.kill(node["pid"], signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(node["pid"], signal.SIGCONT)


class Exchange(BaseHTTPRequestHandler):
    def respond(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.action = self.path.partition("?")[0].rpartition("/")[2]
        if response := self.server.answer(self):
            status, body = response
            with suppress(ConnectionError):
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_DELETE = respond

    def forward(self, cluster):
        with closing(HTTPConnection(cluster.nodes[0]["http"], timeout=DEADLINE)) as connection:
            connection.request(self.command, self.path, self.body, dict(self.headers))
            response = connection.getresponse()
            return response.status, response.read()

    def log_message(self, *_):
        pass


@contextmanager
def serving(answer):
    """Yields a server's URL. `answer` maps an exchange to a status and body, or None to hang up."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Exchange) as server:
        server.answer = answer
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
