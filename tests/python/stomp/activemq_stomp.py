"""ActiveMQ and Isthmus from one activemq.xml, and clients for both."""

import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import rawopenwire as wire
from broker import Broker, binary
from differential.activemq.brokers import ActiveMq
from differential.activemq.clients import Jvm
from ports import Ports
from rawstomp import Frame, Stomp

XML = """<beans xmlns="http://www.springframework.org/schema/beans">
<broker xmlns="http://activemq.apache.org/schema/core" useJmx="false" schedulerSupport="true"
    populateJMSXUserID="true">
  <destinationPolicy><policyMap><policyEntries>
    <policyEntry queue="prioritized.>" prioritizedMessages="true"/>
    <policyEntry queue="slow.>" queuePrefetch="2"/>
  </policyEntries></policyMap></destinationPolicy>
  <plugins>
    <redeliveryPlugin><redeliveryPolicyMap><redeliveryPolicyMap><redeliveryPolicyEntries>
      <redeliveryPolicy queue="retried.>" maximumRedeliveries="1" initialRedeliveryDelay="1000"
        redeliveryDelay="1000"/>
    </redeliveryPolicyEntries></redeliveryPolicyMap></redeliveryPolicyMap></redeliveryPlugin>
    <simpleAuthenticationPlugin><users>
      <authenticationUser username="kiosk" password="secret" groups="users"/>
      <authenticationUser username="payroll" password="secret" groups="users"/>
    </users></simpleAuthenticationPlugin>
    <statisticsBrokerPlugin/>
  </plugins>
  <transportConnectors>
    <transportConnector name="openwire" uri="tcp://127.0.0.1:{any}"/>
    <transportConnector name="stomp" uri="stomp://127.0.0.1:{stomp}?transport.tcpNoDelay=true"/>
  </transportConnectors>
</broker>
</beans>
"""
ESCAPES = {"\\": "\\", "c": ":", "n": "\n", "r": "\r"}


@contextmanager
def running_activemq(folder: Path) -> Iterator[dict[str, int]]:
    """Needs Debian's activemq and libjettison-java."""
    jars = [*ActiveMq.jars, "/usr/share/java/jettison.jar"]
    with Ports() as reserved, closing(Jvm(folder, jars)) as jvm:
        ports = dict(zip(("any", "stomp"), reserved.take(2), strict=True))
        (folder / "activemq.xml").write_text(XML.format(**ports))
        jvm.call("start", file=str(folder / "activemq.xml"))
        yield ports


def planned_isthmus(folder: Path) -> Broker:
    """With guest and the usual test listeners. Only `stomp` and `http` have ActiveMQ's dialect."""
    (folder / "activemq.xml").write_text(XML.format(any=61616, stomp=61613))
    command = [binary(), "migrate", "plan", folder / "activemq.xml", "--out", folder]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
    config = folder / "isthmus.toml"
    config.write_text(config.read_text().replace('any = "activemq"', 'http = "activemq"'))
    broker = Broker(folder / "data", {"auth.guest": "true"})
    broker.extra_env = {"ISTHMUS_CONFIG": str(config)}
    return broker


class Client(Stomp):
    """Hides the differences between STOMP's versions."""

    def __init__(self, port: int, version: str, **headers: Any) -> None:
        super().__init__(port, version, **{"login": "kiosk", "passcode": "secret"} | headers)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.version = version

    def put(self, destination: str, *bodies: str, **headers: Any) -> None:
        headers = {"destination": destination, "persistent": "true"} | headers
        for body in bodies[:-1]:
            self.send("SEND", body.encode(), **headers)
        self.request("SEND", bodies[-1].encode(), **headers)

    def take(self, count: int) -> list[Frame]:
        return [self.read("MESSAGE") for _ in range(count)]

    def bodies(self, count: int) -> list[str]:
        return [frame.body.decode() for frame in self.take(count)]

    def until_end(self) -> list[str]:
        """Reads up to the message "end". Unlike a timeout, this does not depend on the load."""
        return list(iter(lambda: self.bodies(1)[0], "end"))

    def unescaped(self, frame: Frame) -> dict[str, str]:
        assert len(frame.pairs) == len(frame.headers), f"a header is repeated: {frame.pairs}"
        if self.version == "1.0":
            return dict(frame.pairs)
        return {
            name: re.sub(r"\\(.)", lambda it: ESCAPES[it[1]], text) for name, text in frame.pairs
        }

    def next_headers(self) -> dict[str, str]:
        return self.unescaped(self.read("MESSAGE"))

    def settle(self, command: str, frame: Frame, **headers: Any) -> None:
        if self.version == "1.2":
            headers["id"] = frame.headers["ack"]
        else:
            headers["message-id"] = frame.headers["message-id"]
        if self.version == "1.1":
            headers["subscription"] = frame.headers["subscription"]
        self.request(command, **headers)

    def fails(self, command: str, /, **headers: Any) -> None:
        """Expects an ERROR after which the connection stays open."""
        self.send(command, receipt="failed", **headers)
        error = self.read("ERROR")
        assert error.headers["receipt-id"] == "failed" and "message" in error.headers
        self.request("SEND", destination="/topic/unused")


class Clients(ExitStack):
    """Opens the connections of one test."""

    def __init__(self, ports: dict[str, int]) -> None:
        super().__init__()
        self.ports = ports

    def stomp(self, version: str = "1.2", listener: str = "stomp", **headers: Any) -> Client:
        return self.enter_context(Client(self.ports[listener], version, **headers))

    def subscriber(self, destination: str, version: str = "1.2", **headers: Any) -> Client:
        client = self.stomp(version)
        client.subscribe(destination, **headers)
        return client

    def jms(self, user: str = "kiosk", client_id: str = "") -> wire.OpenWire:
        client = self.enter_context(wire.OpenWire(self.ports["any"])).login(user, client_id)
        # ActiveMQ needs a registered producer to set JMSXUserID.
        client.request(wire.PRODUCER, client.object(123, 2) + wire.NULL * 7)
        return client

    def consumer(self, source: str, **options: Any) -> wire.OpenWire:
        client = self.jms()
        client.consume(source, **options)
        return client

    def drain(self, queue: str) -> list[str]:
        """The messages that no other consumer holds. Others must have no free prefetch."""
        client = self.stomp()
        client.put(queue, "end")
        client.subscribe(queue)
        bodies = client.until_end()
        client.request("DISCONNECT")
        return bodies

    def dead_letters(self, correlation_id: str) -> Client:
        selector = f"JMSCorrelationID = '{correlation_id}'"
        return self.subscriber("/queue/ActiveMQ.DLQ", selector=selector)
