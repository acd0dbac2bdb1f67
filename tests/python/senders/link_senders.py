"""Federation links. The broker under test is the downstream."""

from contextlib import AbstractContextManager

import pika

from sender import (
    NEAR_BYTES_MAX,
    Counts,
    Sender,
    full_queue,
    names_in,
    record,
    take_dead_letters,
    take_names,
    until,
)
from sites import Json


class FederationLink(Sender):
    """Its upstream, its policy and the local queue have its name."""

    applies_to: str

    def prepare(self) -> Json:
        self.upstream = self.lab.broker("upstream", {})
        # Links share their dead-letter queue, so a conflicting setting keeps them apart.
        return {"shutdown.drain_s": 1 + ALL.index(type(self))}

    def start(self) -> None:
        self.site.declare(self.name)
        port = self.link_to(self.upstream.ports["amqp"]).port
        value = {"uri": f"amqp://guest:guest@127.0.0.1:{port}{self.uri_options}"}
        self.site.api("PUT", f"parameters/federation-upstream/%2F/{self.name}", {"value": value})
        policy = {"pattern": f"^{self.name}$", "definition": {"federation-upstream": self.name}}
        self.site.api("PUT", f"policies/%2F/{self.name}", policy | {"apply-to": self.applies_to})
        until(self.status, lambda status: status.get("state") == "running")

    def bad_record(self, name: str) -> bytes:
        return record(name, NEAR_BYTES_MAX + 1)

    def status(self) -> Json:
        links = self.site.api("GET", "federation-links")
        return next((link for link in links if link["upstream"] == self.name), {})

    def counts(self) -> Counts:
        of = self.status()
        set_aside = of["rejected"] + of["diverted"] - of["discarded"]
        return Counts(of["forwarded"], set_aside, of["dropped"] + of["discarded"])

    def error(self) -> str | None:
        return self.status().get("error")

    def is_subject_of(self, finding: Json) -> bool:
        return finding["about"]["kind"] == "upstream" and super().is_subject_of(finding)

    def throttled(self) -> AbstractContextManager:
        return full_queue(self.site, self.name)

    def arrived(self) -> list[str]:
        return self.accepted + take_names(self.site, self.name)

    def set_aside(self) -> list[tuple[str, str]]:
        return take_dead_letters(self.site, "federation.dead-letters")


class FederatedExchange(FederationLink):
    applies_to = "exchanges"

    def start(self) -> None:
        self.site.api("PUT", f"exchanges/%2F/{self.name}", {"type": "topic", "durable": True})
        self.site.bind(self.name, self.name, "#")
        super().start()
        until(lambda: self.upstream.api("GET", f"exchanges/%2F/{self.name}/bindings/source"))

    def send(self, records: list[bytes]) -> None:
        self.upstream.publish("key", records, exchange=self.name)


class FederatedQueue(FederationLink):
    applies_to = "queues"

    def start(self) -> None:
        super().start()
        # The link moves messages only while a consumer waits.
        # The lab must not close this connection: pika is not thread-safe.
        parameters = pika.URLParameters(self.site.uri())
        self.channel = pika.BlockingConnection(parameters).channel()
        self.channel.basic_consume(
            self.name, lambda *got: self.accepted.extend(names_in(got[3])), auto_ack=True
        )

    def send(self, records: list[bytes]) -> None:
        self.upstream.publish(self.name, records)

    def counts(self) -> Counts:
        if self.channel.is_open:
            self.channel.connection.process_data_events()
        return super().counts()

    def arrived(self) -> list[str]:
        until(self.counts, lambda counts: len(self.accepted) >= counts.delivered)
        self.channel.connection.close()
        return super().arrived()


ALL: list[type[Sender]] = [FederatedExchange, FederatedQueue]
