"""Spark Structured Streaming copies a topic into text files, until it is stopped. Its file sink is exactly-once, and its Kafka sink is not.

Usage: spark_copy.py BOOTSTRAP INPUT DIRECTORY JARS
"""

import sys
from pathlib import Path

from pyspark.sql import SparkSession

bootstrap, topic, directory, jars = sys.argv[1:]
# Spark's own jars take precedence over these.
connector = ",".join(map(str, Path(jars).glob("*.jar")))
settings = {"spark.jars": connector, "spark.driver.host": "127.0.0.1", "spark.ui.enabled": "false"}
spark = SparkSession.builder.master("local[2]").config(map=settings).getOrCreate()
source = spark.readStream.format("kafka").option("kafka.bootstrap.servers", bootstrap).option("subscribe", topic)
values = source.option("startingOffsets", "earliest").load().selectExpr("CAST(value AS STRING)")
values.writeStream.format("text").option("checkpointLocation", f"{directory}.checkpoints").start(directory).awaitTermination()
