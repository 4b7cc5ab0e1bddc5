"""A stranger opens 10,000 connections to each port of a node of a closed cluster, from 250 addresses, and keeps them: silent, or
with half a handshake. Meanwhile a user who connects anew is served, no leader is elected, and the node's memory stays bounded.

    crowd.py FILE       FILE is what `ottla demo --secure --format json` printed; `run` sets KAFKA_CA, KAFKA_USER, KAFKA_PASSWORD
"""

import base64
import contextlib
import json
import os
import re
import resource
import socket
import ssl
import sys
import urllib.request

CONNECTIONS = 10_000
ADDRESSES = 250
GROWTH_MIB_MAX = 400
DEADLINE_SECONDS = 120
# Nothing; one byte; a TLS record that announces 16 KiB and has half of it.
BEGINNINGS = [b"", b"\x16", b"\x16\x03\x01\x40\x00" + bytes(8192)]

TLS = ssl.create_default_context(cafile=os.environ["KAFKA_CA"])
LOGIN = base64.b64encode(f"{os.environ['KAFKA_USER']}:{os.environ['KAFKA_PASSWORD']}".encode()).decode()


def call(node, path, method="GET", body=None):
    headers = {"authorization": f"Basic {LOGIN}", "content-type": "application/json"}
    request = urllib.request.Request(f"https://{node['http']}{path}", body and json.dumps(body).encode(), headers, method=method)
    with urllib.request.urlopen(request, timeout=DEADLINE_SECONDS, context=TLS) as answer:
        return answer.read().decode()


def metric(node, name):
    return float(re.search(rf"^{name} (\S+)", call(node, "/metrics"), re.MULTILINE)[1])


def endpoint(address):
    host, port = address.rsplit(":", 1)
    return host, int(port)


def crowd(address, sockets):
    for number in range(CONNECTIONS):
        source = (f"127.99.0.{1 + number % ADDRESSES}", 0)
        # The node may end a connection at any time.
        with contextlib.suppress(ConnectionResetError, BrokenPipeError):
            connection = sockets.enter_context(socket.create_connection(endpoint(address), DEADLINE_SECONDS, source))
            connection.sendall(BEGINNINGS[number % len(BEGINNINGS)])


def serve_a_user(node):
    for number in range(30):
        answer = call(node, "/v1/topics/crowd/records", "POST", {"records": [{"key": str(number), "value": "in a crowd"}]})
        assert '"offset"' in answer, answer
    host, port = endpoint(node["kafka"])
    TLS.wrap_socket(socket.create_connection((host, port), DEADLINE_SECONDS), server_hostname=host).close()


def main():
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with open(sys.argv[1]) as started:
        nodes = json.load(started)["nodes"]
    node = nodes[0]
    call(node, "/v1/topics/crowd", "PUT", {"partitions": 6})
    serve_a_user(node)
    elections = [metric(it, "ottla_raft_elections_total") for it in nodes]
    for port in ["peer", "kafka", "http"]:
        before = metric(node, "process_resident_memory_bytes")
        with contextlib.ExitStack() as sockets:
            crowd(node[port], sockets)
            serve_a_user(node)
            growth = (metric(node, "process_resident_memory_bytes") - before) / 2**20
        assert growth < GROWTH_MIB_MAX, f"{growth:.0f} MiB"
        assert [metric(it, "ottla_raft_elections_total") for it in nodes] == elections
        print(f"crowd: {port} ({growth:+.0f} MiB)", flush=True)


main()
