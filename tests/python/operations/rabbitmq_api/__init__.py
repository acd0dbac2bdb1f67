"""Compares the management API and the metrics with a recording of RabbitMQ 4.2's."""

from pathlib import Path

RECORDING = Path(__file__).with_name("recording.json")
DIFFERENCES = Path(__file__).with_name("differences.toml")
WRITE_DIFFERENCES = Path(__file__).with_name("write_differences.toml")
