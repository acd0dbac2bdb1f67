"""The Prometheus examples of autoscaling.md, with a real Prometheus."""

import json
import shutil
import subprocess
import urllib.request
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlencode

import pytest
import yaml

from guides import PASSWORD, examples, is_serving
from sites import PORTS, Site, until
from suite_autoscaling import PAGE, READY, UNACKED, set_up_keda

pytestmark = pytest.mark.soak_only


def query(server: str, text: str) -> list[float]:
    """The request of KEDA's scaler."""
    parameters = urlencode({"query": text, "time": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"})
    with urllib.request.urlopen(f"{server}/api/v1/query?{parameters}") as response:
        return [float(series["value"][1]) for series in json.load(response)["data"]["result"]]


def test_the_prometheus_scaler(tmp_path: Path) -> None:
    assert shutil.which("prometheus"), "Prometheus is missing: install Debian's prometheus"
    with Site(tmp_path / "data") as site:
        keda = set_up_keda(site, tmp_path)
        site.api("PUT", "topics/%2F/news", {})
        [config], [triggers] = map(keda.yaml, examples(PAGE, "With Prometheus", "yaml"))
        config["scrape_configs"][0]["params"]["family"].append("topic_metrics")
        (tmp_path / "prometheus.yml").write_text(yaml.dump(config))
        (tmp_path / "keda-password").write_text(PASSWORD)
        address = f"127.0.0.1:{PORTS.take(1)[0]}"
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=series"]
        command = ["prometheus", *options, f"--web.listen-address={address}"]
        with subprocess.Popen(command, cwd=tmp_path) as process:
            try:
                server = f"http://{address}"
                until(lambda: is_serving(f"{server}/-/ready"))
                length, age = (trigger["metadata"]["query"] for trigger in triggers)
                assert until(lambda: query(server, length)) == [READY + UNACKED]
                [seconds] = query(server, age)
                assert 0 < seconds < 120
                assert query(server, 'isthmus_sns_topic_published_total{topic="news"}') == [0]
            finally:
                process.kill()
