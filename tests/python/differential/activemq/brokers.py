"""The two brokers, each started from a scenario's activemq.xml."""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from glob import glob
from pathlib import Path
from tempfile import TemporaryDirectory

from broker import Broker, binary
from differential import NotComparable
from java import JARS
from ports import Ports

from .clients import Json, Jvm
from .configuration import USERS, element
from .run import Run

# Items that are not "same", but whose difference no step observes or INTENDED excludes.
COMPARABLE = re.compile(
    "administrator|no authentication|user anonymous|authorization$|broker useVirtualTopics"
    "|defaults of destinations|STOMP clients|.*DeadLetterStrategy of"
    "|redelivery and transactions|selectors$|statistics$|broker schedulerSupport"
)


def is_running(pid: int) -> bool:
    for thread in os.listdir(f"/proc/{pid}/task"):
        with suppress(OSError), open(f"/proc/{pid}/task/{thread}/stat", "rb", buffering=0) as stat:
            if stat.read(64).rpartition(b") ")[2][:1] in b"RD":
                return True
    return False


class Side:
    jars = tuple(f"/usr/share/java/{jar}.jar" for jar in JARS)

    def __init__(self, jvm: Jvm, ports: list[int], folder: Path) -> None:
        self.jvm, self.folder = jvm, folder
        self.port, self.stomp_port = ports
        self.file = folder / "activemq.xml"

    def write(self, scenario: Json, *more: str, **attributes: object) -> None:
        connectors = element(
            "transportConnectors",
            element("transportConnector", name="jms", uri=f"tcp://127.0.0.1:{self.port}"),
            element("transportConnector", name="stomp", uri=f"stomp://127.0.0.1:{self.stomp_port}"),
        )
        attributes["xmlns"] = "http://activemq.apache.org/schema/core"
        broker = element("broker", *scenario["xml"], connectors, *more, **attributes)
        self.file.write_text(
            element("beans", broker, xmlns="http://www.springframework.org/schema/beans")
        )

    def pids(self) -> list[int]:
        return [self.jvm.process.pid] if self.jvm.process else []

    def settle(self, patience: int) -> None:
        """Waits until no thread is runnable: no request of JMS waits for asynchronous dispatch."""
        deadline, idle = time.monotonic() + 60, 0
        while idle < 2:
            assert time.monotonic() < deadline, "the broker or the client stays busy"
            time.sleep(0.008 * patience)
            idle = 0 if any(map(is_running, self.pids())) else idle + 1


class ActiveMq(Side):
    jars = (
        *Side.jars,
        *(
            it
            for it in glob("/usr/share/activemq/lib/**/*.jar", recursive=True)
            if "slf4j-" not in it
        ),
    )

    def configure(self, scenario: Json) -> None:
        store = element(
            "persistenceAdapter/kahaDB", directory=self.folder, journalMaxFileLength=1 << 20
        )
        self.write(
            scenario, store, dataDirectory=self.folder, useJmx="false", useShutdownHook="false"
        )

    def start(self) -> None:
        try:
            self.jvm.call("start", file=str(self.file))
        except RuntimeError as error:
            # Spring rejects a composite queue and a composite topic with the same name.
            if "is already used in this <beans>" in str(error):
                raise NotComparable from error
            raise

    def stop(self) -> None:
        if self.jvm.process:
            self.jvm.call("stop")


class Isthmus(Side):
    def configure(self, scenario: Json) -> None:
        self.write(scenario)
        command = [binary(), "migrate", "plan", self.file, "--json"]
        if "authorizationPlugin" in self.file.read_text():
            command.append("--accept-wider-access")
        for user in (*USERS, "anonymous"):
            clients = enumerate(scenario["clients"])
            ids = [f"client{at}" for at, it in clients if (it.get("user") or "anonymous") == user]
            command += ["--var", f"client-ids.{user}={','.join(ids)}"]
        plan = subprocess.run([*command, "--out", self.folder], capture_output=True, check=False)
        assert plan.returncode in (0, 2), plan.stderr
        for item in json.loads(plan.stdout)["items"]:
            is_hidden = item["outcome"] == "same" or item["vendor_default"]
            if not (is_hidden or "wider_access" in item or COMPARABLE.match(item["subject"])):
                raise NotComparable(item["subject"], item["detail"])
        self.broker = Broker(self.folder / "data")
        self.broker.settings = {"listeners.http": "127.0.0.1:0", "storage.segment_bytes": "4 MiB"}
        self.broker.extra_env = {"ISTHMUS_CONFIG": str(self.folder / "isthmus.toml")}

    def start(self) -> None:
        self.broker.start()

    def stop(self) -> None:
        assert self.broker.stop() == 0, self.broker.log()
        assert "left out" not in self.broker.log(), self.broker.log()

    def pids(self) -> list[int]:
        return [self.broker.pid, *super().pids()]


Runner = Callable[[Json, int], Json]


def runner(kind: type[ActiveMq | Isthmus], directory: Path) -> Iterator[Runner]:
    def run(scenario: Json, patience: int) -> Json:
        with TemporaryDirectory(dir=directory) as folder, Ports() as ports:
            side = kind(jvm, ports.take(2), Path(folder))
            side.configure(scenario)
            side.start()
            try:
                return Run(side, scenario, patience).observe()
            finally:
                side.stop()

    with closing(Jvm(directory, list(kind.jars))) as jvm:
        yield run


@contextmanager
def peer(directory: Path) -> Iterator[Runner]:
    yield from runner(ActiveMq, directory)


@contextmanager
def isthmus(directory: Path) -> Iterator[Runner]:
    yield from runner(Isthmus, directory)
