"""Which Lambda function a subscription reaches."""

import time
from urllib.parse import unquote

from broker import Broker
from helpers import eventually
from iam import make_user
from test_mqtt import permit
from wire import refused

from .objects import Topic
from .servers import Hook

ARN = "arn:aws:lambda:eu-west-1:222222222222:function:bill"


def test_another_account_needs_a_permission_on_the_arn(
    broker: Broker, topic: Topic, functions: Hook, name: str
) -> None:
    own = Topic(make_user(broker, name, configure="^$", write=r"^lambda\.bill$").sns, topic.name)
    code, text = refused(own.subscribe, f"{ARN}:live", "lambda")
    assert code == "AuthorizationError"
    assert f"'{ARN}'" in text
    permit(broker, name, configure="^$", write=f"^{ARN}$", read=".*")
    own.subscribe(f"{ARN}:live", "lambda")
    functions.answer = lambda _: 202
    topic.publish("a")
    request = functions.next()
    assert unquote(request.path) == f"/2015-03-31/functions/{ARN}/invocations?Qualifier=live"
    assert "/eu-west-1/lambda/aws4_request" in request.headers["authorization"]


def test_notifications_wait_for_the_permission_on_the_arn(
    broker: Broker, topic: Topic, functions: Hook, name: str
) -> None:
    own = Topic(make_user(broker, name, configure="^$", write=f"^{ARN}$").sns, topic.name)
    own.subscribe(ARN, "lambda")
    permit(broker, name, configure="^$", write=r"^lambda\.bill$", read=".*")
    functions.answer = lambda _: 202
    eventually(lambda: f"permission on '{ARN}'" in str(topic.status(broker)))
    topic.publish("a")
    eventually(lambda: topic.status(broker)["waiting"] == 1)
    time.sleep(1)
    assert topic.status(broker).items() >= {"waiting": 1, "delivered": 0, "dropped": 0}.items()
    permit(broker, name, configure="^$", write=f"^{ARN}$", read=".*")
    eventually(lambda: topic.status(broker)["delivered"] == 1, 40)
    assert unquote(functions.next().path) == f"/2015-03-31/functions/{ARN}/invocations"
