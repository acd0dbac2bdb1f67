"""Responses that the real emulator cannot be made to send here."""

import json
import logging
import threading
from contextlib import contextmanager

import flask
import pytest
from werkzeug.serving import make_server

from broker import Broker
from helpers import eventually

from .emulator import PATIENCE_S
from .senders import Bridge, Subscription, wait_until_delivered

ERROR = {"errorMessage": "down", "errorType": "RuntimeError", "requestId": "1", "stackTrace": []}
logging.getLogger("werkzeug").setLevel(logging.ERROR)


@contextmanager
def serving(respond):
    """SAM's web server. `respond(request)` returns what a view of Flask does."""
    app = flask.Flask(__name__)
    app.before_request(lambda: respond(flask.request))
    server = make_server("127.0.0.1", 0, app, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield f"http://127.0.0.1:{server.port}"
    finally:
        server.shutdown()


class Sam:
    """Responds as `sam local start-lambda`, which needs Docker, does in SAM CLI 1.170."""

    def __init__(self, result):
        self.result = result

    def __call__(self, request):
        headers = {"Content-Type": "application/json"}
        if request.args:
            error = {"Type": "User", "Message": "Query Parameters are not supported"}
            return error, 400, headers | {"x-amzn-errortype": "InvalidRequestContent"}
        if request.headers["X-Amz-Invocation-Type"] == "Event":
            return "", 202, headers
        return self.result, 200, headers


@pytest.mark.parametrize("failure", [json.dumps(ERROR), ""], ids=["exception", "timeout"])
def test_sam_reports_failures_only_to_synchronous_invocations(tmp_path, failure):
    sam = Sam(failure)
    with serving(sam) as url, Broker(tmp_path / "data", {"aws.sns.lambda.endpoint": url}) as broker:
        senders = [Subscription(broker, "work"), Subscription(broker, "work:live")]
        senders.append(Bridge(broker, url, "work:live"))
        for sender in senders:
            sender.send("a")
            eventually(sender.has_failed, PATIENCE_S)
            assert sender.delivered() == 0
        sam.result = "null"
        for sender in senders:
            wait_until_delivered(sender, 1)


def test_at_aws_a_result_may_look_like_an_error(broker):
    with serving(lambda _: (ERROR, 200, {"x-amzn-RequestId": "1"})) as url:
        bridge = Bridge(broker, url)
        bridge.send("a")
        wait_until_delivered(bridge, 1)
        assert not bridge.has_failed()


def test_an_empty_result_counts_only_if_the_emulator_stays_up(broker):
    """One that gets SIGTERM sends it for about one in a hundred aborted invocations."""
    probes = [404, 502]

    def respond(request):
        return "", probes.pop() if request.method == "GET" else 200

    with serving(respond) as url:
        bridge = Bridge(broker, url, "function")
        bridge.send("a")
        wait_until_delivered(bridge, 1)
        assert (probes, bridge.counts()["requests"]) == ([], 2)


@pytest.mark.parametrize(
    ("page", "status"),
    [("<html>", 200), ("<html>", 202), ("<html>", 400), ("<html>", 404), ("OK", 200), ("{}", 200)],
)
def test_the_page_of_a_gateway_is_retried(tmp_path, page, status):
    result = ("null", 200, {"x-amzn-RequestId": "1"})
    responses = [result]
    with (
        serving(lambda _: responses[-1]) as url,
        Broker(tmp_path / "data", {"aws.sns.lambda.endpoint": url}) as broker,
    ):
        bridge, subscription = senders = Bridge(broker, url), Subscription(broker, "work")
        # JSON is suspect only once the endpoint has sent AWS's headers.
        before = int(page == "{}")
        for sender in senders * before:
            sender.send("a")
            wait_until_delivered(sender, 1)
        responses.append((page, status))
        for sender in senders:
            sender.send("b")
        eventually(lambda: subscription.has_failed() and bridge.counts()["requests"] > 2, PATIENCE_S)
        assert [sender.delivered() for sender in senders] == [before, before]
        responses.append(result)
        for sender in senders:
            wait_until_delivered(sender, before + 1)


@pytest.mark.parametrize("kind", ["bridge", "subscription"])
def test_a_gateway_is_recognised_after_a_restart(tmp_path, kind):
    result = ("null", 200, {"x-amzn-RequestId": "1"})
    responses, requests = [result], []
    with (
        serving(lambda request: requests.append(request.path) or responses[-1]) as url,
        Broker(tmp_path / "data", {"aws.sns.lambda.endpoint": url}) as broker,
    ):
        broker.settings["listeners.aws"] = f"127.0.0.1:{broker.ports['aws']}"
        sender = Bridge(broker, url) if kind == "bridge" else Subscription(broker, "work")
        sender.send("a")
        wait_until_delivered(sender, 1)
        responses.append(("{}", 200))
        broker.restart()
        requests.clear()
        sender.send("b")
        eventually(lambda: len(requests) > 2, PATIENCE_S)
        assert sender.delivered() == 0
        responses.append(result)
        eventually(sender.delivered, PATIENCE_S)
