"""The two brokers, each with a barrier and a restart."""

import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from pika import spec

from broker import Broker
from differential.rabbitmq.clients import Amqp091, Step
from differential.rabbitmq.run import Run, Side, api
from with_rabbitmq import PREFIX, RabbitMq

CONFIG = """
management.tcp.ip = 127.0.0.1
management.tcp.port = {0}
mqtt.listeners.tcp.default = 127.0.0.1:{1}
stomp.listeners.tcp.default = 127.0.0.1:{2}
management_agent.disable_metrics_collector = true
log.file.level = critical
"""
# What every plan from RabbitMQ sets.
PLANNED = {
    "amqp.deduplicate_while_queued": "true",
    "auth.subscription_permissions": "true",
    "mqtt.queue_qos0_messages": "true",
}
# No request waits for dead-lettering or for a quorum queue's log. This server in the node
# echoes a byte once no other Erlang process has work to do.
BARRIER = """
rabbit:await_startup(),
{ok, Listener} = gen_tcp:listen(%d, [{ip, {127,0,0,1}}, {active, false}]),
Idle = fun Wait(0) -> ok;
           Wait(N) -> case statistics(total_active_tasks_all) of
                          1 -> erlang:yield(), Wait(N - 1);
                          _ -> timer:sleep(1), Wait(3) end end,
gen_tcp:controlling_process(Listener, spawn(fun Serve() ->
    {ok, Socket} = gen_tcp:accept(Listener),
    gen_tcp:recv(Socket, 1), Idle(3), gen_tcp:send(Socket, "."), gen_tcp:close(Socket), Serve() end)).
"""
# By default, RabbitMQ checks consumer timeouts once a minute, and quorum queues' expiry every 5 s.
TICKS = """
application:set_env(rabbit, channel_tick_interval, 500),
application:set_env(rabbit, quorum_tick_interval, 500).
"""


class Peer(RabbitMq):
    def __init__(self, directory: Path) -> None:
        plugins = ("rabbitmq_management", "rabbitmq_mqtt", "rabbitmq_stomp")
        super().__init__(directory, config=CONFIG, plugins=plugins, more_ports=4)
        self.ports = dict(
            zip(("http", "mqtt", "stomp", "barrier"), self.more_ports, strict=True),
            amqp=self.amqp_port,
        )

    def environment(self) -> dict[str, str]:
        environment = super().environment()
        environment["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] += (
            " +S 1 +sbwt none +sbwtdcpu none +sbwtdio none"
        )
        return environment

    def evaluate(self, code: str) -> None:
        cookie = (self.home / ".erlang.cookie").read_text()
        command = [
            f"{PREFIX}/lib/erlang/bin/erl_call",
            "-address",
            f"127.0.0.1:{self.node_port}",
            "-c",
            cookie,
            "-e",
        ]
        result = subprocess.run(
            command, input=f"{code}\n", capture_output=True, text=True, timeout=300, check=False
        )
        assert result.stdout.strip() == "{ok, ok}", result

    def barrier(self) -> None:
        with socket.create_connection(("127.0.0.1", self.ports["barrier"]), 60) as connection:
            connection.sendall(b".")
            assert connection.recv(1)

    def restart(self) -> None:
        self.evaluate("rabbit:stop(), rabbit:start().")


class Isthmus:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.connect()

    def connect(self) -> None:
        self.ports = self.broker.ports
        self.client = Amqp091(self.ports, "/", "guest")
        self.client.call(
            spec.Queue.Declare(queue="barrier", durable=True, arguments={"x-max-length": 1})
        )

    def barrier(self) -> None:
        # All queues share one log. The second confirm covers what the first entry caused.
        for _ in range(2):
            self.client.publish(
                Step(exchange="", key="barrier", durable=True, properties={}, headers={}), b"."
            )

    def restart(self) -> None:
        self.client.close()
        self.broker.restart()
        self.connect()


def runner(side: Side) -> Callable:
    assert api(side, "PUT", "users/app", {"password": "app", "tags": ""}) == "ok"
    return lambda scenario, patience: Run(side, scenario, patience).observe()


@contextmanager
def peer(directory: Path) -> Iterator[Callable]:
    assert PREFIX, "set RABBITMQ_PREFIX to a conda environment with rabbitmq-server 4.2"
    server = Peer(directory).start()
    try:
        server.evaluate(BARRIER % server.ports["barrier"])
        server.evaluate(TICKS)
        yield runner(server)
    finally:
        server.stop()


@contextmanager
def isthmus(directory: Path) -> Iterator[Callable]:
    with Broker(directory / "data", {"storage.segment_bytes": "4 MiB"} | PLANNED) as broker:
        side = Isthmus(broker)
        try:
            yield runner(side)
        finally:
            side.client.close()
