"""Policies, temporary credentials and roles, and how operators manage them."""

import json
import subprocess
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from anywhere import SHARED_SECRET, wait_for_sqs
from broker import Broker, binary
from cluster import Cluster
from helpers import eventually
from iam import (
    FIRST,
    NO_QUEUE,
    Signer,
    allow,
    anonymous,
    deny,
    make_role,
    make_user,
    policy,
    protect,
    restrict,
    trusting,
)
from test_mqtt import api, permit
from wire import REGION, bodies, refused, send


@pytest.fixture
def user(broker: Broker, name: str) -> Signer:
    """A user with all permissions, who is called as the test's queue is."""
    return make_user(broker, name)


def sends(who: Signer, queue: str) -> str:
    """"ok", or the code of the refusal."""
    try:
        who.sqs.send_message(QueueUrl=queue, MessageBody="a")
    except who.sqs.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


def test_changes_hold_at_once(broker: Broker, user: Signer, name: str, queue: str) -> None:
    assert sends(user, queue) == "ok"
    restrict(broker, name, allow("sqs:ReceiveMessage"))
    assert refused(user.sqs.send_message, QueueUrl=queue, MessageBody="a")[1] == (
        f"User: arn:aws:iam::{FIRST}:user/{name} is not authorized to perform: sqs:SendMessage on "
        f"resource: arn:aws:sqs:{REGION}:{FIRST}:{name} because no identity-based policy allows "
        "the sqs:SendMessage action")
    restrict(broker, name, allow(Resource="arn:aws:sqs:*:*:${aws:username}"))
    assert sends(user, queue) == "ok"
    api(broker, "DELETE", f"iam/users/{name}/policies/p")
    assert sends(user, queue) == "AccessDenied", "removing the last policy widens nothing"
    api(broker, "DELETE", f"iam/users/{name}")
    assert sends(user, queue) == "ok"


def test_conditions_see_the_request(sqs: Any, user: Signer, name: str, queue: str) -> None:
    for more, expected in [
        ({"Condition": {"Bool": {"aws:SecureTransport": "false"}}}, "AccessDenied"),
        ({"Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}}, "AccessDenied"),
        ({"Condition": {"NotIpAddress": {"aws:SourceIp": "127.0.0.1"}}}, "ok"),
        ({"Condition": {"DateLessThan": {"aws:CurrentTime": int(time.time()) - 60}}}, "ok"),
        ({"Condition": {"ArnNotEquals": {"aws:PrincipalArn": user.arn()}}}, "ok"),
        ({"Resource": f"arn:aws:sqs:ap-south-1:{FIRST}:{name}"}, "AccessDenied"),
    ]:
        protect(sqs, queue, deny(**more))
        assert sends(user, queue) == expected, more


def test_only_administrators_end_a_lockout(broker: Broker, sqs: Any, user: Signer, name: str,
                                           queue: str) -> None:
    protect(sqs, queue, deny())
    assert sends(make_user(broker, f"{name}-2", configure="", write="", read=""), queue) == NO_QUEUE
    assert refused(protect, user.sqs, queue)[0] == "AccessDenied"
    both = {"Policy": "", "DelaySeconds": "1"}
    assert refused(sqs.set_queue_attributes, QueueUrl=queue, Attributes=both)[0] == "AccessDenied"
    protect(sqs, queue)
    assert sends(user, queue) == "ok"


def test_permissions_that_are_added_at_once_all_stay(sqs: Any, queue: str) -> None:
    labels = [f"label{number}" for number in range(10)]
    with ThreadPoolExecutor(len(labels)) as pool:
        list(pool.map(lambda label: sqs.add_permission(
            QueueUrl=queue, Label=label, AWSAccountIds=[FIRST], Actions=["SendMessage"]), labels))
    text = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]["Policy"]
    assert sorted(each["Sid"] for each in json.loads(text)["Statement"]) == labels


def test_a_move_task_needs_the_right_to_send(sqs: Any, name: str, queue: str) -> None:
    arn = f"arn:aws:sqs:{REGION}:{FIRST}:{name}"
    redrive = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
    source = sqs.create_queue(QueueName=f"{name}-2", Attributes={"RedrivePolicy": redrive})
    protect(sqs, source["QueueUrl"], deny("sqs:SendMessage"))
    for more in ({}, {"DestinationArn": f"{arn}-2"}):
        assert refused(sqs.start_message_move_task, SourceArn=arn, **more)[0] == "AccessDenied"


def test_unsigned_requests_need_a_policy(broker: Broker, sqs: Any, name: str, queue: str) -> None:
    nobody = anonymous(broker)
    assert (refused(nobody.sqs.get_queue_url, QueueName=name)
            == refused(nobody.sqs.get_queue_url, QueueName="missing"))
    protect(sqs, queue, allow(Condition={"ArnLike": {"aws:SourceArn": "*"}}))
    assert sends(nobody, queue) == "AccessDenied"
    protect(sqs, queue, allow("sqs:SendMessage"))
    assert sends(nobody, queue) == "ok"
    assert refused(nobody.session)[0] == "MissingAuthenticationToken"
    path = f"/{FIRST}/{name}?Action=SendMessage&MessageBody=b"
    for headers in ({"Via": "1.1 proxy"}, {"Sec-Fetch-Site": "cross-site"}):
        assert send(broker.ports["aws"], "GET", path, headers=headers)[0] == 403
    assert bodies(sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10)) == ["a"]


def test_the_anonymous_user_bounds_unsigned_requests(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"aws.anonymous_user": "public"}) as broker:
        sqs, nobody = Signer(broker, "test", "test").sqs, anonymous(broker)
        protect(sqs, sqs.create_queue(QueueName="inbox")["QueueUrl"], allow())
        assert sends(nobody, "inbox") == "MissingAuthenticationToken"
        permit(broker, "public", configure="", read="")
        path = f"/{FIRST}/inbox?Action=SendMessage&MessageBody=b"
        assert send(broker.ports["aws"], "GET", path, headers={"Via": "1.1 proxy"})[0] == 200
        assert refused(nobody.sqs.receive_message, QueueUrl="inbox")[0] == "AccessDenied"


def test_session_tokens(broker: Broker, user: Signer, name: str, queue: str) -> None:
    short, session = user.session(DurationSeconds=1), user.session()
    assert (session.arn(), sends(session, queue)) == (user.arn(), "ok")
    assert refused(session.session)[0] == "AccessDenied"
    with urllib.request.urlopen(session.sts.generate_presigned_url(
            "get_caller_identity", HttpMethod="GET"), timeout=20) as answer:
        assert name in answer.read().decode()
    for token in (None, user.session().token, str(session.token)[:-4]):
        other = Signer(broker, session.key, session.secret, token)
        assert sends(other, queue) == "InvalidClientTokenId"
    other = Signer(broker, session.key, user.secret, session.token)
    assert sends(other, queue) == "SignatureDoesNotMatch"
    eventually(lambda: sends(short, queue) == "ExpiredToken")
    api(broker, "DELETE", f"access-keys/{user.key}")
    assert sends(session, queue) == "InvalidClientTokenId"


def test_sessions_of_the_default_key_stay_on_this_machine(broker: Broker, queue: str) -> None:
    session = Signer(broker, "test", "test", "dummy").session()
    assert sends(session, queue) == "ok"
    session.sqs.meta.events.register(
        "before-send", lambda request, **_: request.headers.update({"Via": "1.1 proxy"}))
    assert sends(session, queue) == "AccessDenied"


def test_roles_trust_only_whom_they_name(broker: Broker, user: Signer, name: str) -> None:
    missing = refused(user.assume, name)
    assert missing[0] == "AccessDenied"
    external = {"StringEquals": {"sts:ExternalId": "hush"}}
    for trust in (trusting(f"{user.arn()}-2"), trusting(FIRST),
                  trusting(user.arn(), Condition=external)):
        make_role(broker, name, trust)
        assert refused(user.assume, name) == missing
    session = user.assume(name, ExternalId="hush")
    assert session.arn() == f"arn:aws:sts::{FIRST}:assumed-role/{name}/one"
    assert refused(session.assume, name, ExternalId="hush")[0] == "AccessDenied"
    make_role(broker, name, trusting(FIRST))
    restrict(broker, name, allow("sts:AssumeRole", Resource=f"arn:aws:iam::{FIRST}:role/{name}"))
    user.assume(name, Tags=[])
    assert refused(user.assume, name, Policy="{}")[0] == "MalformedPolicyDocument"
    for wrong in ({"DurationSeconds": 3601}, {"PolicyArns": [{"arn": "arn:aws:iam::aws:policy/a"}]}):
        assert refused(user.assume, name, **wrong)[0] == "ValidationError"


def test_sessions_follow_their_role(broker: Broker, name: str, queue: str) -> None:
    weak, strong = make_user(broker, name, write=""), f"{name}-2"
    permit(broker, strong)
    trust = trusting(weak.arn())
    make_role(broker, name, trust, allow())
    session = weak.assume(name)
    assert sends(session, queue) == "AccessDenied"
    make_role(broker, name, trust, allow(), user=strong)
    assert sends(session, queue) == "ok"
    api(broker, "DELETE", f"users/{strong}")
    assert sends(session, queue) == "ServiceUnavailable", "the user's connections are closed"
    assert sends(session, queue) == "InvalidClientTokenId", "the role goes with its user"
    make_role(broker, name, trust, allow())
    assert sends(session, queue) == "InvalidClientTokenId", "it is another role"


def test_a_second_role_keeps_the_bounds_of_the_first(broker: Broker, user: Signer, name: str,
                                                     queue: str) -> None:
    permit(broker, f"{name}-2", write="")
    make_role(broker, name, trusting(user.arn()), allow(), user=f"{name}-2")
    make_role(broker, f"{name}-2", trusting(FIRST), allow())
    assert sends(user.assume(name).assume(f"{name}-2"), queue) == "AccessDenied"


def test_a_namesake_is_not_trusted(broker: Broker, user: Signer, name: str) -> None:
    make_role(broker, name, trusting(user.arn()))
    api(broker, "DELETE", f"users/{name}")
    assert refused(make_user(broker, name).assume, name)[0] == "AccessDenied"


def test_dead_letters_pass_no_policy(broker: Broker, user: Signer, name: str, queue: str) -> None:
    redrive = {"deadLetterTargetArn": f"arn:aws:sqs:{REGION}:{FIRST}:{name}", "maxReceiveCount": 1}
    source = {"QueueName": f"{name}-2", "Attributes": {"RedrivePolicy": json.dumps(redrive)}}
    for statements in ([allow(Resource="arn:aws:sqs:*:*:*-2")], [allow(), deny("sqs:SendMessage")]):
        restrict(broker, name, *statements)
        assert refused(user.sqs.create_queue, **source)[0] == "AccessDenied"
    restrict(broker, name, allow("sqs:CreateQueue"))
    user.sqs.create_queue(**source)


def test_an_undo_brings_the_policy_back(broker: Broker, sqs: Any, user: Signer, name: str,
                                        queue: str) -> None:
    protect(sqs, queue, deny("sqs:SendMessage"))
    api(broker, "DELETE", f"queues/%2F/{name}")

    def deletions() -> list[int]:
        _, activities = api(broker, "GET", "activity")
        return [each["id"] for each in activities if each["can_undo"] and name in str(each)]
    eventually(deletions)
    api(broker, "POST", f"activity/{deletions()[0]}/undo")
    assert sends(user, queue) == "AccessDenied"


def test_the_next_leader_verifies_tokens(tmp_path: Path) -> None:
    with Cluster(tmp_path, SHARED_SECRET) as cluster:
        wait_for_sqs(cluster)
        leader = cluster.leader()
        user = make_user(leader, "anna")
        make_role(leader, "sender", trusting(user.arn()), allow("sqs:SendMessage"))
        user.sqs.create_queue(QueueName="orders")
        session = user.assume("sender")
        cluster.kill(leader.number)
        session.broker = cluster.leader()
        assert sends(session, "orders") == "ok"
        assert refused(session.sqs.receive_message, QueueUrl="orders")[0] == "AccessDenied"


def test_the_api_says_what_is_wrong(broker: Broker, user: Signer, name: str) -> None:
    for path, body, words in [
        ("users/nobody", {}, "there is no user 'nobody'"),
        (f"users/{name}", {"policy": {}}, "is unknown"),
        (f"users/{name}", {"vhost": "missing"}, "no virtual host"),
        (f"users/{name}/policies/p", policy(allow(), deny("sqs:Sned*")), "statement 2: Action"),
        ("roles/%2F/r", {}, "is missing"),
        ("roles/%2F/r", {"trust_policy": trusting("*")}, "not *"),
        ("roles/%2F/a%20b", {"trust_policy": trusting(FIRST)}, "not a valid name"),
    ]:
        with pytest.raises(urllib.error.HTTPError, match="400") as refusal:
            api(broker, "PUT", f"iam/{path}", body)
        assert words in json.load(refusal.value)["reason"]


def test_definitions_carry_policies(broker: Broker, sqs: Any, user: Signer, name: str, fifo: str,
                                    tmp_path: Path) -> None:
    restrict(broker, name, allow("sqs:Get*"), vhost="/")
    make_role(broker, name, trusting(user.arn()), allow(), user=name)
    protect(sqs, fifo, deny("sqs:PurgeQueue"))
    _, whole = api(broker, "GET", "definitions")
    own = {section: [each for each in whole[section] if each["name"].startswith(name)]
           for section in ("users", "iam_users", "iam_roles", "queues")}
    with Broker(tmp_path / "data") as other:
        wrong = own | {"iam_users": [{"name": name, "policies": {"p": {}}}]}
        assert len(api(other, "POST", "definitions", wrong)[1]["left_out"]) == 1
        assert api(other, "GET", f"iam/users/{name}")[1]["policies"] == {}, "nothing is allowed"
        assert api(other, "POST", "definitions", own)[0] == 204
        other.restart()
        for kind in ("users", "roles"):
            assert api(other, "GET", f"iam/{kind}")[1] == own[f"iam_{kind}"]
        copy = Signer(other, "test", "test").sqs
        first, second = (each.get_queue_attributes(QueueUrl=fifo, AttributeNames=["All"])
                         for each in (sqs, copy))
        assert first["Attributes"] == second["Attributes"]
        assert refused(copy.purge_queue, QueueUrl=fifo)[0] == "AccessDenied"
        assert api(other, "POST", "definitions", own)[0] == 204
        own["queues"][0]["attributes"]["Policy"] = "[]"
        assert api(other, "POST", "definitions", own)[1]["left_out"][0]["code"] == "invalid"
        del own["queues"][0]["attributes"]["Policy"]
        assert api(other, "POST", "definitions", own)[0] == 204
        copy.purge_queue(QueueUrl=fifo)
        api(other, "DELETE", f"users/{name}")
        assert api(other, "GET", "iam/users")[1] == []


def test_command_line(broker: Broker, user: Signer, name: str, queue: str, tmp_path: Path) -> None:
    def iam(*words: str) -> str:
        command = [str(binary()), "iam", "--url", f"http://127.0.0.1:{broker.ports['http']}", *words]
        return subprocess.check_output(command, cwd=tmp_path, text=True, timeout=30)
    (tmp_path / "send.json").write_text(policy(allow("sqs:SendMessage")))
    (tmp_path / "trust.json").write_text(trusting(user.arn()))
    iam("users", "create-policy", name, "sending", "send.json")
    iam("roles", "create", name, "trust.json")
    iam("roles", "create-policy", name, "sending", "send.json")
    iam("roles", "update", name, "trust.json", "--max-session-duration", "2h")
    session = user.assume(name, DurationSeconds=7200)
    for kind, who in (("user", user), ("role", session)):
        assert any(name in line and "sending" in line for line in iam(f"{kind}s").splitlines())
        assert sends(who, queue) == "ok"
        iam(f"{kind}s", "delete-policy", name, "sending")
        assert sends(who, queue) == "AccessDenied"
    iam("users", "unrestrict", name)
    iam("roles", "delete", name)
    assert (sends(user, queue), sends(session, queue)) == ("ok", "InvalidClientTokenId")
