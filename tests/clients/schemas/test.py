"""Decodes records that confluent-kafka's serializers wrote, with the schemas of a real registry.

    test.py OTTLA apicurio JAR         Apicurio Registry, which keeps its schemas in memory
    test.py OTTLA karapace PROGRAM     Karapace, which stores its schemas in the cluster under test

The node reaches the registry through a TLS proxy that has its own CA and requires basic authentication.
"""

import base64
import contextlib
import datetime
import decimal
import http.server
import importlib
import json
import os
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from pathlib import Path

import httpx2
from confluent_kafka import Producer
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

sys.path.append(str(Path(__file__).resolve().parents[3] / "benches"))
from launcher import demo, free_port, running

OTTLA, KIND, PROGRAM = sys.argv[1:]
HERE = Path(__file__).resolve().parent
DEADLINE = 300
CREDENTIALS = "ottla:secret"
ORDER_ID = 2**63 - 1
PLACED_AT = datetime.datetime(2030, 1, 2, 3, 4, 5, 678000, datetime.UTC)


def start_proxy(stack, work, target):
    """Starts the TLS proxy, and returns the node's settings for it."""
    new_certificate = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    for arguments in [
        "-subj /CN=ca -keyout ca.key -out ca.crt",
        f"-subj /CN=registry -keyout proxy.key -out proxy.crt -CA ca.crt -CAkey ca.key {extensions}",
    ]:
        subprocess.run([*new_certificate, *arguments.split()], cwd=work, check=True, capture_output=True)
    (work / "credentials").write_text(f"{CREDENTIALS}\n")

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            response = httpx2.Response(401)
            if self.headers["Authorization"] == f"Basic {base64.b64encode(CREDENTIALS.encode()).decode()}":
                response = httpx2.get(target + self.path, headers={"Accept": self.headers["Accept"]}, timeout=DEADLINE)
            self.send_response(response.status_code)
            self.send_header("Content-Length", str(len(response.content)))
            self.end_headers()
            self.wfile.write(response.content)

    proxy = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(work / "proxy.crt", work / "proxy.key")
    proxy.socket = context.wrap_socket(proxy.socket, server_side=True)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    stack.callback(proxy.shutdown)
    return {
        "OTTLA_SCHEMA_REGISTRY": f"https://127.0.0.1:{proxy.server_port}",
        "OTTLA_SCHEMA_REGISTRY_CA": str(work / "ca.crt"),
        "OTTLA_SCHEMA_REGISTRY_CREDENTIALS": str(work / "credentials"),
    }


def start_registry(stack, work, port, url, kafka):
    """Starts the registry, and waits until it accepts a schema."""
    if KIND == "karapace":
        command = [PROGRAM]
        settings = {
            "KARAPACE_BOOTSTRAP_URI": kafka,
            "KARAPACE_KARAPACE_REGISTRY": "true",
            "KARAPACE_HOST": "127.0.0.1",
            "KARAPACE_PORT": str(port),
            "KARAPACE_LOG_LEVEL": "WARNING",
        }
    else:
        command = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-jar", PROGRAM]
        settings = {"QUARKUS_HTTP_HOST": "127.0.0.1", "QUARKUS_HTTP_PORT": str(port), "LOG_LEVEL": "WARN"}
    registry = stack.enter_context(running(*command, cwd=work, env=os.environ | settings))

    def accepts_a_schema():
        assert registry.poll() is None, "the registry exited"
        with contextlib.suppress(httpx2.TransportError):
            return httpx2.post(f"{url}/subjects/ready/versions", json={"schema": '"int"'}).is_success

    wait_until(accepts_a_schema)
    return registry


def wait_until(condition):
    end = time.monotonic() + DEADLINE
    while not (result := condition()):
        assert time.monotonic() < end, condition.__name__
        time.sleep(0.5)
    return result


class Cluster:
    def __init__(self, node):
        self.http = node["http"]
        self.producer = Producer({"bootstrap.servers": node["kafka"]})

    def ottla(self, *arguments):
        command = [OTTLA, "--server", self.http, *arguments]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=DEADLINE).stdout

    def check(self, topic, format_name, serializer, value, expected, condition):
        """Produces one value, and checks its JSON in the HTTP API, in `consume` and in `search`."""
        self.ottla("topic", "create", topic)
        headers = []
        payload = serializer(value, SerializationContext(topic, MessageField.VALUE, headers))
        self.producer.produce(topic, payload, headers=headers)
        assert self.producer.flush(DEADLINE) == 0

        def registry_responds_in_time():
            page = httpx2.get(f"http://{self.http}/v1/topics/{topic}/records?decode=schema", timeout=DEADLINE).json()
            schema = page["records"][0]["value_schema"]
            return "did not respond" not in schema.get("error", "") and schema

        schema = wait_until(registry_responds_in_time)
        assert (schema.get("format"), schema.get("decoded")) == (format_name, expected), schema
        assert json.loads(self.ottla("consume", topic, "--decode", "--no-follow")) == expected
        assert json.loads(self.ottla("search", topic, "--decode", "--field", condition)) == expected
        print(f"schemas: {topic}", flush=True)


def avro(cluster, client):
    customer = {"type": "record", "name": "shop.Customer", "fields": [{"name": "name", "type": "string"}]}
    client.register_schema("customer", Schema(json.dumps(customer), "AVRO"))
    types = {
        "id": "long",
        "customer": "shop.Customer",
        "note": ["null", "string"],
        "price": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
        "placed_at": {"type": "long", "logicalType": "timestamp-millis"},
        "due": {"type": "int", "logicalType": "date"},
        "token": {"type": "string", "logicalType": "uuid"},
    }
    order = {"type": "record", "name": "shop.Order", "fields": [{"name": n, "type": t} for n, t in types.items()]}
    schema = Schema(json.dumps(order), "AVRO", [SchemaReference("shop.Customer", "customer", 1)])
    token = uuid.uuid4()
    plain = {"id": ORDER_ID, "customer": {"name": "Zoë"}, "note": "gift"}
    value = plain | {"price": decimal.Decimal("-12.50"), "placed_at": PLACED_AT, "due": PLACED_AT.date(), "token": token}
    expected = plain | {"price": "-12.50", "placed_at": "2030-01-02T03:04:05.678Z", "due": "2030-01-02", "token": str(token)}
    cluster.check("avro", "avro", AvroSerializer(client, schema), value, expected, f"id={ORDER_ID}")


def protobuf(cluster, client, work):
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{HERE}", f"--python_out={work}"]
    subprocess.run([*protoc, "order.proto", "customer.proto"], check=True)
    sys.path.append(str(work))
    order_type = importlib.import_module("order_pb2").Order
    line = {"tea": "sencha", "grams": 50}
    plain = {"order_id": ORDER_ID, "customer": {"name": "Zoë"}, "lines": [line], "labels": {"via": "web"}}
    expected = plain | {"placed_at": "2030-01-02T03:04:05.678Z", "paid": False}
    if KIND == "karapace":
        # Karapace converts the serializer's descriptor to text, and loses the mark of a map entry.
        expected["labels"] = [{"key": "via", "value": "web"}]
    order = order_type(**plain, placed_at=PLACED_AT)
    cluster.check("protobuf", "protobuf", ProtobufSerializer(order_type, client), order, expected, "paid=false")
    serializer = ProtobufSerializer(order_type.Line, client)
    cluster.check("protobuf_nested", "protobuf", serializer, order.lines[0], line, "tea=sencha")


def json_schema(cluster, client):
    schema = {"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}}}
    value = {"id": ORDER_ID}
    cluster.check("json", "json", JSONSerializer(json.dumps(schema), client), value, value, f"id={ORDER_ID}")


def main(stack):
    work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    port = free_port()
    url = f"http://127.0.0.1:{port}" + ("/apis/ccompat/v6" if KIND == "apicurio" else "")
    settings = start_proxy(stack, work, url)
    [node] = stack.enter_context(demo(OTTLA, nodes=1, env=settings)).nodes
    registry = start_registry(stack, work, port, url, node["kafka"])
    cluster, client = Cluster(node), SchemaRegistryClient({"url": url, "timeout": DEADLINE})
    avro(cluster, client)
    protobuf(cluster, client, work)
    json_schema(cluster, client)
    if KIND == "karapace":
        expected = httpx2.get(f"{url}/schemas/ids/2").json()
        registry.terminate()
        registry.wait()
        start_registry(stack, work, port, url, node["kafka"])
        assert httpx2.get(f"{url}/schemas/ids/2").json() == expected
        assert "shop.Order" in cluster.ottla("consume", "_schemas", "--no-follow")
        print("schemas: storage")


with contextlib.ExitStack() as exit_stack:
    main(exit_stack)
