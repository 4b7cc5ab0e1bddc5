"""The exchange of the Confluent REST Proxy's quick start, as scripts write it with `requests`, with the header
habits of the Strimzi bridge's and Karapace's documentation. Run against a node: proxy_v2.py URL"""

import base64
import json
import sys
import urllib.request

import requests

BASE = sys.argv[1].rstrip("/")
V2 = "application/vnd.kafka.v2+json"
JSON_V2 = "application/vnd.kafka.json.v2+json"
BINARY_V2 = "application/vnd.kafka.binary.v2+json"


def check(response, status):
    assert response.status_code == status, (
        f"{response.request.method} {response.url}: {response.status_code} {response.text}")
    return response.json() if response.content else None


def produce_and_describe():
    """Confluent: produce JSON and binary; the topic's metadata."""
    sent = check(requests.post(f"{BASE}/topics/python", headers={"Content-Type": JSON_V2, "Accept": V2},
                               data=json.dumps({"records": [{"key": "k", "value": {"foo": "bar"}}, {"value": 2}]})), 200)
    assert [each["error_code"] for each in sent["offsets"]] == [None, None], sent
    encoded = base64.b64encode(b"raw").decode()
    check(requests.post(f"{BASE}/topics/python/partitions/0", headers={"Content-Type": BINARY_V2},
                        json={"records": [{"value": encoded}]}), 200)
    assert "python" in check(requests.get(f"{BASE}/topics/"), 200)
    assert check(requests.get(f"{BASE}/topics/python", headers={"Accept": V2}), 200)["name"] == "python"
    assert len(check(requests.get(f"{BASE}/topics/python/partitions"), 200)) == 1
    ends = check(requests.get(f"{BASE}/topics/python/partitions/0/offsets"), 200)
    assert ends == {"beginning_offset": 0, "end_offset": 3}, ends


def consume(content_type, options, accept):
    """Make an instance, subscribe, poll, commit, delete; each document under the same type."""
    headers = {"Content-Type": content_type} if content_type else {}
    group = f"python-{abs(hash((content_type, accept)))}"
    # A string as data has no content type of its own: what `requests` sends is what is said here.
    made = check(requests.post(f"{BASE}/consumers/{group}", headers=headers, data=json.dumps(options)), 200)
    assert made["base_uri"].startswith(BASE), made
    uri = made["base_uri"]
    check(requests.post(f"{uri}/subscription", headers=headers, data=json.dumps({"topics": ["python"]})), 204)
    assert check(requests.get(f"{uri}/subscription"), 200)["topics"] == ["python"]
    values = []
    for _ in range(30):
        polled = requests.get(f"{uri}/records?timeout=1000&max_bytes=300000", headers={"Accept": accept} if accept else {})
        values += [record["value"] for record in check(polled, 200)]
        if len(values) >= 3:
            break
    assert len(values) == 3, values
    check(requests.post(f"{uri}/offsets", headers=headers), 200)
    committed = requests.get(f"{uri}/offsets", headers={"Content-Type": V2},
                             data=json.dumps({"partitions": [{"topic": "python", "partition": 0}]}))
    assert check(committed, 200)["offsets"][0]["offset"] == 3
    check(requests.post(f"{uri}/positions/beginning", headers=headers,
                        data=json.dumps({"partitions": [{"topic": "python", "partition": 0}]})), 204)
    check(requests.delete(uri, headers=headers), 204)
    return values


def errors():
    """What the originals refuse is refused with their shape."""
    error = check(requests.get(f"{BASE}/topics/none"), 404)
    assert error["error_code"] == 40401 and error["message"], error
    error = check(requests.get(f"{BASE}/consumers/none/instances/none/records"), 404)
    assert error["error_code"] == 40403, error
    check(requests.post(f"{BASE}/topics/python", headers={"Content-Type": "application/vnd.kafka.xml.v2+json"},
                        data='{"records":[]}'), 415)
    check(requests.post(f"{BASE}/topics/python", headers={"Content-Type": JSON_V2}, data=""), 400)


def without_requests():
    """urllib says Connection: close, its own User-Agent, and a form's type if none is said."""
    request = urllib.request.Request(f"{BASE}/topics/python", headers={"Content-Type": "application/json; charset=utf-8"},
                                     data=json.dumps({"records": [{"value": "é"}]}).encode())
    with urllib.request.urlopen(request) as response:
        assert json.load(response)["offsets"][0]["offset"] == 3
    with urllib.request.urlopen(f"{BASE}/topics/python/partitions/0/records?offset=3&timeout=0&max_bytes=9999") as response:
        assert json.loads(base64.b64decode(json.load(response)[0]["value"])) == "é"


def too_large():
    """`requests` sends all of a body before it looks for an answer."""
    refused = requests.post(f"{BASE}/v1/topics/python/records", data=b"x" * 70_000_000,
                            headers={"Content-Type": "application/octet-stream"})
    assert refused.status_code == 413, refused.text


produce_and_describe()
confluent = {"name": "i", "format": "json", "auto.offset.reset": "earliest"}
expected = [{"foo": "bar"}, 2, "raw"]
assert consume(V2, confluent, JSON_V2) == expected
assert consume(JSON_V2, {**confluent, "format": "JSON", "auto.commit.enable": "false"}, None) == expected
strimzi = {"name": "i", "format": "json", "auto.offset.reset": "earliest", "enable.auto.commit": False,
           "fetch.min.bytes": 1, "consumer.request.timeout.ms": 1000, "isolation.level": "read_committed"}
assert consume("application/vnd.kafka.v2+json; charset=utf-8", strimzi, JSON_V2) == expected
karapace = {"name": "i", "format": "binary", "auto.offset.reset": "earliest"}
assert consume("application/json", karapace, BINARY_V2)[2] == base64.b64encode(b"raw").decode()
assert consume(None, karapace, "application/vnd.kafka.binary.v2+json, application/json;q=.5")[2]
errors()
without_requests()
too_large()
print("python: requests and urllib, all as documented")
