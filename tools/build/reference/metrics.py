"""Prints docs/reference/metrics.md. Usage: python3 -m reference.metrics BROKER

The broker exports a metric only while its feature is in use, so this scrapes a sample cluster. It
waits for every metric and family that the source names, so that timing cannot change the page.
"""

import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from . import sample_cluster
from .page import ROOT, code, print_page, prose, table
from .sample_cluster import NotReady, eventually, request

SOURCES = (
    "src/management/admin/src/metrics/*.rs",
    "src/management/admin/src/**/*metrics.rs",
    "src/server/src/aws*.rs",
)
# Labels of which every value is always exported. Other values depend on the broker's state.
ENUMERATED = re.compile(
    r"isthmus_\w+ (reason|result|cause|protocol|connected)|isthmus_alarm kind"
    r"|(isthmus|rabbitmq)_(bridges|delivery_streams|federation_links) stat(e|us)"
)
# By the start of the name, after `isthmus_`.
SUBJECTS = {
    "Connections and protocols": "connections|consumers|openwire|protocol|sessions",
    "Messages and queues": "messages|publishers|queues|retained|scheduled|streams",
    "Storage and encryption": "commit|disk|encryption|log",
    "Clusters and replicas": "cluster|replica",
    "Bridges and federation": "bridges|federation|mesh",
    "AWS services": "cloudwatch|delivery|firehose|kinesis|sns|sqs",
    "Health and operations": "",
}
INTRODUCTION = """\
These are the Prometheus metrics of the broker. [Monitoring](../guides/monitoring.md) explains how \
to scrape them, and which ones to watch. The metrics of a feature, such as clustering or \
encryption, may be absent while it is not in use."""
NODE = """\
Every node serves these at `/metrics`, without a login. Other pages explain the \
[kinds of findings](health.md#findings) and the \
[reasons for discarding a message](../reliability.md#discarded-messages)."""
OBJECTS = """\
The leader serves each family at `/metrics/detailed?family=NAME`, to users with the tag \
`monitoring` and on the [Prometheus listener](../guides/monitoring.md#the-prometheus-listener). \
`/metrics/per-object` has all families except `federation_link_metrics`, with the \
prefix `rabbitmq_` instead of `rabbitmq_detailed_`."""


@dataclass
class Metric:
    help: str
    kind: str = ""
    has_samples: bool = False
    labels: dict[str, set[str]] = field(default_factory=dict)


Metrics = dict[str, Metric]


def scrape(addresses: list[str], path: str) -> Metrics:
    metrics: Metrics = {}
    for line in "".join(request(address, "GET", path) for address in addresses).splitlines():
        match line.split(" ", 3):
            case ["#", "HELP", name, text]:
                metric = metrics.setdefault(name, Metric(text))
            case ["#", "TYPE", _, kind]:
                metric.kind = kind
            case _:
                metric.has_samples = True
                for label, value in re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', line):
                    if label != "le":
                        metric.labels.setdefault(label, set()).add(value)
    return metrics


def collect(addresses: list[str], source: str) -> tuple[Metrics, dict[str, Metrics]]:
    node = scrape(addresses, "/metrics")
    families = {}
    for family in sorted(set(re.findall(r'"(\w+_metrics|queue_consumer_count)"', source))):
        found = scrape(addresses[:1], f"/metrics/detailed?family={family}")
        families[family] = {name: it for name, it in found.items() if name not in node}
    named = set(re.findall(r'"(isthmus_\w+[^\W_])"', source))
    missing = named.difference(node, *families.values())
    missing |= {name for name, metric in node.items() if not metric.has_samples}
    missing |= {name for name, it in families.items() if not any(m.labels for m in it.values())}
    if missing:
        raise NotReady(f"sample_cluster.py does not produce {', '.join(sorted(missing))}")
    return node, families


def add_missing_labels(family: Metrics) -> None:
    """A value that is unknown has no sample. Its labels are the fewest among its object's metrics."""
    for name, metric in family.items():
        if not metric.has_samples:
            prefix = "_".join(name.split("_")[:2])
            siblings = (it.labels for other, it in family.items() if other.startswith(prefix))
            metric.labels = min(filter(None, siblings), key=len)


def metrics_table(metrics: Metrics) -> str:
    rows = []
    for name, metric in sorted(metrics.items()):
        lines = [prose(metric.help)] + [
            f"`{label}`: {', '.join(map(code, sorted(values)))}"
            for label, values in metric.labels.items()
            if ENUMERATED.fullmatch(f"{name} {label}")
        ]
        labels = ", ".join(map(code, metric.labels))
        rows.append((code(name), metric.kind, labels, "<br>".join(lines)))
    return table(["Metric", "Type", "Labels", "Description"], rows)


def blocks(node: Metrics, families: dict[str, Metrics]) -> Iterator[str]:
    patterns = {title: f"isthmus_({starts})" for title, starts in SUBJECTS.items()}
    patterns["RabbitMQ-compatible names"] = ""
    subjects: dict[str, Metrics] = defaultdict(dict)
    for name, metric in node.items():
        subjects[next(title for title, it in patterns.items() if re.match(it, name))][name] = metric
    yield from (INTRODUCTION, "## Node metrics", NODE)
    for title in patterns:
        yield from (f"### {title}", metrics_table(subjects[title]))
    yield from ("## Per-object metrics", OBJECTS)
    for name, family in families.items():
        add_missing_labels(family)
        yield from (f"### {name}", metrics_table(family))


def main(broker: str) -> None:
    files = (file for pattern in SOURCES for file in ROOT.glob(pattern))
    source = "".join(file.read_text().partition("#[cfg(test)]")[0] for file in files)
    with sample_cluster.running(broker) as addresses:
        node, families = eventually(lambda: collect(addresses, source))
    print_page("Metrics", "the metrics of a running broker", blocks(node, families))


if __name__ == "__main__":
    main(sys.argv[1])
