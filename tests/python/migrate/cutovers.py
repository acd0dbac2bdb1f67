"""What the tests of `migrate start` and `migrate cutover` share: the brokers and the commands."""

import json
from functools import partial

import pytest

from cluster import Cluster
from from_plan import Plan
from members import Client, until
from moving import Commands
from old_activemq import OldActiveMq
from production import PATIENT_TIMING
from with_rabbitmq import RabbitMq

PATIENCE_S = 90
wait = partial(until, within_s=PATIENCE_S)


class OldRabbitMq(Client):
    """RabbitMQ with its management API. The plugin of each of `protocols` gets a listener."""

    def __init__(self, directory, config="", protocols=()):
        directory.mkdir(exist_ok=True)
        config += "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {0}\n"
        for index, name in enumerate(protocols, 1):
            config += f"{name}.listeners.tcp.default = 127.0.0.1:{{{index}}}\n"
        names = ("management", "consistent_hash_exchange", *protocols)
        plugins = [f"rabbitmq_{name}" for name in names]
        self.server = RabbitMq(
            directory, config=config, plugins=plugins, more_ports=1 + len(protocols)
        )
        ports = dict(zip(("http", *protocols), self.server.more_ports, strict=True))
        super().__init__(ports | {"amqp": self.server.amqp_port})
        self.management = f"http://guest@127.0.0.1:{ports['http']}"

    def __enter__(self):
        self.server.start()
        return self

    def __exit__(self, *_):
        # A clean stop takes seconds, and the data is not needed again.
        if self.server.process.poll() is None:
            self.server.kill()
        self.server.stop()


def source_of(old):
    """The options of `migrate start` for ActiveMQ, RabbitMQ or an Isthmus that plays RabbitMQ."""
    if isinstance(old, OldActiveMq):
        return ["--from", old.url, "--management", old.jolokia.replace("//", "//admin:admin@")]
    return ["--from", old.uri(), "--management", f"http://guest@127.0.0.1:{old.ports['http']}"]


class PlannedCluster(Cluster):
    """Three nodes with the plan for `configuration`. Their own settings override the plan's."""

    def __init__(self, directory, configuration, settings=None):
        super().__init__(directory, PATIENT_TIMING | (settings or {}))
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("ISTHMUS_SOURCE_PASSWORD", "guest")
            self.config = Plan(configuration, directory / "plan").out / "isthmus.toml"

    def lay_out(self):
        super().lay_out()
        for node in self.nodes.values():
            # Connection strings must stay valid after a kill.
            node.settings["listeners.any"] = f"127.0.0.1:{self.ports.take(1)[0]}"
            node.command = lambda own=node.command: [*own(), "--config", str(self.config)]

    def save_log(self, node):
        with (self.directory / f"node-{node.number}.log").open("a") as log:
            log.write(node.log())

    def close(self):
        for node in self.nodes.values():
            self.save_log(node)
        super().close()


def kinds(check):
    return {obstacle["kind"] for obstacle in check["obstacles"]}


class Migration(Commands, Client):
    """An operator's commands and requests, for the broker with these ports."""

    def __init__(self, ports):
        Client.__init__(self, ports)

    def status(self):
        return self.api("GET", "migration")

    def check(self, **terms):
        return self.api("POST", "migration/check", terms)

    def wait_obstacles(self, *expected, **terms):
        """The first check that has exactly these kinds of obstacles."""
        return wait(lambda: self.check(**terms), lambda check: kinds(check) == set(expected))

    def wait_no_direct_client(self):
        """The old broker lists a connection for a moment after it has been closed."""
        wait(self.check, lambda check: "client" not in kinds(check))

    def try_switch(self, *words):
        """The result of a cutover or a rollback, which may be a refusal."""
        self.wait_no_direct_client()
        done = self.attempt("migrate", *words, "--json")
        assert done.stdout, done.stderr
        result = json.loads(done.stdout)
        assert done.returncode == (0 if result["switched"] else 1), done
        return result

    def switch(self, *words):
        result = self.try_switch(*words)
        assert result["switched"], result
        return result

    def cut_over(self, *options):
        return self.switch("cutover", *options)

    def roll_back(self, *options):
        return self.switch("rollback", "--all", *options)

    def refusal(self, kind, *words):
        """The texts of the obstacles to a switch, which must all be of this kind."""
        before = self.status()["state"]
        result = self.try_switch(*words)
        assert not result["switched"] and kinds(result["check"]) == {kind}, result
        assert self.status()["state"] == before
        return "\n".join(obstacle["text"] for obstacle in result["check"]["obstacles"])

    def finish(self):
        """Repeats the command, because it is refused while messages wait in a retry queue."""
        wait(lambda: self.attempt("migrate", "finish"), lambda done: done.returncode == 0)
        assert self.status()["state"] == "finished"

    def stored(self, queue):
        """The messages of a queue here, which a relayed client cannot see; 0 if it is missing."""
        status, found = self.ask("GET", f"queues/{{vhost}}/{queue}")
        return found["messages"] if status == 200 else 0
