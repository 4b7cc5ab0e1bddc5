"""A bank without a database. Each account is a key, and each of its records is an entry.

    bank.py open NAME AMOUNT | transfer FROM TO AMOUNT | balance NAME | statement NAME
    ottla chaos --check 'python3 bank.py audit' -- python3 bank.py simulate
"""

import json
import os
import random
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from uuid import uuid4

from ottla import Client, NewRecord, OttlaError, VersionMismatch

TOPIC = "bank"
CUSTOMERS, DEPOSIT = ["ada", "bob", "cy", "dee", "eve", "fay"], 1000
client = Client(os.environ.get("OTTLA_URLS", "http://localhost:7080").split(","))


class Refused(Exception):
    """The bank's rules do not allow the request."""


def entry(name: str, version: str | None, **value: object) -> NewRecord:
    return {"topic": TOPIC, "key": name, "value": value, "if_match": version}


def open_account(name: str, amount: int) -> None:
    # If retention removed an account's records, its money would vanish and its name would be free.
    client.request("PUT", f"/v1/topics/{TOPIC}", {"partitions": 3, "config": {"retention.ms": -1}})
    client.transact([entry(name, None, id=str(uuid4()), amount=amount, balance=amount)])


def account(name: str) -> tuple[int, str]:
    """Returns the balance and the version."""
    if not (record := client.get(TOPIC, name)):
        raise Refused(f"{name} has no account")
    return json.loads(record["value"])["balance"], record["version"]


def transfer(payer: str, payee: str, amount: int) -> None:
    if payer == payee or amount <= 0:
        raise Refused("a transfer needs two accounts and a positive amount")
    transfer_id = str(uuid4())
    while True:
        entries = []
        for name, change in ((payer, -amount), (payee, amount)):
            balance, version = account(name)
            if balance + change < 0:
                raise Refused(f"{name} has only {balance}")
            entries.append(entry(name, version, id=transfer_id, amount=change, balance=balance + change))
        # After a mismatch nothing is committed, so the transfer is decided again on new balances.
        with suppress(VersionMismatch):
            return client.transact(entries)


def audit() -> None:
    books = [[json.loads(it["value"]) for it in client.history(TOPIC, name)["records"]] for name in CUSTOMERS]
    for name, book in zip(CUSTOMERS, books):
        assert len({it["id"] for it in book}) == len(book), f"{name} has a transfer twice"
        assert sum(it["amount"] for it in book) == book[-1]["balance"] >= 0, f"{name} has a wrong balance"
    assert sum(book[-1]["balance"] for book in books) == DEPOSIT * len(CUSTOMERS), "the total has changed"


def random_transfer(_: int) -> None:
    payer, payee = random.sample(CUSTOMERS, 2)
    with suppress(Refused):
        transfer(payer, payee, random.randint(1, DEPOSIT // 2))


try:
    match sys.argv[1:]:
        case ["open", name, amount] if amount.isdecimal():
            open_account(name, int(amount))
        case ["transfer", payer, payee, amount] if amount.isdecimal():
            transfer(payer, payee, int(amount))
        case ["balance", name]:
            print(account(name)[0])
        case ["statement", name]:
            for record in client.history(TOPIC, name)["records"]:
                print("{id} {amount:+8} {balance:8}".format_map(json.loads(record["value"])))
        case ["simulate"]:
            for name in CUSTOMERS:
                with suppress(VersionMismatch):  # An earlier run has opened the account.
                    open_account(name, DEPOSIT)
            with ThreadPoolExecutor(3) as tellers:
                while True:
                    list(tellers.map(random_transfer, range(30)))
        case ["audit"]:
            audit()
        case _:
            sys.exit(__doc__)
except (OttlaError, Refused) as error:
    sys.exit(f"error: {error}")
