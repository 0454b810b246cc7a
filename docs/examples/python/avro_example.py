"""Registers an Avro schema at SCHEMA_REGISTRY_URL, produces a record with the schema and reads the record back."""

import json
import os

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from example import TOPIC, consume, produce

SCHEMA = {
    "type": "record",
    "name": "Order",
    "fields": [{"name": "item", "type": "string"}, {"name": "quantity", "type": "int"}],
}


def main() -> None:
    registry = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]})
    context = SerializationContext(TOPIC, MessageField.VALUE)

    # The serializer registers the schema under the subject "orders-value".
    serialize = AvroSerializer(registry, json.dumps(SCHEMA))
    produce([serialize({"item": "tea", "quantity": 2}, context)])

    # The deserializer finds the schema by the id in the record.
    deserialize = AvroDeserializer(registry)
    for message in consume(1):
        print(deserialize(message.value(), context))


if __name__ == "__main__":
    main()
