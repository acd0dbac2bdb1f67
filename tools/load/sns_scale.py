"""The broker's CPU per management operation with many SNS subscriptions, and their memory.

    sns_scale.py [--sizes 10000,100000] [--shapes queues-one-topic,hooks-many-topics]

For each shape, one broker per size is filled by importing definitions. The brokers are measured in
turns, because the machine's speed drifts. The largest is then restarted, and its first topic is
deleted. Reports a miss if an operation takes more than twice the CPU that it takes at the size before.
"""

import argparse
import asyncio
import contextlib
import http.client
import json
import re
import socket
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from broker import Broker
from load_sns import Client
from scaling_bounds import report_missed
from viewers import basic

SHAPES = ["queues-one-topic", "queues-many-topics", "hooks-one-topic", "hooks-many-topics"]
RATIO_MAX = 2
TOPICS_MAX = 100_000
IMPORTED_AT_ONCE = 20_000
ROUNDS, PER_ROUND = 5, 30
IDLE_S = 3
FIRST, SMALL = (f"arn:aws:sns:us-east-1:000000000000:{name}" for name in ("t0", "small"))
PERMISSIONS = {"configure": ".*", "write": ".*", "read": ".*"}

Entry = dict[str, object]
Operation = Callable[[int], Awaitable[object]]


def cpu_s(broker: Broker) -> float:
    """The process's CPU clock, which is finer than the ticks in /proc."""
    return time.clock_gettime((~broker.pid << 3) | 2)


class Api:
    """One connection to the management API."""

    def __init__(self, broker: Broker) -> None:
        self.http = http.client.HTTPConnection("127.0.0.1", broker.ports["http"], timeout=3600)

    def ask(self, method: str, path: str, body: object = None) -> None:
        headers = {"content-type": "application/json", "authorization": basic()}
        self.http.request(method, f"/api/{path}", json.dumps(body) if body else None, headers)
        response = self.http.getresponse()
        answer = response.read()
        assert response.status < 300, answer[:1000]

    async def set_permissions(self, _: int = 0) -> None:
        self.ask("PUT", "permissions/%2F/few", PERMISSIONS)


def subscription(topic: str, protocol: str, endpoint: str, user: str = "guest") -> Entry:
    entry: Entry = {"vhost": "/", "topic": topic, "protocol": protocol, "endpoint": endpoint}
    return entry | {"subscriber": {"user": user}, "state": "confirmed"}


def queue(name: str) -> Entry:
    return {"vhost": "/", "name": name, "durable": True}


def prepare(broker: Broker) -> None:
    """Creates the topic `small`, with the only subscription of the user `few`."""
    document = {
        "users": [{"name": "few", "password_hash": "", "tags": []}],
        "permissions": [{"user": "few", "vhost": "/"} | PERMISSIONS],
        "queues": [queue("small")],
        "topics": [{"vhost": "/", "name": name} for name in ("small", "t0")],
        "subscriptions": [subscription("small", "sqs", "small", "few")],
    }
    Api(broker).ask("POST", "definitions", document)


def fill(broker: Broker, shape: str, numbers: range, hook_url: str) -> None:
    """Adds a subscription for each number. With many topics, the first keeps only one."""
    has_many_topics, has_hooks = shape.endswith("many-topics"), shape.startswith("hooks")
    for start in range(0, len(numbers), IMPORTED_AT_ONCE):
        document: dict[str, list[Entry]] = {"queues": [], "topics": [], "subscriptions": []}
        for n in numbers[start : start + IMPORTED_AT_ONCE]:
            topic = f"t{1 + (n - 1) % (TOPICS_MAX - 1)}" if has_many_topics and n else "t0"
            if has_many_topics and n < TOPICS_MAX:
                document["topics"].append({"vhost": "/", "name": topic})
            if has_hooks:
                document["subscriptions"].append(subscription(topic, "http", f"{hook_url}/{n}"))
            else:
                document["queues"].append(queue(f"q{n}"))
                document["subscriptions"].append(subscription(topic, "sqs", f"q{n}"))
        Api(broker).ask("POST", "definitions", document)


async def operations(broker: Broker) -> dict[str, Operation]:
    """By name. Run in this order for one number, they leave nothing behind but a message."""
    to_sns, to_sqs = await Client.open(broker, "sns"), await Client.open(broker, "sqs")
    arns: dict[str, str] = {}

    def sns(action: str, **parameters: str) -> Awaitable[bytes]:
        return to_sns.ask(to_sns.sns(action, **parameters))

    def sqs(action: str, **parameters: object) -> Awaitable[bytes]:
        return to_sqs.ask(to_sqs.sqs(action, **parameters))

    async def subscribe(name: str) -> None:
        endpoint = f"arn:aws:sqs:us-east-1:000000000000:{name}"
        answer = await sns("Subscribe", TopicArn=FIRST, Protocol="sqs", Endpoint=endpoint)
        arns[name] = re.findall(r"<SubscriptionArn>(.*?)<", answer.decode())[0]

    def attribute(name: str, value: object) -> dict[str, str]:
        return {"AttributeName": name, "AttributeValue": str(value)}

    def tag(n: int) -> dict[str, str]:
        return {"Tags.member.1.Key": "k", "Tags.member.1.Value": str(n)}

    return {
        "CreateTopic": lambda n: sns("CreateTopic", Name=f"new{n}"),
        "CreateQueue": lambda n: sqs("CreateQueue", QueueName=f"new{n}"),
        "Subscribe": lambda n: subscribe(f"new{n}"),
        # The subscription of a missing queue gets an outbox, as that of a web hook does.
        "Subscribe, with an outbox": lambda n: subscribe(f"missing{n}"),
        "GetSubscriptionAttributes": lambda n: sns(
            "GetSubscriptionAttributes", SubscriptionArn=arns[f"new{n}"]
        ),
        "SetSubscriptionAttributes": lambda n: sns(
            "SetSubscriptionAttributes",
            SubscriptionArn=arns[f"new{n}"],
            **attribute("FilterPolicy", json.dumps({"k": [n]})),
        ),
        "GetTopicAttributes": lambda _: sns("GetTopicAttributes", TopicArn=FIRST),
        "SetTopicAttributes": lambda n: sns(
            "SetTopicAttributes", TopicArn=FIRST, **attribute("DisplayName", n)
        ),
        "TagResource": lambda n: sns("TagResource", ResourceArn=FIRST, **tag(n)),
        "UntagResource": lambda _: sns(
            "UntagResource", ResourceArn=FIRST, **{"TagKeys.member.1": "k"}
        ),
        "ListTopics": lambda _: sns("ListTopics"),
        "ListSubscriptions": lambda _: sns("ListSubscriptions"),
        "ListSubscriptionsByTopic": lambda _: sns("ListSubscriptionsByTopic", TopicArn=FIRST),
        "ListQueues": lambda _: sqs("ListQueues", MaxResults=100),
        "SetQueueAttributes": lambda n: sqs(
            "SetQueueAttributes", QueueUrl=f"new{n}", Attributes={"VisibilityTimeout": "60"}
        ),
        "TagQueue": lambda n: sqs("TagQueue", QueueUrl=f"new{n}", Tags={"k": "v"}),
        "a user's permissions": Api(broker).set_permissions,
        "Publish to a small topic": lambda _: sns("Publish", TopicArn=SMALL, Message="m"),
        "Unsubscribe": lambda n: sns("Unsubscribe", SubscriptionArn=arns[f"new{n}"]),
        "Unsubscribe, with an outbox": lambda n: sns(
            "Unsubscribe", SubscriptionArn=arns[f"missing{n}"]
        ),
        "DeleteQueue": lambda n: sqs("DeleteQueue", QueueUrl=f"new{n}"),
        "DeleteTopic": lambda n: sns("DeleteTopic", TopicArn=FIRST.replace("t0", f"new{n}")),
    }


async def measure(brokers: list[Broker]) -> dict[str, list[float]]:
    """Microseconds of CPU for each operation and broker: the median of the rounds."""
    rounds: dict[str, list[list[float]]] = {}
    for _ in range(ROUNDS):
        of_brokers = [await operations(broker) for broker in brokers]
        for name in of_brokers[0]:
            costs = []
            for broker, by_name in zip(brokers, of_brokers, strict=True):
                before = cpu_s(broker)
                for n in range(PER_ROUND):
                    await by_name[name](n)
                costs.append((cpu_s(broker) - before) / PER_ROUND * 1e6)
            rounds.setdefault(name, []).append(costs)
    return {
        name: [statistics.median(of_one) for of_one in zip(*costs, strict=True)]
        for name, costs in rounds.items()
    }


def memory_kb(broker: Broker) -> float:
    """Resident memory without the program's code."""
    status = Path(f"/proc/{broker.pid}/status").read_text()
    return int(re.findall(r"RssAnon:\s+(\d+)", status)[0]) * 1.024


def idle_percent(broker: Broker) -> float:
    """The least of some seconds, because a checkpoint may follow the import."""
    seconds = []
    for _ in range(IDLE_S):
        before = cpu_s(broker)
        time.sleep(1)
        seconds.append(cpu_s(broker) - before)
    return 100 * min(seconds)


async def beside_publishes(broker: Broker, name: str, work: Awaitable[object]) -> None:
    """Prints how long `work` takes, and the slowest publish to another topic meanwhile."""
    client = await Client.open(broker, "sns")
    began, slowest, task = time.monotonic(), 0.0, asyncio.ensure_future(work)
    while not task.done():
        sent = time.monotonic()
        await client.ask(client.sns("Publish", TopicArn=SMALL, Message="m"))
        slowest = max(slowest, time.monotonic() - sent)
        await asyncio.wait([task], timeout=0.01)
    task.result()
    print(f"  {name}: {time.monotonic() - began:.2f} s; slowest publish {slowest * 1e3:.0f} ms")


async def measure_large_jobs(broker: Broker, shape: str) -> None:
    def by_api(method: str, path: str, body: object = None) -> Awaitable[None]:
        return asyncio.to_thread(Api(broker).ask, method, path, body)

    async def by_sns(action: str, **parameters: str) -> None:
        client = await Client.open(broker, "sns")
        await client.ask(client.sns(action, TopicArn=FIRST, **parameters))

    broker.kill()
    broker.begin_start()
    broker.end_start(within_s=3600)
    print(f"  restart after a kill: ready in {broker.ready_after_s:.2f} s")
    # A change of permissions is answered after the new leader's first pass.
    await beside_publishes(broker, "first pass", by_api("PUT", "permissions/%2F/few", PERMISSIONS))
    await beside_publishes(broker, "list of topics", by_api("GET", "topics?page=1"))
    await beside_publishes(broker, "page of the first topic", by_api("GET", "topics/%2F/t0"))
    if shape == "queues-one-topic":
        await beside_publishes(broker, "Publish to it", by_sns("Publish", Message="m"))
    await beside_publishes(broker, "DeleteTopic", by_sns("DeleteTopic"))


def print_costs(sizes: list[int], costs: dict[str, list[float]]) -> float:
    """Returns the largest ratio between neighbouring sizes."""
    print(f"  {'CPU in us':30}", *(f"{size:>9}" for size in sizes), "ratios")
    worst = 0.0
    for name, row in costs.items():
        ratios = [row[at] / row[at - 1] for at in range(1, len(row))]
        print(f"  {name:30}", *(f"{us:9.0f}" for us in row), *(f"{r:6.2f}" for r in ratios))
        worst = max([worst, *ratios])
    return worst


async def run(shape: str, sizes: list[int]) -> float:
    settings = {
        "aws.sns.targets": "127.0.0.1",
        "aws.sns.topics_max": 2 * TOPICS_MAX,
        "aws.sns.subscriptions_max": sizes[-1] + 1_000,
    }
    with (
        # Reserves the port of the web hooks, to which nothing is published.
        socket.create_server(("127.0.0.1", 0)) as hook,
        tempfile.TemporaryDirectory(prefix="isthmus-sns-") as directory,
        contextlib.ExitStack() as running,
    ):
        print(shape)
        brokers = []
        for size in sizes:
            broker = running.enter_context(Broker(Path(directory) / str(size), settings))
            brokers.append(broker)
            empty_kb, began = memory_kb(broker), time.monotonic()
            prepare(broker)
            fill(broker, shape, range(size), f"http://127.0.0.1:{hook.getsockname()[1]}")
            took, idle = time.monotonic() - began, idle_percent(broker)
            each_kb = (memory_kb(broker) - empty_kb) / size
            print(f"  {size}: filled in {took:.1f} s, {each_kb:.1f} KB each, idle at {idle:.1f} %")
        worst = print_costs(sizes, await measure(brokers))
        await measure_large_jobs(brokers[-1], shape)
    return worst


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--sizes", default="10000,100000", help="numbers of subscriptions")
    parser.add_argument("--shapes", default=",".join(SHAPES), help="default: %(default)s")
    arguments = parser.parse_args()
    sizes, shapes = sorted(map(int, arguments.sizes.split(","))), arguments.shapes.split(",")
    if unknown := set(shapes) - set(SHAPES):
        parser.error(f"unknown shapes: {', '.join(sorted(unknown))}")
    worst = max(asyncio.run(run(shape, sizes)) for shape in shapes)
    report_missed([f"an operation grew {worst:.2f} times"] if worst > RATIO_MAX else [])


if __name__ == "__main__":
    main()
