"""Confluent's serializers write all three formats, with references. The console tools read them, and write them again."""

import importlib
import json
import os
import subprocess
import sys
import tempfile
from datetime import UTC, datetime
from decimal import Decimal, getcontext
from pathlib import Path

import grpc_tools
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

getcontext().prec = 70
PROTO_FILES = {
    "people/person.proto": 'syntax = "proto3"; package people; message Person { string name = 1; }',
    "order.proto": """syntax = "proto3"; package shop; import "people/person.proto"; import "google/protobuf/timestamp.proto";
        message Other {}
        message Order { map<string, int32> stock = 1; message Line { optional string sku = 1; }
                        people.Person buyer = 2; google.protobuf.Timestamp at = 3; repeated Line lines = 4; }""",
}


def client():
    return SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]})


def round_trip(topic, serializer, deserializer, value, shown, message=None):
    context = SerializationContext(topic, MessageField.VALUE, [])
    encoded = serializer(value, context)
    assert deserializer(encoded, context) == value, topic
    producer = Producer({"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"]})
    producer.produce(topic, encoded, headers=context.headers)
    assert producer.flush(30) == 0
    options = f"--topic {topic} --from-beginning --max-messages 1 --timeout-ms 30000 --value-deserializer registry".split()
    printed = subprocess.run([os.environ["STRANDLINE"], "kafka-console-consumer", *options], check=True, stdout=subprocess.PIPE).stdout
    assert json.loads(printed) == shown, (topic, printed)
    settings = [f"value.schema.subject={topic}-value", *([f"value.schema.message={message}"] if message else [])]
    options = ["--topic", f"{topic}-again", *(word for one in settings for word in ("--reader-property", one))]
    subprocess.run([os.environ["STRANDLINE"], "kafka-console-producer", *options], check=True, input=printed)
    consumer = Consumer({"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"], "group.id": "again"})
    consumer.assign([TopicPartition(f"{topic}-again", 0, 0)])
    assert deserializer(consumer.poll(30).value(), SerializationContext(topic, MessageField.VALUE)) == value, topic
    consumer.close()


def avro():
    person = {"type": "record", "name": "people.Person", "fields": [{"name": "name", "type": "string"}]}
    client().register_schema("person", Schema(json.dumps(person), "AVRO"))
    fields = {
        "buyer": "people.Person",
        "at": {"type": "long", "logicalType": "timestamp-millis"},
        "total": {"type": "bytes", "logicalType": "decimal", "precision": 65, "scale": 30},
    }
    order = {"type": "record", "name": "Order", "fields": [{"name": name, "type": kind} for name, kind in fields.items()]}
    schema = Schema(json.dumps(order), "AVRO", [SchemaReference("people.Person", "person", 1)])
    total = "-12345678901234567890123456789012345.000000000000000000000000000001"
    value = {"buyer": {"name": "Müller"}, "at": datetime(2026, 12, 30, tzinfo=UTC), "total": Decimal(total)}
    shown = {**value, "at": "2026-12-30T00:00:00Z", "total": total}
    for topic, settings in {
        "avro": {},
        "avro-header": {"schema.id.serializer": header_schema_id_serializer},
    }.items():
        round_trip(topic, AvroSerializer(client(), schema, conf=settings), AvroDeserializer(client()), value, shown)
    for settings in ({"auto.register.schemas": False}, {"auto.register.schemas": False, "use.latest.version": True}):
        round_trip("avro", AvroSerializer(client(), schema, conf=settings), AvroDeserializer(client()), value, shown)
    try:
        client().register_schema("avro-value", Schema('"int"', "AVRO"))
    except SchemaRegistryError as error:
        assert error.http_status_code == 409, error
    else:
        raise AssertionError("an incompatible schema was accepted")


def json_schema():
    client().register_schema("name", Schema('{"type": "string"}', "JSON"))
    order = {"title": "Order", "type": "object", "properties": {"buyer": {"$ref": "name.json"}}}
    schema = Schema(json.dumps(order), "JSON", [SchemaReference("name.json", "name", 1)])
    value = {"buyer": "Müller"}
    round_trip("json", JSONSerializer(schema, client()), JSONDeserializer(None, schema_registry_client=client()), value, value)


def protobuf(directory):
    for name, text in PROTO_FILES.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)
    include = Path(grpc_tools.__file__).parent / "_proto"
    subprocess.run(
        [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"-I{include}", "--python_out=.", *PROTO_FILES], cwd=directory, check=True
    )
    sys.path.insert(0, str(directory))
    order = importlib.import_module("order_pb2").Order
    value = order(stock={"tea": 2}, buyer={"name": "Müller"}, at={"seconds": 1}, lines=[{"sku": "s"}])
    shown = {"stock": {"tea": 2}, "buyer": {"name": "Müller"}, "at": "1970-01-01T00:00:01Z", "lines": [{"sku": "s"}]}
    for settings in ({}, {"auto.register.schemas": False}):
        round_trip("proto", ProtobufSerializer(order, client(), settings), ProtobufDeserializer(order, {}, client()), value, shown, "Order")
    line = order.Line(sku="nested")
    serializers = ProtobufSerializer(order.Line, client()), ProtobufDeserializer(order.Line, {}, client())
    round_trip("line", *serializers, line, {"sku": "nested"}, "Order.Line")
    assert client().get_versions("proto-value") == [1]


avro()
json_schema()
with tempfile.TemporaryDirectory() as temporary:
    protobuf(Path(temporary))
print("all values are right")
