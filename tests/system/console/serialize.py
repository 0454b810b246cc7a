"""Produces records with confluent-kafka's serializers, which register their schemas.

Usage: serialize.py BOOTSTRAP REGISTRY
"""

import importlib
import json
import struct
import sys
import tempfile
import uuid
from decimal import Decimal
from pathlib import Path

import grpc_tools
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import IntegerSerializer, MessageField, SerializationContext
from grpc_tools import protoc

NAMES = ["Müller", "Okafor", "Tanaka"]
AVRO_CUSTOMER = {"type": "record", "name": "Customer", "namespace": "shop", "fields": [{"name": "name", "type": "string"}]}
AVRO_ORDER = {
    "type": "record",
    "name": "Order",
    "namespace": "shop",
    "fields": [
        {"name": "order_id", "type": "long"},
        {"name": "customer", "type": "shop.Customer"},
        {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "note", "type": ["null", "string"]},
    ],
}
PROTO_CUSTOMER = 'syntax = "proto3"; package shop; message Customer { string name = 1; }'
PROTO_ORDER = """syntax = "proto3"; package shop; import "customer.proto"; import "google/protobuf/timestamp.proto";
message Invoice { string number = 1; }
message Order { int64 order_id = 1; Customer customer = 2; map<string, int32> stock = 3; google.protobuf.Timestamp placed_at = 4; }"""


def compile_order():
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "customer.proto").write_text(PROTO_CUSTOMER)
        Path(directory, "order.proto").write_text(PROTO_ORDER)
        includes = [f"-I{directory}", f"-I{Path(grpc_tools.__file__).parent / '_proto'}"]
        if protoc.main(["protoc", *includes, f"--python_out={directory}", "customer.proto", "order.proto"]):
            sys.exit("protoc failed")
        sys.path.insert(0, directory)
        return importlib.import_module("order_pb2").Order


def main():
    bootstrap, url = sys.argv[1:3]
    registry = SchemaRegistryClient({"url": url})
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})

    def refer(name, subject, text, schema_type):
        registry.register_schema(subject, Schema(text, schema_type))
        return [SchemaReference(name, subject, 1)]

    def value(topic):
        return SerializationContext(topic, MessageField.VALUE)

    customer = refer("shop.Customer", "customer", json.dumps(AVRO_CUSTOMER), "AVRO")
    to_avro = AvroSerializer(registry, Schema(json.dumps(AVRO_ORDER), "AVRO", customer))
    draft = json.dumps({"$schema": "http://json-schema.org/draft-07/schema#", "title": "Order", "type": "object"})
    to_json = JSONSerializer(draft, registry)
    order_type = compile_order()
    to_protobuf = ProtobufSerializer(order_type, registry)
    # This serializer registers descriptors. Java's registers text.
    customer = refer("customer.proto", "customer-text", PROTO_CUSTOMER, "PROTOBUF")
    text_id = registry.register_schema("order-text", Schema(PROTO_ORDER, "PROTOBUF", customer))

    for number in range(30):
        order = {"order_id": 2**53 + number, "customer": {"name": NAMES[number % 3]}}
        avro = to_avro({**order, "total": Decimal(number * 105) / 100, "note": None}, value("avro"))
        protobuf = to_protobuf(order_type(**order, stock={"a": 3}, placed_at={"seconds": 1767268800}), value("protobuf"))
        producer.produce("avro", avro, key=IntegerSerializer()(number - 1))
        producer.produce("protobuf", protobuf, key=uuid.UUID(int=number, version=4).bytes)
        producer.produce("protobuf-text", struct.pack(">bi", 0, text_id) + protobuf[5:])
        producer.produce("json-schema", to_json(order, value("json-schema")))
    for record in (avro, avro[:-3], struct.pack(">bi", 0, 9999) + avro[5:]):
        producer.produce("faulty", record)
    if producer.flush(60):
        sys.exit("some records were not produced")


main()
