"""Which links parameters and policies create, and what those leave upstream."""

import time
from urllib.parse import quote

import pytest

from members import numbers, until
from sides import ISTHMUS, PAIRS, any_pair, isthmus_downstream, pair_id


def wait_upstreams(down, *names):
    until(
        lambda: sorted((link["upstream"], link["status"]) for link in down.links()),
        lambda seen: seen == [(name, "running") for name in names],
    )


def wait_cleaned_up(up, queue):
    until(lambda: up.count(queue) is None)
    until(lambda: not any(up.has_exchange(f"{queue} {letter}") for letter in "AB"))


@any_pair
def test_policies_select_upstreams_by_name_pattern_and_set(sites):
    (up, down), other = sites, sites.add("up")
    down.declare("fed")
    down.add_upstream("eu-1", up.uri())
    down.add_upstream("us-1", other.uri())
    down.add_policy("fed", "^fed$", federation_upstream="eu-1")
    wait_upstreams(down, "eu-1")
    down.add_policy("fed", "^fed$", federation_upstream_pattern="^us-")
    wait_upstreams(down, "us-1")
    down.add_policy("fed", "^fed$", federation_upstream_set="all")
    wait_upstreams(down, "eu-1", "us-1")
    up.publish("fed", [b"eu"])
    other.publish("fed", [b"us"])
    assert sorted(down.bodies("fed", 2)) == [b"eu", b"us"]
    down.api("DELETE", "parameters/federation-upstream/{vhost}/eu-1")
    wait_upstreams(down, "us-1")
    # Only one policy applies to a queue.
    down.add_policy("limit", "^fed$", priority=1, max_length=10)
    wait_upstreams(down)


@any_pair
def test_the_entries_of_a_set_override_their_upstream(sites):
    up, down = sites
    down.subscribe("#")
    down.add_upstream("eu", up.uri(), exchange="unused")
    entries = [{"upstream": "eu", "exchange": name} for name in ("orders", "bills")]
    down.api("PUT", "parameters/federation-upstream-set/{vhost}/both", {"value": entries})
    down.add_policy("fed", "^fed$", "exchanges", federation_upstream_set="both")
    links = down.wait_links(2)
    assert sorted(link["upstream_exchange"] for link in links) == ["bills", "orders"]
    for exchange in ("orders", "bills"):
        up.wait_bound(exchange, "#")
        assert up.count(up.queue_of(down, exchange)) == 0
        up.publish("a", [exchange.encode()], exchange)
        (got,) = down.take("inbox", 1)
        assert got.method.exchange == "fed"
        assert got.headers["x-received-from"][0]["exchange"] == "fed"
    assert not up.has_exchange("unused")


@pytest.mark.parametrize(
    "sites", [pair for pair in PAIRS if ISTHMUS in pair], ids=pair_id, indirect=True
)
def test_a_uri_without_a_virtual_host_means_the_local_one(sites):
    up, down = sites
    down.subscribe("#")
    down.federate(up.uri().rpartition("/")[0])
    up.wait_bound("fed", "#")
    assert up.count(f"federation: fed -> {down.cluster}") == 0


@any_pair
def test_the_upstreams_keys_become_arguments_of_its_queue(sites):
    up, down = sites
    down.subscribe("#")
    down.federate(up.uri(), expires=600_000, message_ttl=300_000)
    up.wait_bound("fed", "#")
    queue = up.api("GET", f"queues/{{vhost}}/{quote(up.queue_of(down), safe='')}")
    expected = {"x-expires": 600_000, "x-message-ttl": 300_000, "x-internal-purpose": "federation"}
    assert queue["durable"]
    assert expected.items() <= queue["arguments"].items()


@any_pair
@pytest.mark.parametrize(
    "deleted",
    ["policies/{vhost}/fed", "parameters/federation-upstream/{vhost}/up0", "exchanges/{vhost}/fed"],
    ids=["policy", "upstream", "exchange"],
)
def test_a_deleted_link_cleans_up(sites, deleted):
    up, down = sites
    down.subscribe("#")
    down.federate(up.uri())
    down.wait_links(1)
    up.wait_bound("fed", "#")
    down.api("DELETE", deleted)
    down.wait_links(0)
    wait_cleaned_up(up, up.queue_of(down))
    assert up.bound_keys("fed") == []


@isthmus_downstream
def test_a_changed_upstream_keeps_its_backlog(sites):
    (up, down), (relay, uri) = sites, sites.relay()
    down.subscribe("#")
    down.federate(uri)
    up.wait_bound("fed", "#")
    relay.cut()
    up.wait_consumers(up.queue_of(down), 0)
    up.publish("a", [b"waiting"], "fed")
    down.federate(up.uri(), message_ttl=600_000)
    assert down.bodies("inbox", 1) == [b"waiting"]


def assert_stays_bound(up):
    """A cleanup that rightly does nothing cannot be waited for."""
    for _ in range(10):
        assert up.bound_keys("fed") == ["#"]
        time.sleep(0.1)


@isthmus_downstream
@pytest.mark.parametrize("is_cut", [False, True], ids=["running", "reconnecting"])
def test_deleting_a_second_upstream_for_one_broker_keeps_the_first_bound(sites, is_cut):
    (up, down), (relay, uri) = sites, sites.relay()
    down.subscribe("#")
    down.federate(uri)
    down.wait_links(1)
    up.wait_consumers(up.queue_of(down), 1)
    down.add_upstream("second", up.uri(), reconnect_delay=60)
    until(lambda: "another consumer" in str(down.links(upstream="second")))
    if is_cut:
        relay.cut()
        up.wait_consumers(up.queue_of(down), 0)
    down.api("DELETE", "parameters/federation-upstream/{vhost}/second")
    assert_stays_bound(up)
    up.publish("a", numbers(3), "fed")
    relay.heal()
    assert down.bodies("inbox", 3) == numbers(3)


@isthmus_downstream
def test_switching_to_another_upstream_for_one_broker_leaves_no_gap(sites):
    (up, down), (_, slow_uri) = sites, sites.relay(delay_s=0.05)
    down.subscribe("#")
    down.add_upstream("direct", up.uri())
    down.add_upstream("slow", slow_uri)
    down.add_policy("fed", "^fed", federation_upstream="direct")
    up.wait_bound("fed", "#")
    down.wait_links(1)
    down.add_policy("fed", "^fed", federation_upstream="slow")
    for body in numbers(10):
        up.publish("a", [body], "fed")
        time.sleep(0.05)
    assert down.bodies("inbox", 10) == numbers(10)
    down.api("DELETE", "policies/{vhost}/fed")
    wait_cleaned_up(up, up.queue_of(down))


@isthmus_downstream
def test_a_deleted_link_does_not_unbind_a_queue_with_another_consumer(sites):
    up, down = sites
    down.subscribe("#")
    down.federate(up.uri())
    up.wait_bound("fed", "#")
    down.wait_links(1)
    with up.channel() as channel:
        channel.basic_consume(up.queue_of(down), lambda *_: None)
        down.api("DELETE", "policies/{vhost}/fed")
        assert_stays_bound(up)


@isthmus_downstream
def test_a_link_restores_its_deleted_queue(sites):
    up, down = sites
    down.subscribe("#")
    down.federate(up.uri())
    queue = up.queue_of(down)
    down.wait_links(1)
    up.wait_consumers(queue, 1)
    up.api("DELETE", f"queues/{{vhost}}/{quote(queue, safe='')}")
    until(lambda: up.count(queue) == 0)
    up.wait_consumers(queue, 1)
    up.publish("a", [b"again"], "fed")
    assert down.bodies("inbox", 1) == [b"again"]


@any_pair
def test_a_broad_policy_does_not_federate_what_links_declare(sites):
    up, down = sites
    for site, other in ((up, down), (down, up)):
        site.subscribe("#")
        site.federate(other.uri())
    for site in sites:
        site.wait_bound("fed", "#", "#")
        # The pattern also matches `federation: …`, which is older than this queue.
        site.declare("fed.last")
        site.wait_links(1, queue="fed.last")
        assert {link.get("queue") or link["exchange"] for link in site.links()} == {
            "fed",
            "fed.last",
        }


@any_pair
def test_status_shows_a_failure_and_no_password(sites):
    (up, down), (relay, uri) = sites, sites.relay()
    down.subscribe("#")
    down.declare("fed.jobs")
    down.federate(uri)
    links = {link["type"]: link for link in down.wait_links(2)}
    common = {"vhost": down.vhost, "upstream": "up0", "uri": uri.replace("guest:guest@", "")}
    for kind, name in (("exchange", "fed"), ("queue", "fed.jobs")):
        assert (common | {kind: name, f"upstream_{kind}": name}).items() <= links[kind].items()
        assert {"node", "id", "timestamp"} <= set(links[kind])
    with relay.outage():
        failed = until(lambda: down.links(status="error"))
        assert all(link["error"] and "guest:guest" not in str(link) for link in failed)
    down.wait_links(2)
    up.wait_bound("fed", "#")


# What Terraform's provider (on rabbit-hole 2) and rabbitmqadmin 2 send for an upstream with defaults.
FROM_TOOLS = {
    "terraform": {
        "expires": 0,
        "message-ttl": 0,
        "max-hops": 1,
        "prefetch-count": 1000,
        "reconnect-delay": 5,
        "ack-mode": "on-confirm",
        "trust-user-id": False,
        "exchange": "",
        "queue": "",
    },
    "rabbitmqadmin": {
        "prefetch-count": 1000,
        "trust-user-id": True,
        "reconnect-delay": 5,
        "ack-mode": "on-confirm",
        "bind-nowait": False,
        "channel-use-mode": "multiple",
        "queue-type": "quorum",
        "resource-cleanup-mode": "default",
        "max-hops": 1,
    },
}


@isthmus_downstream
@pytest.mark.parametrize("tool", FROM_TOOLS)
def test_upstreams_as_tools_define_them(sites, tool):
    up, down = sites
    down.subscribe("#")
    down.federate([up.uri()], **FROM_TOOLS[tool])
    shown = down.api("GET", "parameters/federation-upstream/{vhost}/up0")
    assert shown["value"] == {"uri": [up.uri()]} | FROM_TOOLS[tool]
    down.wait_links(1)
    up.wait_bound("fed", "#")
    up.publish("a", [b"hello"], "fed")
    assert down.bodies("inbox", 1) == [b"hello"]


@isthmus_downstream
def test_a_typo_in_a_policy_keeps_the_backlog_upstream(sites):
    up, down = sites
    down.subscribe("#", x_max_length=1, x_overflow="reject-publish")
    down.subscribe("#", queue="other")
    down.federate(up.uri())
    up.wait_bound("fed", "#")
    up.publish("a", numbers(3), "fed")
    down.wait_count("inbox", 1)
    down.add_policy("typo", "^fed$", priority=9, federation_upstream="nobody")
    up.wait_bound("fed")
    down.api("DELETE", "queues/{vhost}/inbox")
    down.api("DELETE", "policies/{vhost}/typo")
    until(lambda: down.count("other") >= 3)
