"""ActiveMQ's scheduler: the Java client against both brokers, other protocols, and operators."""

import base64
import json
import os
import subprocess
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from proton import Message

from broker import Broker, binary
from cluster import Cluster
from helpers import eventually
from java import ActiveMq, Java, scenarios
from rawamqp10 import connect
from rawstomp import Frame, Stomp
from test_mqtt import api, permit
from topology import IS_PRODUCTION

SCENARIOS = scenarios("Scheduling")
MANAGEMENT = "/topic/ActiveMQ.Scheduler.Management"
HOUR = 3_600_000
JOBS = "scheduled/%2F"


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("scheduler") / "data") as broker:
        yield broker


@pytest.fixture
def broker(shared: Broker) -> Broker:
    """A broker without jobs."""
    api(shared, "DELETE", f"{JOBS}?permanent=true")
    return shared


@pytest.fixture(scope="module")
def reference(classes: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ActiveMq]:
    with ActiveMq(classes, tmp_path_factory.mktemp("activemq"), "Scheduling") as activemq:
        yield activemq


def frame(destination: str, body: str = "", **headers: object) -> bytes:
    """A SEND. Names in capitals, such as DELAY, are those of the scheduler."""
    prefix = {"DELAY", "PERIOD", "REPEAT", "CRON"}
    lines = [f"{'AMQ_SCHEDULED_' * (name in prefix)}{name}:{to}\n" for name, to in headers.items()]
    return f"SEND\ndestination:{destination}\n{''.join(lines)}\n{body}\0".encode()


def send(client: Stomp, destination: str, body: str = "", **headers: object) -> Frame:
    """Returns the RECEIPT or the ERROR."""
    client.write(frame(destination, body, receipt="sent", **headers))
    early = []
    while (answer := client.read()).command == "MESSAGE":
        early.append(answer)
    client.early += early
    return answer


def browse(client: Stomp) -> list[Frame]:
    send(client, MANAGEMENT, AMQ_SCHEDULER_ACTION="BROWSE", **{"reply-to": "/temp-queue/jobs"})
    send(client, "/temp-queue/jobs", "end")
    found = []
    while (job := client.read("MESSAGE")).body != b"end":
        found.append(job)
    return found


def jobs(broker: Broker, query: str = "") -> list[dict[str, Any]]:
    return api(broker, "GET", f"{JOBS}?{query}")[1]["jobs"]


@pytest.mark.jms
@pytest.mark.timeout(120)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario(java: Java, broker: Broker, scenario: str) -> None:
    java.run(scenario, f"tcp://127.0.0.1:{broker.ports['any']}")


@pytest.mark.jms
@pytest.mark.timeout(120)
@pytest.mark.parametrize("scenario", SCENARIOS)
@pytest.mark.reference
def test_activemq_agrees(java: Java, reference: ActiveMq, scenario: str) -> None:
    java.run(scenario, reference.url)


def test_stomp_repeats_with_a_new_expiry(broker: Broker, name: str) -> None:
    expires = int(time.time() * 1000) + HOUR
    with Stomp(broker.ports["any"]) as client:
        client.subscribe(f"/queue/{name}")
        send(client, f"/queue/{name}", "tick", DELAY=20, PERIOD=50, REPEAT=1, expires=expires)
        first, second = (client.read("MESSAGE").headers for _ in range(2))
    assert first["scheduledJobId"] == second["scheduledJobId"]
    assert expires + 20 <= int(first["expires"]) < int(second["expires"])
    assert not [header for header in second if header.startswith(("AMQ_", "x-delay"))]
    assert jobs(broker) == []


def test_a_request_sees_earlier_sends_and_outlives_its_connection(broker: Broker, name: str) -> None:
    job = frame(f"/topic/{name}", DELAY=HOUR, persistent="true")
    remove_all = frame(MANAGEMENT, AMQ_SCHEDULER_ACTION="REMOVEALL")
    with Stomp(broker.ports["any"]) as client:
        client.write(job * 600 + remove_all + job)
        assert len(browse(client)) == 1
        client.write(remove_all + b"DISCONNECT\n\n\0")
    eventually(lambda: jobs(broker) == [])


def test_amqp10_schedules_browses_and_removes(broker: Broker, name: str) -> None:
    schedule = {"x-opt-delivery-period": 20, "x-opt-delivery-repeat": 1}
    cron = {"AMQ_SCHEDULED_CRON": "0 0 29 2 *"}
    management = "topic://ActiveMQ.Scheduler.Management"
    with connect(broker.ports["any"]) as client:
        link = client.receiver(name, 10)
        client.put(name, Message({"a": 1}, id="own", annotations=schedule, properties={"b": 2}))
        first, second = (client.receive(link).message for _ in range(2))
        assert (second.body, second.properties["b"]) == ({"a": 1}, 2)
        assert first.properties == second.properties
        assert len({first.id, second.id, "own"}) == 3
        assert "x-opt-delivery-repeat" not in second.annotations

        client.put(name, Message("leap day", properties=cron))
        request = Message(reply_to=name, properties={"AMQ_SCHEDULER_ACTION": "BROWSE"})
        client.put(management, request)
        job = client.receive(link).message
        assert job.body == "leap day"
        assert job.properties == cron | {"scheduledJobId": jobs(broker)[0]["id"]}
        remove = job.properties | {"AMQ_SCHEDULER_ACTION": "REMOVE"}
        client.put(management, Message(properties=remove))
    assert jobs(broker) == []


@pytest.mark.parametrize(
    ("headers", "error"),
    [
        ({}, "must be BROWSE, REMOVE or REMOVEALL"),
        ({"AMQ_SCHEDULER_ACTION": "PAUSE"}, "must be BROWSE, REMOVE or REMOVEALL"),
        ({"AMQ_SCHEDULER_ACTION": "BROWSE"}, "needs a reply-to"),
        ({"AMQ_SCHEDULER_ACTION": "REMOVE"}, "needs the property 'scheduledJobId'"),
        ({"AMQ_SCHEDULER_ACTION": "REMOVEALL", "ACTION_END_TIME": "noon"}, "ACTION_END_TIME"),
    ],
)
def test_bad_requests_are_refused(broker: Broker, headers: dict[str, str], error: str) -> None:
    with Stomp(broker.ports["any"]) as client:
        send(client, "/topic/kept", DELAY=HOUR)
        assert error in send(client, MANAGEMENT, **headers).body.decode()
    assert len(jobs(broker)) == 1


def test_users_see_what_they_may_read_and_remove_what_they_may_send(broker: Broker) -> None:
    permit(broker, "shop", read=r"^(amq\.topic|seen)$", write=r"^amq\.")
    topics = {"exchange": "amq.topic", "write": r"^(ActiveMQ\.|own$)", "read": "^news$"}
    api(broker, "PUT", "topic-permissions/%2F/shop", topics)
    with Stomp(broker.ports["any"]) as client:
        for to in ("/queue/seen", "/queue/hidden", "/topic/news", "/topic/own"):
            send(client, to, to, DELAY=HOUR)
    with Stomp(broker.ports["any"], login="shop", passcode="secret") as client:
        assert [job.body for job in browse(client)] == [b"/queue/seen", b"/topic/news"]
        send(client, MANAGEMENT, AMQ_SCHEDULER_ACTION="REMOVEALL")
        [left] = jobs(broker)
        assert left["destination"] == "topic://news"
        job_id = left["id"].replace(":", r"\c")
        error = send(client, MANAGEMENT, AMQ_SCHEDULER_ACTION="REMOVE", scheduledJobId=job_id)
        assert b"needs the permission to send" in error.body
    with Stomp(broker.ports["any"], login="shop", passcode="secret") as client:
        reply_to = {"reply-to": "/topic/news"}
        error = send(client, MANAGEMENT, AMQ_SCHEDULER_ACTION="BROWSE", **reply_to)
        assert b"its reply-to address" in error.body
    assert jobs(broker) == [left]


def test_operators_list_and_remove_jobs(broker: Broker) -> None:
    def cli(*words: str) -> str:
        url = f"http://127.0.0.1:{broker.ports['http']}"
        command = [binary(), "scheduled", "--url", url, *words]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    with Stomp(broker.ports["any"]) as client:
        client.write(frame("/topic/many", DELAY=HOUR) * 1200)
        send(client, "/queue/reports", "report", CRON="0 0 29 2 *")
    assert len(json.loads(cli("--json"))) == 1201
    eventually(lambda: "\nisthmus_scheduled_messages 1201\n" in broker.get("/metrics")[1])
    page = api(broker, "GET", f"{JOBS}?count=2")[1]
    assert page["jobs"] + jobs(broker, f"count=1&from={page['next']}") == jobs(broker, "count=3")
    [job] = jobs(broker, "destination=reports")
    assert time.gmtime(job["next_at"] / 1000)[1:6] == (2, 29, 0, 0, 0)
    assert (job["cron"], job["fired"], job["payload_bytes"]) == ("0 0 29 2 *", 0, 6)

    for path, status in ((f"{JOBS}?permanent=true&queue=reports", 400), (f"{JOBS}/ID:none", 404)):
        with pytest.raises(urllib.error.HTTPError, match=str(status)):
            api(broker, "DELETE", path)
    assert "removed: 1200" in cli("purge", "--destination", "topic://many", "--permanent")
    assert "queue://reports" in cli()
    cli("delete", job["id"])
    assert jobs(broker) == []
    eventually(lambda: job["id"] in broker.log())


def test_the_api_obeys_permissions(broker: Broker) -> None:
    def ask(method: str, path: str = "") -> Any:
        url = f"http://127.0.0.1:{broker.ports['http']}/api/{JOBS}{path}"
        login = {"authorization": "Basic " + base64.b64encode(b"clerk:secret").decode()}
        with urllib.request.urlopen(urllib.request.Request(url, None, login, method=method)) as got:
            return json.load(got)

    permit(broker, "clerk", read="^seen$", write=r"^amq\.topic$")
    with Stomp(broker.ports["any"]) as client:
        for to in ("/queue/seen", "/queue/hidden", "/topic/own"):
            send(client, to, DELAY=HOUR)
    for tag, count in (("monitoring", 3), ("management", 1)):
        api(broker, "PUT", "users/clerk", {"password": "secret", "tags": tag})
        assert ask("GET")["jobs"] == jobs(broker)[:count]
    with pytest.raises(urllib.error.HTTPError, match=r"40[13]"):
        ask("DELETE", f"/{jobs(broker)[0]['id']}")
    assert ask("DELETE", "?permanent=true") == {"removed": 1}
    assert [job["destination"] for job in jobs(broker)] == ["queue://seen", "queue://hidden"]


@pytest.mark.browser
@pytest.mark.timeout(120)
def test_the_console_lists_and_removes_jobs(broker: Broker) -> None:
    with Stomp(broker.ports["any"]) as client:
        client.write(frame("/topic/many", PERIOD=HOUR, REPEAT=-1) * 100)
        send(client, "/topic/removed", CRON="0 0 29 2 *")
        send(client, "/topic/kept", PERIOD=HOUR)
    subprocess.run(
        ["node", "--test", "browser/scheduled.test.js"],
        cwd=Path(__file__).resolve().parents[2] / "clients" / "node",
        env=os.environ | {"ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{broker.ports['http']}/"},
        timeout=100,
        check=True,
    )
    assert [job["destination"] for job in jobs(broker)] == ["topic://kept"]


def test_cron_uses_the_configured_time_zone(tmp_path: Path) -> None:
    settings = {"openwire.cron_time_zone": "Asia/Kolkata"}
    with Broker(tmp_path / "data", settings) as broker, Stomp(broker.ports["any"]) as client:
        send(client, "/topic/morning", CRON="0 9 * * *")
        assert time.gmtime(jobs(broker)[0]["next_at"] / 1000)[3:5] == (3, 30)


JOB_COUNT, FIRINGS = 20, 150


def start_ticking(port: int) -> None:
    """Each job fires for three seconds, not counting outages."""
    # Longer in a cluster, whose leader already fires while the fixture waits for the standby.
    period = 100 if IS_PRODUCTION else 20
    with Stomp(port) as client:
        for job in range(JOB_COUNT):
            send(client, "/queue/ticks", str(job), PERIOD=period, REPEAT=FIRINGS - 1,
                 persistent="true")


def check_ticks(broker: Broker) -> None:
    eventually(lambda: jobs(broker) == [], 60)
    with Stomp(broker.ports["any"]) as client:
        send(client, "/queue/ticks", "end")
        client.subscribe("/queue/ticks")
        ticks = Counter(iter(lambda: client.read("MESSAGE").body, b"end"))
    assert list(ticks.values()) == [FIRINGS] * JOB_COUNT


def wait_for_progress(broker: Broker) -> None:
    before = jobs(broker)[0]["fired"]
    eventually(lambda: jobs(broker)[0]["fired"] > before + 5)


def test_kills_neither_miss_nor_repeat_a_firing(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        with Stomp(broker.ports["any"]) as client:
            send(client, "/topic/transient", CRON="0 0 29 2 *")
        broker.kill()
        broker.start()
        assert api(broker, "DELETE", f"{JOBS}?permanent=true")[1] == {"removed": 1}
        start_ticking(broker.ports["any"])
        for _ in range(3):
            wait_for_progress(broker)
            broker.kill()
            broker.start()
        check_ticks(broker)


@pytest.mark.timeout(120)
def test_failovers_neither_miss_nor_repeat_a_firing(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    addresses = [f"127.0.0.1:{port}" for port in cluster.ports.take(3)]
    cluster.own_settings = {n: {"listeners.any": at} for n, at in enumerate(addresses, 1)}
    with cluster:
        cluster.wait_for_format()
        start_ticking(cluster.leader().ports["any"])
        wait_for_progress(cluster.leader())
        cluster.kill(cluster.leader().number)
        check_ticks(cluster.leader())


def test_a_request_creates_its_reply_queue(own_isthmus: Broker) -> None:
    with Stomp(own_isthmus.ports["any"]) as client:
        send(client, "/queue/later", "job", DELAY=HOUR)
        send(client, MANAGEMENT, AMQ_SCHEDULER_ACTION="BROWSE", **{"reply-to": "/queue/jobs"})
        send(client, "/queue/ActiveMQ.Statistics.Broker", **{"reply-to": "/queue/totals"})
        client.subscribe("/queue/jobs")
        assert client.read("MESSAGE").body == b"job"
        client.subscribe("/queue/totals", id="t")
        assert b"brokerName" in client.read("MESSAGE").body
