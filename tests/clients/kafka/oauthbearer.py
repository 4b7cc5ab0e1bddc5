"""Clients that log in with tokens of an identity provider (SASL_SSL, OAUTHBEARER) to a cluster that is closed. Starts both:
a provider with one key, and three nodes that take its tokens. Run: oauthbearer.py OTTLA"""

import asyncio
import atexit
import base64
import http.server
import json
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import confluent_kafka
import kafka
from aiokafka import AIOKafkaProducer
from aiokafka.abc import AbstractTokenProvider as AioTokenProvider
from aiokafka.errors import TopicAuthorizationFailedError as AioNotAllowed
from kafka.errors import KafkaError, TopicAuthorizationFailedError
from kafka.net.sasl.oauth import AbstractTokenProvider

sys.path.append(str(Path(__file__).resolve().parents[3] / "benches"))
import launcher

DEADLINE = 90
OTTLA = sys.argv[1]
WORK = tempfile.mkdtemp()
KEY = f"{WORK}/key.pem"
TOPIC = "orders"
atexit.register(shutil.rmtree, WORK, ignore_errors=True)


def openssl(*words, given=None):
    return subprocess.run(["openssl", *words], input=given, capture_output=True, check=True).stdout


def text(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Provider(http.server.BaseHTTPRequestHandler):
    """What OpenID Connect Discovery finds."""

    def do_GET(self):
        modulus = openssl("rsa", "-in", KEY, "-noout", "-modulus").decode().strip().removeprefix("Modulus=")
        key = {"kty": "RSA", "kid": "one", "n": text(bytes.fromhex(modulus)), "e": "AQAB"}
        page = {"keys": [key]} if self.path == "/keys" else {"issuer": ISSUER, "jwks_uri": f"{ISSUER}/keys"}
        body = json.dumps(page).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def token(user, seconds=600, key=KEY):
    """A signed token, and when it ends."""
    ends = int(time.time()) + seconds
    claims = {"iss": ISSUER, "aud": "ottla", "sub": user, "exp": ends}
    message = ".".join(text(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "one"}, claims))
    signature = openssl("dgst", "-sha256", "-sign", key, given=message.encode())
    return f"{message}.{text(signature)}", ends


openssl("genrsa", "-out", KEY, "2048")
provider = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider)
ISSUER = f"http://127.0.0.1:{provider.server_port}"
threading.Thread(target=provider.serve_forever, daemon=True).start()

stack = ExitStack()
demo = stack.enter_context(launcher.demo(OTTLA, "--secure", nodes=3, env={"OTTLA_OIDC_ISSUER": ISSUER}))
# Exit handlers run in reverse order, so the demo stops before tempfile removes its directory.
atexit.register(stack.close)
SERVER = demo.nodes[0]["kafka"]
CA = f"{demo.data}/security/ca.crt"
ADMIN = ["--server", f"https://{demo.nodes[0]['http'].split('//')[-1]}", "--ca", CA]
ADMIN += ["--credentials", f"{demo.data}/security/admin.password"]


def ottla(*words):
    subprocess.run([OTTLA, *ADMIN, *words], check=True, stdout=subprocess.DEVNULL)


ottla("topic", "create", TOPIC)
for operation in ("read", "write"):
    ottla("acl", "allow", "sso:alice", operation, "--topic", TOPIC)
ottla("acl", "allow", "sso:alice", "read", "--group", "billing")


def librdkafka(user, tokens=None, errors=None, **of_token):
    """Settings of a client, which adds the tokens that it asks for, and the errors that it tells, to lists."""
    tokens = [] if tokens is None else tokens

    def made(_):
        tokens.append(token(user, **of_token))
        return tokens[-1]

    return {
        "bootstrap.servers": SERVER,
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": CA,
        "sasl.mechanisms": "OAUTHBEARER",
        "oauth_cb": made,
        "error_cb": (lambda _: None) if errors is None else errors.append,
    }


def until(what, condition):
    end = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < end, f"not within {DEADLINE} s: {what}"


def confluent_produces_and_consumes():
    # Its tokens end after seconds, so it has to log in again on the way (KIP-368).
    tokens, told = [], []
    producer = confluent_kafka.Producer(librdkafka("alice", tokens=tokens, seconds=5))

    def send():
        producer.produce(TOPIC, b"of librdkafka", on_delivery=lambda error, _: told.append(error))
        assert producer.flush(DEADLINE) == 0

    send()
    until("the first token has ended", lambda: send() or time.time() > tokens[0][1] + 1)
    assert len(tokens) > 1 and not any(told), (len(tokens), [error for error in told if error][:3])
    group = {"group.id": "billing", "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer({**librdkafka("alice"), **group})
    consumer.subscribe([TOPIC])
    read = []
    until("all is read", lambda: read.append(consumer.poll(1)) or sum(it is not None for it in read) >= len(told))
    assert not [record.error() for record in read if record and record.error()]
    consumer.close()


def confluent_is_refused_what_no_rule_allows():
    producer = confluent_kafka.Producer(librdkafka("bob"))
    told = []
    producer.produce(TOPIC, b"x", on_delivery=lambda error, _: told.append(error.code()))
    assert producer.flush(DEADLINE) == 0
    assert told == [confluent_kafka.KafkaError.TOPIC_AUTHORIZATION_FAILED], told


def confluent_is_refused_with_a_token_of_another_key():
    other = f"{WORK}/other.pem"
    openssl("genrsa", "-out", other, "2048")
    errors = []
    producer = confluent_kafka.Producer(librdkafka("alice", errors=errors, key=other))
    refused = confluent_kafka.KafkaError._AUTHENTICATION
    until("the login fails", lambda: producer.poll(0.2) or any(error.code() == refused for error in errors))


class Tokens(AbstractTokenProvider):
    def __init__(self, user):
        super().__init__()
        self.user = user

    def token(self):
        return token(self.user)[0]


def kafka_python_produces_within_its_rights():
    def producer(user):
        return kafka.KafkaProducer(
            bootstrap_servers=SERVER,
            security_protocol="SASL_SSL",
            ssl_cafile=CA,
            sasl_mechanism="OAUTHBEARER",
            sasl_oauth_token_provider=Tokens(user),
        )

    assert producer("alice").send(TOPIC, b"of kafka-python").get(DEADLINE).topic == TOPIC
    try:
        producer("bob").send(TOPIC, b"x").get(DEADLINE)
    except TopicAuthorizationFailedError:
        return
    except KafkaError as error:
        raise AssertionError(f"another error: {error!r}") from error
    raise AssertionError("bob may write")


class AioTokens(AioTokenProvider):
    def __init__(self, user):
        self.user = user

    async def token(self):
        return token(self.user)[0]


def aiokafka_produces_within_its_rights():
    async def send(user):
        producer = AIOKafkaProducer(
            bootstrap_servers=SERVER,
            security_protocol="SASL_SSL",
            ssl_context=ssl.create_default_context(cafile=CA),
            sasl_mechanism="OAUTHBEARER",
            sasl_oauth_token_provider=AioTokens(user),
        )
        await producer.start()
        try:
            return (await producer.send_and_wait(TOPIC, b"of aiokafka")).topic
        finally:
            await producer.stop()

    assert asyncio.run(send("alice")) == TOPIC
    try:
        asyncio.run(send("bob"))
    except AioNotAllowed:
        return
    raise AssertionError("bob may write")


for part in (
    confluent_produces_and_consumes,
    confluent_is_refused_what_no_rule_allows,
    confluent_is_refused_with_a_token_of_another_key,
    kafka_python_produces_within_its_rights,
    aiokafka_produces_within_its_rights,
):
    part()
    print(f"oauthbearer: {part.__name__}", flush=True)
