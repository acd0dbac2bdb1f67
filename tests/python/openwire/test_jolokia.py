"""The read-only Jolokia agent, as KEDA and monitoring scripts use it."""

import base64
import json
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from typing import Any
from xml.etree import ElementTree

import pytest

from broker import Broker
from rawstomp import Stomp
from test_mqtt import api, permit

BROKER = "org.apache.activemq:type=Broker,brokerName=localhost"
QUEUE = f"{BROKER},destinationType=Queue,destinationName="
ODD = 'a/b:c<"&'


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """`work` has three messages, of which a consumer holds one."""
    with Broker(tmp_path_factory.mktemp("jolokia") / "data") as broker:
        api(broker, "PUT", "vhosts/shop", {})
        api(broker, "PUT", "queues/shop/work", {"durable": True})
        api(broker, "PUT", "queues/%2F/" + urllib.parse.quote(ODD, safe=""), {"durable": True})
        with Stomp(broker.ports["stomp"]) as client:
            client.subscribe("/topic/news", id="t")
            for _ in range(3):
                client.request("SEND", b"x", destination="/queue/work")
            client.send(
                "SUBSCRIBE",
                destination="/queue/work",
                id="q",
                ack="client",
                **{"prefetch-count": 1},
            )
            client.read("MESSAGE")
            yield broker


def fetch(
    broker: Broker, path: str, body: object = None, login: str = "guest:guest", **headers: str
) -> tuple[int, bytes]:
    base = f"http://127.0.0.1:{broker.ports['http']}"
    data = None if body is None else json.dumps(body).encode()
    authorization = "Basic " + base64.b64encode(login.encode()).decode()
    headers = {"Authorization": authorization, "Origin": base} | headers
    try:
        with urllib.request.urlopen(urllib.request.Request(base + path, data, headers)) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def jolokia(broker: Broker, path: str = "", body: object = None, **options: str) -> Any:
    status, answer = fetch(broker, f"/api/jolokia{path}", body, **options)
    assert status == 200, answer
    return json.loads(answer)


def test_kedas_scalers_read_the_queue_size(broker: Broker) -> None:
    mbean = QUEUE.replace("localhost", "any-name") + "work"
    api(broker, "PUT", "users/keda", {"password": "secret", "tags": "monitoring"})
    keda = {"login": "keda:secret", "Origin": "http://behind.a.proxy"}
    answer = jolokia(broker, f"/read/{mbean}/QueueSize", **keda)
    assert (answer["status"], answer["value"], type(answer["timestamp"])) == (200, 3, int)
    assert answer["request"] == {"type": "read", "mbean": mbean, "attribute": "QueueSize"}
    artemis = (
        'org.apache.activemq.artemis:broker="0.0.0.0",component=addresses,address="orders",'
        'subcomponent=queues,routing-type="anycast",queue="work"'
    )
    _, answer = fetch(broker, f"/console/jolokia/read/{artemis}/MessageCount".replace('"', "%22"))
    assert json.loads(answer)["value"] == 3


def test_attributes_patterns_and_paths(broker: Broker) -> None:
    def value(path: str) -> Any:
        return jolokia(broker, path)["value"]

    several = value(f"/read/{QUEUE}work/EnqueueCount,InFlightCount,ConsumerCount")
    assert several == {"EnqueueCount": 3, "InFlightCount": 1, "ConsumerCount": 1}
    assert value(f"/read/{QUEUE}a!/b_c%3C_&/Name") == ODD
    assert value(f"/read/{QUEUE.replace('localhost', 'shop')}work")["QueueSize"] == 0
    assert value(f"/read/{BROKER}/TotalMessageCount") == 3
    assert value(f"/read/{BROKER},service=Health/CurrentStatus") == "Good"
    canonical = (
        "org.apache.activemq:brokerName={},destinationName={},destinationType={},type=Broker"
    )
    work, in_shop = (canonical.format(name, "work", "Queue") for name in ("localhost", "shop"))
    pattern = "org.apache.activemq:destinationName=w*k,*"
    assert value(f"/read/{pattern}/QueueSize") == {
        work: {"QueueSize": 3},
        in_shop: {"QueueSize": 0},
    }
    assert sorted(value(f"/search/{pattern}")) == [work, in_shop]
    news = canonical.format("localhost", "news", "Topic")
    assert value(f"/read/{BROKER}/Topics/0/objectName") == news
    assert value(f"/read/{news}/ConsumerCount") == 1
    listed = value("/list/org.apache.activemq")[work.split(":")[1]]
    assert listed["attr"]["QueueSize"]["rw"] is False
    assert value("/list?maxDepth=1") == {"org.apache.activemq": 1, "org.apache.activemq.artemis": 1}
    assert value("/")["protocol"] == value("/version")["protocol"] == "7.2"


def test_bulk_requests_fail_one_by_one(broker: Broker) -> None:
    read = {"type": "read", "mbean": f"{QUEUE}work"}
    requests = [
        read | {"attribute": ["QueueSize", "Other"], "config": {"ignoreErrors": True}},
        read | {"attribute": "Other"},
        read | {"mbean": f"{QUEUE}missing"},
        read | {"mbean": "no name"},
        read | {"type": "exec", "operation": "purge"},
        read | {"type": "write", "attribute": "QueueSize", "value": 0},
        7,
    ]
    first, *failed = jolokia(broker, "/", requests)
    assert first["value"]["QueueSize"] == 3
    assert [(each["status"], each["error_type"].rsplit(".")[-1]) for each in failed] == [
        (404, "AttributeNotFoundException"),
        (404, "InstanceNotFoundException"),
        (400, "IllegalArgumentException"),
        (403, "SecurityException"),
        (403, "SecurityException"),
        (400, "IllegalArgumentException"),
    ]
    assert "read-only" in jolokia(broker, f"/exec/{QUEUE}work/purge")["error"]


def test_logins_and_permissions_are_those_of_the_api(broker: Broker) -> None:
    permit(broker, "untagged")
    permit(broker, "shopper", vhost="shop")
    api(broker, "PUT", "users/shopper", {"password": "secret", "tags": "management"})
    for path in ("/api/jolokia/version", "/console/jolokia/version", "/admin/xml/queues.jsp"):
        assert fetch(broker, path, login="guest:wrong")[0] == 401
        assert fetch(broker, path, login="untagged:secret")[0] == 403
    shopper = {"login": "shopper:secret"}
    assert jolokia(broker, f"/read/{QUEUE}work/QueueSize", **shopper)["status"] == 403
    found = jolokia(broker, "/search/*:*", **shopper)["value"]
    assert found and all("shop" in name for name in found)
    assert fetch(broker, "/admin/xml/queues.jsp", **shopper)[0] == 403
    assert jolokia(broker, "", {"type": "version"}, Origin="http://localhost")["status"] == 200


def test_pages_of_the_web_console(broker: Broker) -> None:
    queues = ElementTree.fromstring(fetch(broker, "/admin/xml/queues.jsp")[1])
    assert {queue.get("name"): queue[0].get("size") for queue in queues} == {ODD: "0", "work": "3"}
    [topic] = ElementTree.fromstring(fetch(broker, "/admin/xml/topics.jsp")[1])
    assert (topic.get("name"), topic[0].get("consumerCount")) == ("news", "1")
    status, answer = fetch(broker, "/api/message/work?type=queue")
    assert (status, b"/publish" in answer) == (400, True)
