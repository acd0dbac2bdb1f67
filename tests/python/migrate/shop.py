"""A shop of real services under load, their rolling deployments, and their own ledger.

The service `web` sends an order for each number on its standard input. Each other service consumes
the queue of its name, and passes the order on to the next. All shut down when their standard
input ends, and append these lines to the ledger:

| Line | Meaning |
|---|---|
| INSTANCE ready - | the process has started |
| web confirmed ORDER | sending the order has succeeded |
| QUEUE sent MESSAGE, QUEUE received MESSAGE | its ID, properties and checksum, separated by `|` |
| QUEUE retried ORDER.ATTEMPT, QUEUE processed ORDER | the application's code has run |
"""

import itertools
import os
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple, Protocol

from restarts.ledger import VARIABLE, Ledger

PATIENCE_S = int(os.environ.get("ISTHMUS_TEST_PATIENCE_S", "240"))
# The load pauses at this backlog, so that it cannot outrun a slow machine.
BACKLOG_MAX_S = 15


class Framework(Protocol):
    environment: dict[str, str]

    def command(self, service: str, instance: str) -> list[str]: ...


class Instance(NamedTuple):
    name: str
    process: subprocess.Popen


class Shop:
    """`replicas` has the number of instances of `web`, and then of each queue's service.

    `rate` is in messages per second, for all queues together and without retries.
    """

    def __init__(
        self, framework: Framework, replicas: dict[str, int], rate: float, directory: Path
    ) -> None:
        self.framework, self.replicas, self.directory = framework, replicas, directory
        self.queues = list(replicas)[1:]
        self.orders_per_s = rate / len(self.queues)
        self.ledger = Ledger(directory / "ledger")
        self.instances: dict[str, list[Instance]] = {service: [] for service in replicas}
        self.processes: list[subprocess.Popen] = []
        self.orders = 0
        self.lock = threading.RLock()
        self.closing = threading.Event()
        self.load = threading.Thread(target=self.generate_load, daemon=True)

    def get(self, subject: str, event: str) -> list[str]:
        with self.lock:
            return self.ledger.get(subject, event)

    def wait(self, condition: Callable[[], object], problem: Callable[[], str]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            for each in itertools.chain(*self.instances.values()):
                assert each.process.poll() is None, f"{each.name} has exited:\n{self.log(each)}"
            assert time.monotonic() < deadline, problem()
            time.sleep(0.2)

    def log(self, instance: Instance) -> str:
        return (self.directory / f"{instance.name}.log").read_text()[-3000:]

    def spawn(self, service: str, url: str) -> Instance:
        name = f"{service}-{len(self.processes)}"
        environment = self.framework.environment | {
            VARIABLE: str(self.ledger.path),
            "SHOP_QUEUES": " ".join(self.queues),
            "SHOP_INSTANCE": name,
            "SHOP_URL": url,
        }
        with (self.directory / f"{name}.log").open("w") as log:
            process = subprocess.Popen(
                self.framework.command(service, name),
                cwd=Path(__file__).parents[1],
                env=os.environ | environment,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )
        self.processes.append(process)
        return Instance(name, process)

    def admit(self, service: str, instance: Instance) -> None:
        self.wait(
            lambda: self.get(instance.name, "ready") or instance.process.poll() is not None,
            lambda: f"{instance.name} is not ready:\n{self.log(instance)}",
        )
        with self.lock:
            self.instances[service].append(instance)

    def retire_oldest(self, service: str) -> None:
        with self.lock:
            instance = self.instances[service].pop(0)
        instance.process.stdin.close()
        assert instance.process.wait(PATIENCE_S) == 0, self.log(instance)

    def open(self, url: str) -> None:
        services = Counter(self.replicas).elements()
        for service, instance in [(each, self.spawn(each, url)) for each in services]:
            self.admit(service, instance)
        self.load.start()

    def deploy(self, service: str, url: str, starts_first: bool) -> None:
        """Replaces one instance at a time."""
        for _ in range(self.replicas[service]):
            if not starts_first:
                self.retire_oldest(service)
            self.admit(service, self.spawn(service, url))
            if starts_first:
                self.retire_oldest(service)

    def generate_load(self) -> None:
        due, before = 0.0, time.monotonic()
        while not self.closing.wait(0.05):
            now = time.monotonic()
            due, before = due + (now - before) * self.orders_per_s, now
            with self.lock:
                backlog = self.orders - len(self.get(self.queues[-1], "processed"))
                web = self.instances["web"]
                for _ in range(int(due) if web and backlog < BACKLOG_MAX_S * self.orders_per_s else 0):
                    web[self.orders % len(web)].process.stdin.write(b"%d\n" % self.orders)
                    self.orders += 1
            due %= 1

    def flow(self, seconds: float) -> None:
        """Waits for so many seconds' worth of new orders, and until they have been processed."""
        goal = self.orders + int(seconds * self.orders_per_s)
        self.wait_processed(goal)

    def drain(self) -> None:
        """Ends the load, and shuts the services down once they have processed every order."""
        self.closing.set()
        self.load.join()
        self.wait_processed(self.orders)
        for service, instances in self.instances.items():
            while instances:
                self.retire_oldest(service)

    def wait_processed(self, count: int) -> None:
        expected = set(map(str, range(count)))

        def find_missing() -> str:
            for step in [("web", "confirmed"), *((queue, "processed") for queue in self.queues)]:
                if missing := sorted(map(int, expected.difference(self.get(*step)))):
                    return f"{len(missing)} orders not {step[1]} by {step[0]}: {missing[:20]}"
            return ""

        self.wait(lambda: not find_missing(), find_missing)

    def count(self, event: str) -> int:
        return sum(len(self.get(queue, event)) for queue in self.queues)

    def changed(self) -> list[str]:
        found = []
        for queue in self.queues:
            sent = self.get(queue, "sent")
            by_id = {message.partition("|")[0]: message for message in sent}
            for message in sorted(set(self.get(queue, "received")).difference(sent)):
                found.append(f"{queue}: {by_id.get(message.partition('|')[0])} became {message}")
        return found

    def duplicated(self) -> list[str]:
        return [
            f"{queue}: {order} {event} {count} times"
            for queue in self.queues
            for event in ("retried", "processed")
            for order, count in Counter(self.get(queue, event)).items()
            if count > 1
        ]

    def close(self) -> None:
        self.closing.set()
        for process in self.processes:
            if process.poll() is None:
                # The group includes Celery's pool.
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            process.stdin.close()
