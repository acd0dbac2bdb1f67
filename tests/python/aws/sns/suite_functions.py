"""Which Lambda function a subscription reaches."""

from urllib.parse import unquote

from broker import Broker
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
