"""What monitoring and command-line tools made for RabbitMQ ask of the management API."""

import time

import pika
from test_management import ask

PREFETCH = 7


def connect(broker, name, virtual_host="/"):
    credentials = pika.PlainCredentials("guest", "guest")
    return pika.BlockingConnection(pika.ConnectionParameters(
        "127.0.0.1", broker.ports["amqp"], virtual_host, credentials=credentials,
        client_properties={"connection_name": name}))


def test_a_connection_tells_its_application_channels_and_consumers(isthmus, name):
    with connect(isthmus, name) as connection:
        publishing, consuming = connection.channel(), connection.channel()
        publishing.confirm_delivery()
        publishing.queue_declare(name)
        consuming.basic_qos(prefetch_count=PREFETCH)
        tag = consuming.basic_consume(name, lambda *_: None)
        publishing.basic_publish("", name, b"x")

        found = [each for each in ask(isthmus, "GET", "connections").json
                 if each.get("user_provided_name") == name]
        assert len(found) == 1
        shown = found[0]
        assert shown["client_properties"]["product"].startswith("Pika")
        assert (shown["channels"], shown["auth_mechanism"]) == (2, "PLAIN")
        assert shown["port"] == isthmus.active.ports["amqp"]

        path = f"connections/{quoted(shown['name'])}/channels"
        channels = ask(isthmus, "GET", path).json
        assert [each["number"] for each in channels] == [1, 2]
        assert [each["confirm"] for each in channels] == [True, False]
        assert channels[1]["prefetch_count"] == PREFETCH
        assert channels[1]["messages_unacknowledged"] == 1
        channel = ask(isthmus, "GET", f"channels/{quoted(channels[0]['name'])}").json
        assert channel["connection_details"]["name"] == shown["name"]

        consumers = [each for each in ask(isthmus, "GET", "consumers/%2F").json
                     if each["queue"]["name"] == name]
        assert [each["consumer_tag"] for each in consumers] == [tag]
        consumer = consumers[0]
        assert (consumer["ack_required"], consumer["prefetch_count"]) == (True, PREFETCH)
        assert consumer["channel_details"]["number"] == 2
        assert consumer["channel_details"]["user_provided_name"] == name
        queue = ask(isthmus, "GET", f"queues/%2F/{name}").json
        assert queue["consumer_details"] == consumers
        assert queue["messages_unacknowledged"] == 1
        publishing.queue_delete(name)


def test_the_overview_counts_only_what_the_user_may_see(own_isthmus):
    def overview():
        return ask(own_isthmus, "GET", "overview", user="tenant:pw").json

    def traffic():
        paths = "traffic", "traffic/history"
        rows, history = (ask(own_isthmus, "GET", path, user="tenant:pw") for path in paths)
        return bool(rows.json), history.status

    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    ask(own_isthmus, "PUT", "vhosts/own")
    ask(own_isthmus, "PUT", "users/tenant", {"password": "pw", "tags": "management"})
    ask(own_isthmus, "PUT", "permissions/own/tenant", everything)
    with connect(own_isthmus, "other") as other, connect(own_isthmus, "own", "own") as own:
        for connection, count in (other, 7), (own, 2):
            channel = connection.channel()
            channel.confirm_delivery()
            for queue in "jobs", "idle":
                channel.queue_declare(queue, durable=True)
            channel.basic_consume("idle", print)
            for _ in range(count):
                channel.basic_publish("", "jobs", b"job")
        seen = overview()
        assert (seen["queue_totals"]["messages"], seen["message_stats"]["publish"]) == (2, 2)
        assert seen["message_stats"]["confirm"] == 0
        exchanges = len(ask(own_isthmus, "GET", "exchanges/own").json)
        objects = {"queues": 2, "exchanges": exchanges, "consumers": 1, "connections": 0, "channels": 0}
        assert seen["object_totals"] == objects
        assert traffic() == (False, 403)
        ask(own_isthmus, "PUT", "permissions/%2F/tenant", everything)
        login = pika.PlainCredentials("tenant", "pw")
        where = pika.ConnectionParameters("127.0.0.1", own_isthmus.ports["amqp"], credentials=login)
        with pika.BlockingConnection(where) as connection:
            connection.channel()
            seen = overview()
        assert (seen["queue_totals"]["messages"], seen["message_stats"]["confirm"]) == (9, 9)
        assert (seen["object_totals"]["connections"], seen["object_totals"]["channels"]) == (1, 1)
        assert traffic() == (True, 200)


def quoted(text):
    return text.replace(" ", "%20")


def test_messages_go_in_and_out_as_rabbitmqadmin_sends_them(isthmus, name):
    assert ask(isthmus, "PUT", f"queues/%2F/{name}", {"durable": "true"}).status == 201
    # RabbitMQ 3.x.
    sent = {"exchange": "amq.default", "routing_key": name, "payload": "hello",
            "payload_encoding": "string", "props": {}, "vhost": "/",
            "properties": {"delivery_mode": 2, "content_type": "text/plain",
                           "headers": {"colour": "red"}}}
    answer = ask(isthmus, "POST", "exchanges/%2F/amq.default/publish", sent)
    assert answer.json == {"routed": True}
    asked = {"count": "1", "ackmode": "ack_requeue_true", "encoding": "auto", "queue": name,
             "vhost": "/", "truncate": 50000}
    message, = ask(isthmus, "POST", f"queues/%2F/{name}/get", asked).json
    assert (message["payload"], message["payload_bytes"]) == ("hello", 5)
    assert (message["exchange"], message["routing_key"]) == ("", name)
    assert message["properties"] == sent["properties"]
    # RabbitMQ 4.x.
    asked = {"count": 5, "ackmode": "ack_requeue_false", "encoding": "auto"}
    assert len(ask(isthmus, "POST", f"queues/%2F/{name}/get", asked).json) == 1
    # The client of another protocol gets what was published here.
    binary = {"routing_key": name, "payload": "/wA=", "payload_encoding": "base64",
              "properties": {"priority": 3}}
    assert ask(isthmus, "POST", "exchanges/%2F/amq.default/publish", binary).status == 200
    with connect(isthmus, name) as connection:
        _, properties, body = connection.channel().basic_get(name, auto_ack=True)
        assert (body, properties.priority) == (b"\xff\x00", 3)
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204


def test_publishing_and_getting_need_the_permissions_of_a_client(isthmus, name):
    assert ask(isthmus, "PUT", f"queues/%2F/{name}").status == 201
    user = {"password": "secret", "tags": "management"}
    assert ask(isthmus, "PUT", f"users/{name}", user).status == 201
    none = {"configure": "", "write": "", "read": ""}
    assert ask(isthmus, "PUT", f"permissions/%2F/{name}", none).status == 201
    login = f"{name}:secret"
    sent = {"routing_key": name, "payload": "x", "properties": {}}
    publish = "exchanges/%2F/amq.default/publish"
    assert ask(isthmus, "POST", publish, sent, user=login).status == 403
    asked = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
    assert ask(isthmus, "POST", f"queues/%2F/{name}/get", asked, user=login).status == 403
    assert ask(isthmus, "POST", publish, sent).json == {"routed": True}
    assert ask(isthmus, "POST", f"queues/%2F/{name}/get", asked, user=login).status == 403
    assert ask(isthmus, "DELETE", f"users/{name}").status == 204
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204


def test_monitoring_finds_what_it_asks_for(isthmus, name):
    assert ask(isthmus, "PUT", f"queues/%2F/{name}").status == 201
    node = ask(isthmus, "GET", "overview").json["node"]
    for path, fields in [
        # Checks for Nagios.
        (f"nodes/{node.replace('@', '%40')}", "running mem_used mem_limit mem_alarm disk_free "
         "disk_free_limit disk_free_alarm fd_used fd_total sockets_used proc_used"),
        (f"queues/%2f/{name}", "messages messages_ready messages_unacknowledged consumers"),
        ("aliveness-test/%2F", "status"),
        # Telegraf, Datadog and Zabbix.
        ("overview", "object_totals queue_totals message_stats listeners rabbitmq_version"),
        ("nodes?columns=name,partitions,mem_used", "name partitions mem_used"),
        # Flower.
        ("queues/%2F", "name messages messages_unacknowledged consumers"),
        # KEDA.
        (f"queues/%2F?page=1&use_regex=true&pagination=false&name=%5E{name}&page_size=100",
         "items total_count"),
        # rabbitmqadmin and Terraform's provider.
        ("version", ""), ("feature-flags", ""), ("vhosts", "name"), ("channels", ""),
        ("health/checks/alarms", "status"), ("whoami", "name tags"),
        ("queues?columns=name,messages&sort=messages", "name messages"),
        ("exchanges/%2F/amq.default/bindings/source", "destination routing_key"),
    ]:
        answer = ask(isthmus, "GET", path)
        assert answer.status == 200, path
        shown = answer.json[0] if isinstance(answer.json, list) and fields else answer.json
        missing = [field for field in fields.split() if field not in shown]
        assert not missing, f"{path} lacks {missing}"
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204


def test_rates_are_there_for_autoscalers(isthmus, name):
    assert ask(isthmus, "PUT", f"queues/%2F/{name}").status == 201
    with connect(isthmus, name) as connection:
        channel = connection.channel()
        deadline = time.monotonic() + 30
        rate = 0
        while rate < 10:
            assert time.monotonic() < deadline, rate
            for _ in range(20):
                channel.basic_publish("", name, b"x")
            time.sleep(0.2)
            stats = ask(isthmus, "GET", f"queues/%2F/{name}").json.get("message_stats", {})
            rate = stats.get("publish_details", {}).get("rate", 0)
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204
