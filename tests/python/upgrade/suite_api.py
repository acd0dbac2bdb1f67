"""The management API and the metrics have every route, field and label of the previous release."""

import contextlib
import re

import pytest
from proton.utils import BlockingConnection

import mqttclient
import rawopenwire as wire
from archive import unpacked
from helpers import Consumer
from rawstomp import Stomp
from releases import ROOT, release_binary, release_file
from versions import assert_kept, shape

pytestmark = pytest.mark.soak_only

ROUTES = "docs/reference/api-routes.md"
# The changelog lists these.
REMOVED = ("/behaviours",)
REMOVED_METRICS = ("isthmus_migration_queues", "isthmus_migration_old_consumers")
REMOVED_FIELDS = re.compile(
    r"\.parts\.behaviours|\.database\.(mapping|time_zone|replaced_identity)"
    r"|\.attributes\.(groups|deduplicates_by_group|retention_ms|dead_letter_queue|delivery_limit|Tag\.)"
    # Only a query's rejected records had a size limit in the archive.
    r"|^\.\[]\.max_bytes: number"
)
# The objects of the archive that a route's `{name}` stands for, by the route's first word.
NAMES = {
    "bridges": "bridges-log",
    "delivery-streams": "delivery-stream-log",
    "exchanges": "exchanges-and-bindings-log",
    "operator-policies": "policies-log",
    "policies": "policies-log",
    "queries": "query-checkpoint",
    "queues": "backlog",
    "topics": "sns-subscriptions-log",
}


def routes(reference):
    found = re.findall(r"^\| `([A-Z]+) (/\S+)`", reference, re.MULTILINE)
    return {(method, path) for method, path in found if not path.startswith(REMOVED)}


def test_routes_remain():
    old = routes(release_file(ROUTES))
    assert ("GET", "/overview") in old
    assert old - routes((ROOT / ROUTES).read_text()) == set()


@contextlib.contextmanager
def clients_of_every_protocol(site):
    with contextlib.ExitStack() as stack:
        channel = stack.enter_context(site.channel())
        channel.basic_qos(prefetch_count=1)
        Consumer(channel, "backlog").wait_for(1)
        stack.enter_context(mqttclient.Client(site.ports["mqtt"], client_id="on")).subscribe("t")
        stack.enter_context(Stomp(site.ports["stomp"])).subscribe("/topic/t")
        stack.enter_context(wire.OpenWire(site.ports["any"])).login().consume("topic://t")
        connection = BlockingConnection(site.uri(), 20, allowed_mechs="PLAIN")
        stack.callback(connection.close)
        connection.create_receiver("topic://t", credit=1)
        yield


def metrics(site):
    text = site.api("GET", "/metrics")
    found = {
        name: {"type": kind}
        for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", text, re.MULTILINE)
    }
    for name, labels in re.findall(r"^(\w+)(\{.*})? \S+$", text, re.MULTILINE):
        for label in re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', labels):
            found.setdefault(name, {})[label] = True
    return {name: labels for name, labels in found.items() if name not in REMOVED_METRICS}


def fields(site):
    """Those of each GET route whose parameters name an object of the archive."""
    found = {}
    for method, route in sorted(routes(release_file(ROUTES))):
        family = route.split("/")[1]
        path = route.replace("{vhost}", "%2F").replace("{user}", "guest")
        path = path.replace("{name}", NAMES.get(family, "{name}"))
        # A trace never ends. The others describe the release, or what has happened since its start.
        is_comparable = family not in ("trace", "openapi.json", "logs", "findings", "diagnostics")
        if method == "GET" and "{" not in path and is_comparable:
            query = "?sessions=true" if family in ("definitions", "all-configuration") else ""
            status, answer = site.ask("GET", f"/api{path}{query}")
            kept = {it: True for it in shape(answer) if not REMOVED_FIELDS.search(it)}
            found[route] = {"status": status, "fields": kept}
    return found


@pytest.mark.parametrize(
    ("look", "example"), [(fields, "/overview"), (metrics, "isthmus_connections")]
)
def test_fields_and_metrics_remain(tmp_path, look, example):
    views = []
    for name, program in (("old", release_binary()), ("new", None)):
        with unpacked("format-6-flags-on", tmp_path / name) as deployment:
            deployment.nodes[0].program = program
            with clients_of_every_protocol(deployment.start().site):
                views.append(look(deployment.site))
    assert example in views[0]
    assert_kept(*views)
