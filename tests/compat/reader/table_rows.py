"""Prints the rows of a topic's Iceberg table, in the format of tests/system/cost/parquet_readers.py.

Usage: table_rows.py pyiceberg|duckdb CATALOG STORE TOPIC [FROM_MS UNTIL_MS]

The store's credentials are AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. PyIceberg first prints the properties of the version that it reads.
"""

import json
import os
import sys
from datetime import UTC, datetime, timedelta
from importlib.resources import files

import duckdb
from pyiceberg.catalog.rest import RestCatalog

EPOCH = datetime.fromtimestamp(0, UTC)
MILLISECOND = timedelta(milliseconds=1)
KEY_ID = os.environ["AWS_ACCESS_KEY_ID"]
SECRET = os.environ["AWS_SECRET_ACCESS_KEY"]
REGION = os.environ["AWS_REGION"]


def with_pyiceberg(catalog, store, topic, condition):
    access = {"s3.endpoint": store, "s3.access-key-id": KEY_ID, "s3.secret-access-key": SECRET, "s3.region": REGION}
    table = RestCatalog("strandline", uri=catalog, **access).load_table(("kafka", topic))
    print(json.dumps(table.properties))
    return table.scan(condition).to_arrow()


def with_duckdb(catalog, store, topic, condition):
    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    # DuckDB verifies the signature of each extension.
    for name in ("httpfs", "avro", "iceberg"):
        database.load_extension(str(files(f"duckdb_extension_{name}") / f"extensions/v{duckdb.__version__}/{name}.duckdb_extension"))
    address = f"ENDPOINT '{store.removeprefix('http://')}', URL_STYLE 'path', USE_SSL false"
    database.execute(f"CREATE SECRET (TYPE s3, KEY_ID '{KEY_ID}', SECRET '{SECRET}', REGION '{REGION}', {address})")
    database.execute(f"ATTACH '' AS strandline (TYPE iceberg, ENDPOINT '{catalog}', AUTHORIZATION_TYPE 'none')")
    return database.sql(f'SELECT * FROM strandline.kafka."{topic}" WHERE {condition}').to_arrow_table()


def field(value):
    return "-" if value is None else "x" + (value.encode() if isinstance(value, str) else value).hex()


def main(engine, catalog, store, topic, *period):
    times = [(EPOCH + int(ms) * MILLISECOND).isoformat() for ms in period]
    condition = "timestamp >= '{}' AND timestamp < '{}'".format(*times) if times else "true"
    for row in {"pyiceberg": with_pyiceberg, "duckdb": with_duckdb}[engine](catalog, store, topic, condition).to_pylist():
        values = [row[column] for column in ("key", "value", "value_bytes", "value_json")]
        values += [header[part] for header in row["headers"] for part in ("key", "value")]
        print(f"{topic}:{row['partition']}:{row['offset']}", (row["timestamp"] - EPOCH) // MILLISECOND, *map(field, values))


main(*sys.argv[1:])
