"""Produces three records to the topic "orders" and reads them in a consumer group."""

import os
from collections.abc import Iterable, Iterator

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

TOPIC = "orders"
ITEMS = ["tea", "rice", "salt"]
TIMEOUT_SECONDS = 30


def connection() -> dict[str, str]:
    """The settings that producers, consumers and admin clients share."""
    settings = {"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"]}
    # TLS
    if "SSL_CA_LOCATION" in os.environ:
        settings["security.protocol"] = "SSL"
        settings["ssl.ca.location"] = os.environ["SSL_CA_LOCATION"]
    # SCRAM over TLS
    if "SASL_USERNAME" in os.environ:
        settings["security.protocol"] = "SASL_SSL"
        settings["sasl.mechanism"] = "SCRAM-SHA-512"
        settings["sasl.username"] = os.environ["SASL_USERNAME"]
        settings["sasl.password"] = os.environ["SASL_PASSWORD"]
    return settings


def raise_on_error(error: KafkaError | None, _message: Message) -> None:
    if error is not None:
        raise KafkaException(error)


def produce(values: Iterable[bytes | None]) -> None:
    producer = Producer({**connection(), "enable.idempotence": True})
    for value in values:
        producer.produce(TOPIC, key="python", value=value, on_delivery=raise_on_error)
    if producer.flush(TIMEOUT_SECONDS) > 0:
        raise TimeoutError("the broker did not acknowledge the records")


def consume(count: int) -> Iterator[Message]:
    consumer = Consumer({**connection(), "group.id": "billing", "auto.offset.reset": "earliest"})
    try:
        consumer.subscribe([TOPIC])
        for _ in range(count):
            message = consumer.poll(TIMEOUT_SECONDS)
            if message is None:
                raise TimeoutError("the records did not arrive")
            raise_on_error(message.error(), message)
            yield message
    finally:
        consumer.close()  # Commits the offsets.


def main() -> None:
    produce(item.encode() for item in ITEMS)
    for message in consume(len(ITEMS)):
        key = message.key() or b""
        value = message.value() or b""
        print(f"{key.decode()}: {value.decode()}")


if __name__ == "__main__":
    main()
