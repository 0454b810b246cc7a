"""The way back of docs/MIGRATION.md for some promoted topics, with the shipped file of MirrorMaker."""

import re
from pathlib import Path

from apache_kafka import java
from sides import java_settings, strandline

SHIPPED = Path(__file__).parents[3] / "config/mirror-maker-back.properties"


class WayBack:
    def __init__(self, migration, pattern):
        """Starts MirrorMaker at the offsets of the promotion."""
        self.migration, directory = migration, migration.machine.directory
        topics = self.migrate("positions", "--topics", pattern).splitlines()[-1]
        text = SHIPPED.read_text().replace("replication.factor=3", "replication.factor=1")
        text, count = re.subn(r"^topics=.*", lambda _: topics, text, flags=re.M)
        assert count == 1 and topics.startswith("topics="), topics
        for alias, side in (("kafka", migration.kafka), ("strandline", migration.target)):
            text += f"{alias}.bootstrap.servers={side.address}\n{java_settings(directory, 'admin', f'{alias}.')}"
        file = directory / "mirror-maker.properties"
        file.write_text(text)
        self.log = directory / "mirror-maker.log"
        self.mirror_maker = java(migration.machine, "mirror-maker", "org.apache.kafka.connect.mirror.MirrorMaker", file).process

    def migrate(self, action, *arguments):
        source, target = self.migration.target, self.migration.kafka
        sides = ("--from", source.address, "--from-config", source.admin_file, "--to", target.address, "--to-config", target.admin_file)
        return strandline("migrate", action, *sides, *arguments, "--execute").stdout

    def move(self, groups, last_values):
        """The clients have stopped. `last_values` has the last committed value of each partition."""

        def is_copied():
            assert self.mirror_maker.poll() is None, self.log.read_text()[-3000:]
            records = self.migration.kafka.read_all(last_values)
            return all(list(records[partition].values())[-1:] == [value] for partition, value in last_values.items())

        self.migration.wait_for("MirrorMaker's copy", is_copied, 120)
        self.migrate("groups", *(word for group in groups for word in ("--group", group)))
        self.mirror_maker.terminate()
        self.mirror_maker.wait(90)
