"""A unit that uses confluent-kafka, and handles each record once. Arguments: as `WORKER` in support/record_flow.py."""

import os
import signal
import sys

from confluent_kafka import Consumer, Producer

source, target, until = sys.argv[1], sys.argv[2], int(sys.argv[3])
name = ".".join(os.environ[f"HEADWORKS_{word}"] for word in ("APP", "UNIT", "INSTANCE"))
broker = {"bootstrap.servers": os.environ["HEADWORKS_KAFKA_BOOTSTRAP_SERVERS"]}
producer = Producer({**broker, "transactional.id": name})
producer.init_transactions()
reading = {"group.id": f"{source}.worker", "group.instance.id": name, "auto.offset.reset": "earliest"}
consumer = Consumer({**broker, **reading, "enable.auto.commit": False})
consumer.subscribe([source])
seen = 0
while True:
    orders = [one for one in consumer.consume(500, 0.5) if one.error() is None]
    if not orders:
        continue
    producer.begin_transaction()
    for order in orders:
        producer.produce(target, order.value(), order.key())
    seen += len(orders)
    if until and seen >= until:
        producer.flush()
        os.kill(os.getpid(), signal.SIGKILL)
    places = consumer.position(consumer.assignment())
    producer.send_offsets_to_transaction(places, consumer.consumer_group_metadata())
    producer.commit_transaction()
