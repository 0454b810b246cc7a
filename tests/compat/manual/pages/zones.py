"""Runs docs/ZONES.md."""

from manual.clusters import one_broker
from manual.page import Page


def broker_with_clicks(terminal):
    one_broker(terminal)
    terminal.shell("kafka-topics.sh --bootstrap-server localhost:9092 --create --topic clicks")


page = Page("docs/ZONES.md", broker_with_clicks, is_task_page=True)
