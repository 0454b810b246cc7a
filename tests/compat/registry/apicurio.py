"""`registry import` copies Apicurio Registry with its ids, also soft-deleted subjects and those beyond the first page."""

import json
import os
import subprocess
import sys

from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

URL, MAX_SUBJECTS = sys.argv[1], int(sys.argv[2])
SOURCE = SchemaRegistryClient({"url": URL})
TARGET = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]})


def register(number):
    schema = json.dumps({"type": "record", "name": f"R{number}", "fields": []})
    return SOURCE.register_schema(f"s{number}-value", Schema(schema, "AVRO"))


ids = [register(number) for number in range(2 * MAX_SUBJECTS + 1)]
assert len(SOURCE.get_subjects()) == MAX_SUBJECTS
# Apicurio returns no version of a soft-deleted subject, although records may still need its schema.
for number in (0, 7, 8, 9, len(ids) - 1):
    SOURCE.delete_subject(f"s{number}-value")
subprocess.run([os.environ["STRANDLINE"], "registry", "import", URL], check=True)
for number, one in enumerate(ids):
    assert json.loads(TARGET.get_schema(one).schema_str)["name"] == f"R{number}"
assert len(TARGET.get_subjects()) == len(ids) - 5
print("all values are right")
