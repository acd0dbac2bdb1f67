"""The SNS deliveries that leave the broker."""

import re
import subprocess
from abc import abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from email.message import EmailMessage

from cryptography.hazmat.primitives.asymmetric import ec

from broker import binary
from firehose.destinations import Request
from sender import Answer, Counts, Sender, names_in, record, take_dead_letters, until
from sites import REGION, Json
from sns.objects import Topic, fetch, retries
from sns.providers import EVERYTHING, Application, Providers, discarded, pem, running_apns, total
from sns.servers import Relay

NUMBER = "+15555550123"
GRANTS = {"aws.sns.grants": f"[{EVERYTHING}]"}
PUSH = GRANTS | {"aws.sns.push.providers": "fcm,apns,adm"}


class Subscription(Sender):
    """Its topic and its dead-letter queue have its name."""

    record_bytes_max = 200_000
    protocol: str
    refusal: Answer = (400, {})
    can_fail_records = can_throttle_records = True

    @abstractmethod
    def endpoint(self) -> str: ...

    def attributes(self) -> Json:
        return {}

    def mock_url(self) -> str:
        return self.link_to(self.serve(self.answer)).url

    def answer(self, request: Request) -> Answer:
        if fault := self.fault(request.body):
            return fault
        return (200, {}) if self.receive(request.body.decode()) else self.refusal

    def receive(self, text: str) -> bool:
        if link := re.search(r'http://[^\s"]*Action=ConfirmSubscription[^\s"]*', text):
            fetch(link[0])
        return self.accept(text)

    def start(self) -> None:
        self.client = self.lab.client(self.site, "sns")
        self.topic = Topic(self.client, self.name)
        self.site.declare(self.name)
        redrive = {"deadLetterTargetArn": self.topic.arn.replace(":sns:", ":sqs:")}
        self.topic.subscribe(
            self.endpoint(), self.protocol, RedrivePolicy=redrive, **self.attributes()
        )
        until(self.status, lambda now: not now["pending_confirmation"] and not now["waiting"])

    def send(self, records: list[bytes]) -> None:
        for each in records:
            self.topic.publish(each.decode())

    def status(self) -> Json:
        return self.site.api("GET", f"topics/%2F/{self.name}")["subscriptions"][0]

    def counts(self) -> Counts:
        status = self.status()
        return Counts(status["delivered"], status["dead_lettered"], status["dropped"])

    def error(self) -> str | None:
        status = self.status()
        return status["last_error"] or ("an attempt failed" if status["failed_attempts"] else None)

    def set_aside(self) -> list[tuple[str, str]]:
        return take_dead_letters(self.site, self.name)


class SnsWebhook(Subscription):
    protocol = "http"
    can_give_up = True

    def prepare(self) -> Json:
        return {"aws.sns.targets": "127.0.0.1"}

    def endpoint(self) -> str:
        return self.mock_url()

    def attributes(self) -> Json:
        return {"DeliveryPolicy": retries(1 if self.gives_up else 100, delay_s=2)}


class SnsLambda(Subscription):
    protocol = "lambda"
    refusal = (400, {"__type": "InvalidRequestContentException"})

    def prepare(self) -> Json:
        return {"aws.sns.lambda.endpoint": self.mock_url()}

    def endpoint(self) -> str:
        return f"arn:aws:lambda:{REGION}:000000000000:function:consume"


class SnsEmail(Subscription):
    protocol = "email"

    def prepare(self) -> Json:
        self.relay = self.run(Relay(tls=None))
        self.relay.answer = self.reply
        url = f"smtp://127.0.0.1:{self.link_to(self.relay.port).port}"
        return {"aws.sns.mail.relay": url, "aws.sns.mail.from": "sns@example.com"}

    def endpoint(self) -> str:
        return "inbox@example.com"

    def reply(self, mail: EmailMessage) -> bytes:
        if self.fault(mail.get_content()):
            return b"450 too many messages" if self.throttles else b"451 local error"
        return b"250 ok" if self.receive(mail.get_content()) else b"554 content refused"

    @contextmanager
    def throttled(self) -> Iterator[None]:
        self.relay.refusals[b"RCPT"] = b"450 too many messages"
        yield
        self.relay.refusals.clear()


class SnsSms(Subscription):
    protocol = "sms"
    record_bytes_max = 1_600

    def prepare(self) -> Json:
        return GRANTS | {"aws.sns.sms.gateway": self.mock_url()}

    def endpoint(self) -> str:
        return NUMBER

    def is_subject_of(self, finding: Json) -> bool:
        return "SMS" in finding["title"]


class SnsSmsByAws(SnsSms):
    refusal = (400, "<Error><Code>InvalidParameter</Code></Error>")
    throttling = (400, "<Error><Code>Throttling</Code></Error>")

    def prepare(self) -> Json:
        return GRANTS | {
            "aws.sns.sms.gateway": None,
            "aws.sns.sms.region": REGION,
            "aws.sns.sms.endpoint": self.mock_url(),
            "aws.sns.sms.credentials": "environment",
        }


class SnsDirectSms(SnsSms):
    """Direct publishes have their own loop, which push shares, and park what they give up on."""

    parking = "amq.parked.amq.sns.mobile.sms"

    def send(self, records: list[bytes]) -> None:
        for each in records:
            self.client.publish(PhoneNumber=NUMBER, Message=each.decode())

    def counts(self) -> Counts:
        sent, parked = total(self.site, "sms_sent_total"), len(self.set_aside())
        return Counts(sent, parked, discarded(self.site, "rejected"))

    def set_aside(self) -> list[tuple[str, str]]:
        status, page = self.site.ask("GET", f"queues/%2F/{self.parking}/messages")
        return [
            (names_in(each["payload"])[0], each["error"])
            for each in (page["messages"] if status == 200 else [])
        ]

    def error(self) -> str | None:
        return next(
            (line for line in self.site.output if "failed" in line and 'to="+1' in line), None
        )


class Push(Subscription):
    protocol = "application"
    record_bytes_max = 3_000
    platform: str
    credentials: Json

    def endpoint(self) -> str:
        self.application = Application(self.client, self.platform, **self.credentials)
        return self.application.endpoint("ab" * 32)

    def is_subject_of(self, finding: Json) -> bool:
        return self.application.name in finding["title"]

    def token_server(self) -> Providers:
        return self.lab.shared(Providers, lambda: self.run(Providers()))


class SnsFcm(Push):
    platform = "GCM"

    def prepare(self) -> Json:
        self.credentials = {"PlatformCredential": self.token_server().service_account()}
        return PUSH | {
            "aws.sns.push.fcm_url": self.mock_url(),
            "aws.sns.push.fcm_token_url": f"{self.token_server().url}/token",
        }


class SnsAdm(Push):
    platform = "ADM"

    def prepare(self) -> Json:
        self.credentials = {"PlatformPrincipal": "client", "PlatformCredential": "s3cret&="}
        return PUSH | {
            "aws.sns.push.adm_url": self.mock_url(),
            "aws.sns.push.adm_token_url": f"{self.token_server().url}/auth/O2/token",
        }


class SnsApns(Push):
    platform = "APNS"
    # Its mock is another program.
    can_fail_records = can_throttle_records = False

    def prepare(self) -> Json:
        key, self.files = ec.generate_private_key(ec.SECP256R1()), self.lab.directory / self.name
        subprocess.run(
            [binary(), "certs", "dev", "--out", self.files], check=True, capture_output=True
        )
        self.apns = self.lab.enter_context(running_apns(self.files, key))
        self.credentials = {
            "PlatformPrincipal": "KEY",
            "PlatformCredential": pem(key),
            "ApplePlatformTeamID": "TEAM",
            "ApplePlatformBundleID": "com.example.shop",
        }
        link = self.link_to(int(self.apns.url.rpartition(":")[2]))
        return PUSH | {
            "aws.sns.ca_file": self.files / "ca.pem",
            "aws.sns.push.apns_url": f"https://127.0.0.1:{link.port}",
        }

    def bad_record(self, name: str) -> bytes:
        return record(name, 6_000)

    def arrived(self) -> list[str]:
        def logged() -> list[str]:
            requests = list(self.apns.received.queue)
            return names_in("".join(each["body"] for each in requests if each["status"] == 200))

        # The mock's output may lag behind its responses.
        return until(logged, lambda names: len(names) >= self.counts().delivered)

    @contextmanager
    def throttled(self) -> Iterator[None]:
        (self.files / "throttled").touch()
        yield
        (self.files / "throttled").unlink()


ALL: list[type[Sender]] = [
    SnsWebhook,
    SnsLambda,
    SnsEmail,
    SnsSms,
    SnsSmsByAws,
    SnsDirectSms,
    SnsFcm,
    SnsAdm,
    SnsApns,
]
