"""Users, roles and policies for the tests."""

import json
from typing import Any
from urllib.parse import quote

from botocore import UNSIGNED

from broker import Broker
from test_mqtt import api, permit
from wire import connect

FIRST = "000000000000"
NO_QUEUE = "AWS.SimpleQueueService.NonExistentQueue"

Json = dict[str, Any]


def allow(action: str | list[str] = "*", **more: Any) -> Json:
    return {"Effect": "Allow", "Action": action, "Resource": "*"} | more


def deny(action: str | list[str] = "*", **more: Any) -> Json:
    return allow(action, **more) | {"Effect": "Deny"}


def policy(*statements: Json) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def trusting(principal: str, **more: Any) -> str:
    statement = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": principal}}
    return policy(statement | more)


class Signer:
    """Credentials, permanent or temporary. Its attributes `sqs`, `sns` and `sts` are clients."""

    def __init__(self, broker: Broker, key: str, secret: str, token: str | None = None) -> None:
        self.broker, self.key, self.secret, self.token = broker, key, secret, token

    def __getattr__(self, service: str) -> Any:
        if service not in ("sqs", "sns", "sts"):
            raise AttributeError(service)
        setattr(self, service, self.client(service))
        return getattr(self, service)

    def client(self, service: str, path: str = "") -> Any:
        url = f"http://127.0.0.1:{self.broker.ports['aws']}{path}"
        unsigned = {} if self.key else {"signature_version": UNSIGNED}
        return connect(url, self.key, self.secret, service, self.token, parameter_validation=False,
                       **unsigned)

    def arn(self) -> str:
        return self.sts.get_caller_identity()["Arn"]

    def session(self, **parameters: Any) -> "Signer":
        return self._with(self.sts.get_session_token(**parameters)["Credentials"])

    def assume(self, role: str, account: str = FIRST, **parameters: Any) -> "Signer":
        answer = self.sts.assume_role(RoleArn=f"arn:aws:iam::{account}:role/{role}",
                                      RoleSessionName="one", **parameters)
        return self._with(answer["Credentials"])

    def _with(self, given: Json) -> "Signer":
        return Signer(self.broker, given["AccessKeyId"], given["SecretAccessKey"],
                      given["SessionToken"])


def anonymous(broker: Broker) -> Signer:
    return Signer(broker, "", "")


def make_user(broker: Broker, name: str, vhost: str = "/", **patterns: str) -> Signer:
    permit(broker, name, vhost, **patterns)
    _, key = api(broker, "POST", "access-keys", {"user": name})
    return Signer(broker, key["id"], key["secret"])


def restrict(broker: Broker, user: str, *statements: Json, vhost: str | None = None) -> None:
    api(broker, "PUT", f"iam/users/{user}", {"policies": {"p": policy(*statements)}, "vhost": vhost})


def make_role(broker: Broker, name: str, trust: str, *statements: Json, vhost: str = "/",
              user: str | None = None) -> None:
    role = {"trust_policy": trust, "policies": {"p": policy(*statements)}, "user": user}
    api(broker, "PUT", f"iam/roles/{quote(vhost, safe='')}/{name}", role)


def protect(sqs: Any, queue: str, *statements: Json) -> None:
    """Sets a queue's policy; statements are about everybody unless they name a principal."""
    text = policy(*({"Principal": "*"} | each for each in statements))
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"Policy": text})
