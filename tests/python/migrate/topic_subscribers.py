"""A JMS topic's subscribers at two brokers. The old one may be ActiveMQ or another Isthmus."""

from moving import NewBroker
from rawstomp import Stomp


def publish(ports: tuple[int, ...], topic: str, label: str) -> list[bytes]:
    sent = []
    for port in ports:
        with Stomp(port) as publisher:
            for number in range(5):
                sent.append(f"{label} {port} {number}".encode())
                publisher.request("SEND", sent[-1], destination=topic, persistent="true")
    return sent


def expect(subscriber: Stomp, sent: list[bytes]) -> None:
    """A duplicate shows here, or in the next call."""
    assert sorted(subscriber.read("MESSAGE").body for _ in sent) == sorted(sent)


def check_virtual_topic(old_port: int, new: NewBroker, *source: str) -> None:
    topic, queue = "VirtualTopic.Orders", "Consumer.A.VirtualTopic.Orders"
    ports, address = (old_port, new.ports["any"]), f"/topic/{topic}"
    with Stomp(old_port) as monitor, Stomp(ports[1]) as screen:
        monitor.subscribe(address)
        screen.subscribe(address)
        with Stomp(old_port) as worker:
            worker.subscribe(f"/queue/{queue}")
            new.migrate("prepare", queue, f"topic://{topic}", *source)
            new.wait(f"topic://{topic}", lambda move: move["state"] == "prepared")
            sent = publish(ports, address, "prepared")
            for subscriber in (monitor, screen, worker):
                expect(subscriber, sent)
        new.migrate("move", queue, "--detach")
        with Stomp(ports[1]) as worker:
            worker.subscribe(f"/queue/{queue}")
            sent = publish(ports, address, "moved")
            for subscriber in (monitor, worker):
                expect(subscriber, sent)
            new.migrate("move", f"topic://{topic}", "--detach")
            for label in ("one way", "last"):
                expect(worker, publish(ports, address, label))
