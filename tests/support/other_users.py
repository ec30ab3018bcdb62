"""Kafka clients that another user of the machine runs. They need root."""

import json
import os
from collections.abc import Callable
from typing import Any

from confluent_kafka import Consumer

from support.broker_server import Wire
from support.waiting import wait_for

NOBODY = 65534


def as_nobody(work: Callable[[], Any], uid: int = NOBODY) -> Any:
    """Return the result of `work`, run as another user with the same primary group."""
    there, here = os.pipe()
    child = os.fork()
    if not child:
        try:
            os.setgroups([])
            os.setuid(uid)
            os.write(here, json.dumps(work()).encode())
        finally:
            os._exit(0)
    os.close(here)
    with open(there, "rb") as told:
        answer = told.read()
    os.waitpid(child, 0)
    return json.loads(answer)


def is_answered(address: str) -> bool:
    """Whether a client that has not logged in gets a list of topics."""
    with Wire(address) as wire:
        wire.send("Metadata", 4, topics=None, allow_auto_topic_creation=False)
        return bool(wire.receive())


def read_as_shop(address: str, password: str = "hunter2") -> str:
    """The first record of `orders`, read as the broker user `shop`, or the login error."""
    how = {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256"}
    errors: list[object] = []
    login = {"sasl.username": "shop", "sasl.password": password, "error_cb": errors.append}
    start = {"group.id": "shop", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    reader = Consumer({**how, **login, **start})
    reader.subscribe(["orders"])

    def answer() -> str:
        if (message := reader.poll(0.1)) is not None:
            return str(message.error() or (message.value() or b"").decode())
        return next((str(error) for error in errors if "_AUTHENTICATION" in str(error)), "")

    first_record = wait_for(answer, "a record")
    reader.close()
    return first_record
