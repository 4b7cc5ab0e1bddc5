"""The shortest programs with the Python module. Usage: module.py produce|consume|work URLS NAME"""

import sys

from ottla import Client

role, urls, name = sys.argv[1:]
client = Client(urls.split(","))
if role == "produce":
    with client.producer(name) as producer:
        for line in sys.stdin:
            producer.send({"value": line.strip()})
elif role == "consume":
    client.consume(name, [name], lambda record: print(record["value"]))
else:
    client.work(f"{name}-work", lambda job: print(job["value"]))
