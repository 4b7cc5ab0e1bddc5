"""The shortest programs with aiokafka, which has no share consumer. Usage: aio.py produce|consume SERVERS NAME

The two settings replace defaults of the client, which no broker can change.
"""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

role, servers, name = sys.argv[1:]


async def produce() -> None:
    async with AIOKafkaProducer(bootstrap_servers=servers, enable_idempotence=True) as producer:
        while line := await asyncio.to_thread(sys.stdin.readline):
            await producer.send_and_wait(name, line.strip().encode())


async def consume() -> None:
    async with AIOKafkaConsumer(name, bootstrap_servers=servers, group_id=name, auto_offset_reset="earliest") as consumer:
        async for message in consumer:
            print(message.value.decode())


asyncio.run(produce() if role == "produce" else consume())
