"""JMS transactions over `failover:`, with ActiveMQ's Java client in tests/clients/java/whole."""

import itertools
import subprocess
from base64 import b64decode, b64encode
from contextlib import contextmanager

from java import QUICK_START, SOURCES, Java

from .publishers import BATCH_INTERVAL_S
from .readers import POLL_INTERVAL_S

BATCH_MAX = 5
ROLLBACK_SHARE = 0.1
# Without these, the client moves redelivered messages to ActiveMQ.DLQ, or delays them.
OPTIONS = ("jms.checkForDuplicates=false", "jms.redeliveryPolicy.maximumRedeliveries=-1",
           "jms.redeliveryPolicy.initialRedeliveryDelay=0", "jms.redeliveryPolicy.redeliveryDelay=0",
           "maxReconnectDelay=1000")
STORE_PASSWORD = "changeit"


class JmsError(Exception):
    """A JMSException that the manual does not announce."""


class RolledBack(ConnectionError):
    """The client has failed the transaction because of a reconnect."""


def trust_store(ca):
    path = ca.with_suffix(".p12")
    subprocess.run(["keytool", "-importcert", "-noprompt", "-file", ca, "-keystore", path,
                    "-storepass", STORE_PASSWORD], check=True, capture_output=True)
    return path


class Jvm:
    """One JMS connection, which only the client's failover transport reconnects."""

    def __init__(self, log, ports, store):
        url = f"failover:({','.join(f'ssl://127.0.0.1:{port}' for port in ports)})"
        command = ["java", *QUICK_START, f"-Djavax.net.ssl.trustStore={store}",
                   f"-Djavax.net.ssl.trustStorePassword={STORE_PASSWORD}",
                   "-cp", Java(log.parent).path, SOURCES / "whole" / "Transactions.java",
                   f"{url}?{'&'.join(OPTIONS)}"]
        self.log = log
        with log.open("w") as errors:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                            stderr=errors, text=True, bufsize=1)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def call(self, *words):
        assert self.process.poll() is None, f"the JVM has ended; see {self.log}"
        self.process.stdin.write(" ".join(map(str, words)) + "\n")
        status, _, response = self.process.stdout.readline().rstrip("\n").partition(" ")
        if status == "ok":
            return response
        is_announced = "TransactionRolledBackException" in response or (
            words[0] == "send" and "rollback only" in response)
        raise (RolledBack if is_announced else JmsError)(f"{words[0]}: {response}")

    @contextmanager
    def session(self, target):
        """Like Spring's containers, the applications open a new session after an exception."""
        self.call("open", target)
        try:
            yield
        finally:
            self.call("close")

    def send(self, message):
        properties = (text.encode() for text in itertools.chain(*message.headers.items()))
        self.call("send", *(b64encode(each).decode() for each in (message.body, *properties)))

    def receive(self):
        """The body, the properties and `JMSRedelivered`; None if no message has arrived."""
        if not (response := self.call("receive", round(POLL_INTERVAL_S * 1000))):
            return None
        is_redelivered, *encoded = response.split(" ")
        body, *properties = map(b64decode, encoded)
        texts = [each.decode() for each in properties]
        return body, dict(zip(texts[::2], texts[1::2], strict=True)), is_redelivered == "true"

    def outages(self):
        return int(self.call("outages"))


def _transact(jvm, flow, messages):
    """Sends the messages, and returns whether it has committed them or rolled them back."""
    batch = flow.begin(messages)
    for message in messages:
        jvm.send(message)
    if flow.random.random() < ROLLBACK_SHARE:
        jvm.call("rollback")
        return False
    # From here on it may be stored, even if the commit throws.
    flow.uncommitted -= batch
    jvm.call("commit")
    for message in messages:
        flow.confirm(message)
    return True


def sender(jvm, flow, queue):
    def work(stopping):
        with jvm.session(queue):
            while not stopping.wait(BATCH_INTERVAL_S):
                size = flow.random.randint(2, BATCH_MAX)
                _transact(jvm, flow, [flow.create() for _ in range(size)])
    return work


def worker(jvm, source, moved, target):
    """Moves messages from `source` to `target`. Each attempt sends new messages of the flow `moved`,
    which shows which transactions took effect."""

    def reader(_endpoint, tally):
        def move():
            jvm.call("begin")
            numbers, results = [], []
            for _ in range(moved.random.randint(1, BATCH_MAX)):
                if not (received := jvm.receive()):
                    break
                numbers.append(tally.record(*received))
                results.append(moved.create_from(numbers[-1], *received[:2]))
            if not results:
                return
            # The client drops acknowledgements while it has no connection, and still commits.
            try:
                is_committed = _transact(jvm, moved, results)
            except RolledBack:
                # One outage has interrupted the commit, so only another can have dropped them.
                if jvm.outages() > 1:
                    moved.maybe_unacknowledged.update(result.number for result in results)
                raise
            if is_committed and jvm.outages():
                moved.maybe_unacknowledged.update(result.number for result in results)
            elif is_committed:
                tally.settled.update(numbers)

        def work(stopping):
            with jvm.session(target):
                jvm.call("consume", source)
                while not stopping.is_set():
                    move()
        return work
    return reader
