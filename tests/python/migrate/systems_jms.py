"""Three ordinary JMS systems: shared reply queues, message groups and a durable subscriber.

Systems.java has the applications, and describes their ledger.
"""

import subprocess
from contextlib import ExitStack, contextmanager

from cutovers import wait
from java import QUICK_START, SOURCES, Java
from restarts.ledger import Ledger
from systems import assert_ordered, duplicates, suspended, wait_complete

# As in Systems.java.
PREFETCH, GROUPS = 5, 4
WAVES = [
    ["caller-1", "worker-1", "subscriber"],
    ["service-1", "worker-2", "publisher"],
    ["caller-2", "service-2", "producer"],
]
CALLERS = ["caller-1", "caller-2"]

# Otherwise ActiveMQ itself reorders a group when two consumers lose their connections together.
STRICT_ORDER = """<destinationPolicy><policyMap><policyEntries>
  <policyEntry queue="grouped" strictOrderDispatch="true"/>
</policyEntries></policyMap></destinationPolicy>"""


class Application:
    def __init__(self, name, process, ledger):
        self.name, self.process, self.ledger = name, process, ledger

    def noted(self, event):
        return self.ledger.get(self.name, event)

    def command(self, word, event):
        before = len(self.noted(event))
        print(self.name, word, file=self.process.stdin, flush=True)
        wait(lambda: len(self.noted(event)) > before)

    def deploy(self, port):
        self.command(f"tcp://127.0.0.1:{port}", "connected")

    def suspend(self):
        self.command("suspend", "suspended")

    def resume(self):
        self.command("resume", "resumed")

    @property
    def confirmed(self):
        return range(len(self.noted("confirmed")))

    def wait_more(self, count):
        goal = len(self.confirmed) + count
        wait(lambda: len(self.confirmed) >= goal)


class Systems:
    def __init__(self, old, directory):
        self.ledger = Ledger(directory / "ledger")
        source = SOURCES / "migration" / "Systems.java"
        self.process = subprocess.Popen(
            ["java", *QUICK_START, "-cp", Java(directory).path, source, self.ledger.path],
            stdin=subprocess.PIPE,
            text=True,
        )
        # Consumers start first, so that the subscription exists before the first message.
        self.applications = {
            name: Application(name, self.process, self.ledger) for wave in WAVES for name in wave
        }
        for application in self.applications.values():
            application.deploy(old.port)

    def received(self, role):
        return [int(number) for number in self.ledger.get(role, "received")]

    def wait_received(self, producer, role):
        wait_complete(self.applications[producer].confirmed, lambda: self.received(role))

    def deploy(self, wave, node):
        for name in WAVES[wave]:
            self.applications[name].deploy(node.ports["any"])

    def flow(self):
        """Waits until each system has processed new messages, and all earlier ones."""
        # A caller waits for each reply without a timeout, so its progress shows that none is lost.
        for name in (*CALLERS, "producer", "publisher"):
            self.applications[name].wait_more(2)
        self.wait_received("producer", "worker")
        self.wait_received("publisher", "subscriber")

    @contextmanager
    def backlogs(self, is_rollback):
        producer, publisher = self.applications["producer"], self.applications["publisher"]
        with ExitStack() as stack:
            if is_rollback:
                # A subscription's backlog cannot return to ActiveMQ.
                stack.enter_context(suspended(publisher))
                self.wait_received("publisher", "subscriber")
            else:
                stack.enter_context(suspended(self.applications["subscriber"]))
                publisher.wait_more(PREFETCH + 2)
            stack.enter_context(suspended(*map(self.applications.get, ("worker-1", "worker-2"))))
            producer.wait_more(PREFETCH + 2)
            yield
            # These must not overtake the backlog.
            producer.wait_more(GROUPS)

    def dropped_connections(self, *names):
        return sum(len(self.applications[name].noted("dropped")) for name in names)

    def check(self):
        """The ledgers are no worse than after dropped connections."""
        assert_ordered(self.received("worker"), GROUPS)
        self.check_all_but_groups()

    def check_all_but_groups(self):
        assert_ordered(self.received("subscriber"))
        for role, consumers, producer in (
            ("worker", ["worker-1", "worker-2"], "producer"),
            ("subscriber", ["subscriber"], "publisher"),
        ):
            unacknowledged = PREFETCH * self.dropped_connections(*consumers)
            unconfirmed = self.dropped_connections(producer)
            assert duplicates(self.received(role)) <= unacknowledged + unconfirmed, role
        unacknowledged = PREFETCH * self.dropped_connections("service-1", "service-2")
        requests = self.ledger.get("service", "received")
        assert duplicates(requests) <= unacknowledged + self.dropped_connections(*CALLERS)

    def close(self):
        self.process.kill()
        self.process.communicate()
