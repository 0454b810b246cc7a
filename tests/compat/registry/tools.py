"""The console producer writes what Confluent's deserializers read, and `registry import` copies a registry with its ids."""

import json
import os
import subprocess
import sys
import threading
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

URL = os.environ["SCHEMA_REGISTRY_URL"]
REGISTRY = SchemaRegistryClient({"url": URL})


def run(arguments, text="", status=0, variables=None):
    command = [os.environ["STRANDLINE"], *arguments]
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False, env={**os.environ, **(variables or {})})
    assert done.returncode == status, (arguments, done.stdout, done.stderr)
    return done.stdout + done.stderr


def record(*fields):
    return Schema(
        json.dumps({"type": "record", "name": "R", "fields": [{"name": name, "type": "long", "default": 0} for name in fields]}), "AVRO"
    )


def produce_and_consume():
    REGISTRY.register_schema("t-key", Schema('"string"', "AVRO"))
    REGISTRY.register_schema("t-value", record("a"))
    REGISTRY.register_schema("t-value", record("a", "b"))
    settings = ["parse.key=true", "key.schema.version=latest", "value.schema.subject=t-value"]
    producer = ["kafka-console-producer", "--topic", "t", *(word for one in settings for word in ("--reader-property", one))]
    lines = '"Müller"\t{"a":9007199254740993,"b":2}\n'
    assert "line 2: the value does not fit schema 3: b is missing" in run(producer, lines + '"k"\t{"a":1}\n', 1)
    run(["kafka-console-producer", "--topic", "t"], "plain\n")
    consumer = Consumer({"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"], "group.id": "g"})
    consumer.assign([TopicPartition("t", 0, 0)])
    first, second = consumer.consume(2, 30)
    read = AvroDeserializer(REGISTRY)
    assert read(first.key(), SerializationContext("t", MessageField.KEY)) == "Müller"
    assert read(first.value(), SerializationContext("t", MessageField.VALUE)) == {"a": 9007199254740993, "b": 2}
    assert second.value() == b"plain"
    reader = "kafka-console-consumer --topic t --from-beginning --max-messages 2 --formatter-property print.key=true"
    reader = f"{reader} --key-deserializer registry --value-deserializer registry".split()
    printed = run(reader, status=1)
    assert lines in printed and "offset 1: the value has no schema id" in printed, printed
    down = run([*reader, "--skip-message-on-error"], status=1, variables={"SCHEMA_REGISTRY_URL": "http://127.0.0.1:1"})
    assert "unavailable" in down and "total of 0" in down, down


def serve(respond):
    """The address of a server whose responses have the status and the body that `respond` returns for their path."""

    class Site(BaseHTTPRequestHandler):
        def do_GET(self):
            status, body = respond(self.path)
            self.send_response(status)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    site = HTTPServer(("127.0.0.1", 0), Site)
    threading.Thread(target=site.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{site.server_port}"


def wrong_address():
    """A server that is no registry, or that denies the request, costs no record."""
    site = serve(lambda path: (int(path.split("/")[1]), b"<html>"))
    run(["kafka-configs", "--alter", "--group", "queue", "--add-config", "share.auto.offset.reset=earliest"])
    options = ["--topic", "t", "--max-messages", "1", "--timeout-ms", "30000", "--value-deserializer", "registry"]
    queue = ["kafka-console-share-consumer", *options, "--group", "queue", "--reject-message-on-error"]
    for status in (200, 403, 404):
        variables = {"SCHEMA_REGISTRY_URL": f"{site}/{status}"}
        printed = run(["kafka-console-consumer", *options, "--from-beginning", "--skip-message-on-error"], status=1, variables=variables)
        assert "total of 0" in printed, printed
    run(queue, status=1, variables=variables)
    assert '{"a":9007199254740993,"b":2}' in run(queue)


def late_schema():
    """A mirror's record may arrive before its schema."""
    producer = Producer({"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"]})
    framed = b"\0\0\0\0\4\x0e"
    producer.produce("late", framed)
    assert producer.flush(30) == 0
    options = ["--topic", "late", "--from-beginning", "--timeout-ms", "30000", "--value-deserializer", "registry"]
    command = [os.environ["STRANDLINE"], "kafka-console-consumer", *options, "--skip-message-on-error"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as consumer:
        assert "does not have it" in consumer.stdout.readline()
        assert REGISTRY.register_schema("late-value", Schema('"long"', "AVRO")) == 4
        for _ in range(60):
            producer.produce("late", framed)
            assert producer.flush(30) == 0
            if (line := consumer.stdout.readline()) == "7\n":
                break
            time.sleep(0.5)
        consumer.terminate()
    assert line == "7\n", line


def import_from(source):
    def with_one_page(path):
        connection = HTTPConnection(source.removeprefix("http://"))
        connection.request("GET", "/subjects?limit=5" if path.startswith("/subjects?") else path)
        response = connection.getresponse()
        return response.status, response.read()

    assert "did not list it" in run(["registry", "import", serve(with_one_page), "--dry-run"], status=1)
    without_ids = serve(lambda path: (403, b"") if path.startswith("/schemas/") else with_one_page(path))
    assert "may be incomplete" in run(["registry", "import", without_ids, "--dry-run"])
    assert "Would import 44 version(s)" in run(["registry", "import", source, "--dry-run"])
    assert "The registry is empty" in run(["registry", "status"])
    assert "Imported 44 version(s) and 2 setting(s)" in run(["registry", "import", source])
    assert "Imported 0 version(s) and 0 setting(s)" in run(["registry", "import", source])
    other = SchemaRegistryClient({"url": source})
    assert REGISTRY.get_subjects() == other.get_subjects()
    for number in range(1, 45):
        assert REGISTRY.get_schema(number) == other.get_schema(number), number
    assert REGISTRY.get_versions("t-value") == [2] and REGISTRY.get_compatibility("t-key") == "FULL"
    other.delete_config("t-key")
    assert "Imported 0 version(s) and 1 setting(s)" in run(["registry", "import", source])
    assert "Imported 0 version(s) and 0 setting(s)" in run(["registry", "import", source])
    assert REGISTRY.register_schema("t-value", record("c")) > 100_000
    other.register_schema("later", record("d"))
    other.register_schema("t-value", record("e"))
    assert "Nothing was imported" in run(["registry", "import", source], status=1)
    assert "later" not in REGISTRY.get_subjects()


if len(sys.argv) > 1:
    import_from(sys.argv[1])
else:
    produce_and_consume()
    wrong_address()
    late_schema()
    for index in range(40):
        REGISTRY.register_schema(f"large/{index}", Schema(json.dumps({"type": "string", "doc": f"{index:>100000}"}), "AVRO"))
    REGISTRY.delete_version("t-value", 1)
    REGISTRY.set_compatibility("t-key", "FULL")
    assert run(["dev", "--", "printenv", "SCHEMA_REGISTRY_URL"]).startswith(URL + "\n")
    run(["dev", "--", sys.executable, __file__, URL], variables={"SCHEMA_REGISTRY_URL": ""})
    print("all values are right")
