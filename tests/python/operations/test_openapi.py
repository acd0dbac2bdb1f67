"""The request bodies of the OpenAPI document are what the broker accepts."""

from broker import Broker
from test_management import ask

# Each example is sent to a route with these names, in this order. `{id}` comes from an earlier answer.
NAMES = {
    "/vhosts/{vhost}": {"vhost": "staging"},
    "/users/{user}": {},
    "/queues/{vhost}/{name}": {},
    "/queues/{vhost}/{name}/send": {},
    "/queues/{vhost}/{name}/receive": {},
    "/queues/{vhost}/{name}/delete-message": {},
    "/exchanges/{vhost}/{name}": {},
    "/parameters/{component}/{vhost}/{name}": {"component": "shovel"},
    "/topics/{vhost}/{name}": {"name": "uploads"},
    "/topics/{vhost}/{name}/subscriptions": {"name": "uploads"},
    "/topics/{vhost}/{name}/subscriptions/{id}": {"name": "uploads"},
    "/access-keys": {},
    "/access-keys/{id}": {},
    "/sns/{vhost}/applications/{platform}/{name}": {},
    "/sns/{vhost}/applications/{platform}/{name}/endpoints": {},
    "/sns/{vhost}/applications/{platform}/{name}/endpoints/{id}": {},
    "/iam/users/{name}": {"name": "billing"},
    "/iam/users/{name}/policies/{policy}": {"name": "billing"},
    "/user-limits/{name}/{limit}": {"name": "billing"},
    "/vhost-limits/{name}/{limit}": {"name": "staging"},
    "/stream/super-streams/{vhost}/{name}": {"name": "events"},
    "/streams/{vhost}/{name}/offsets/{consumer}": {"name": "events-0", "consumer": "billing"},
    "/data-streams/{vhost}/{name}": {"name": "trucks"},
    "/data-streams/{vhost}/{name}/settings": {"name": "trucks"},
    "/data-streams/{vhost}/{name}/merge": {"name": "trucks"},
    "/data-streams/{vhost}/{name}/split": {"name": "events"},
    "/data-streams/{vhost}/{name}/scale": {"name": "events"},
    "/data-streams/{vhost}/{name}/records": {"name": "trucks"},
    "/delivery-streams/{vhost}/{name}": {},
    "/table-schemas/{vhost}/{name}": {"name": "shop.orders"},
    "/blocks/{kind}/{name}": {"kind": "client_id", "name": "meter-3"},
    "/finding-mutes/{kind}": {"kind": "no_consumer"},
}
USUAL = {
    "vhost": "%2F",
    "name": "orders",
    "user": "billing",
    "exchange": "amq.topic",
    "limit": "max-connections",
    "source": "orders",
    "kind": "q",
    "destination": "orders",
    "platform": "GCM",
    "policy": "send",
}
SETTINGS = {
    "aws.sns.capture": "true",
    "aws.firehose.s3_endpoint": "http://127.0.0.1:1",
    "aws.firehose.region": "us-east-1",
    "aws.firehose.credentials": "environment",
    "aws.firehose.buckets": "events",
}


def test_the_example_of_every_request_body_is_valid_and_accepted(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    with Broker(tmp_path / "data", SETTINGS) as broker:
        document = ask(broker, "GET", "openapi.json").json
        paths, sent, last_id, last = document["paths"], set(), None, None
        for path in [*NAMES, *(path for path in paths if path not in NAMES)]:
            for method in "put", "post":
                body = paths[path].get(method, {}).get("requestBody")
                if body is None:
                    continue
                name = body["content"]["application/json"]["schema"]["$ref"].split("/")[-1]
                schema = document["components"]["schemas"][name]
                example = schema["examples"][0]
                assert set(schema.get("required", [])) <= set(example) <= set(schema["properties"])
                if name.startswith("Oidc"):
                    # They need a provider; test_single_sign_on.py sends them.
                    sent.add(name)
                    continue
                if name == "SetSessionOwner":
                    # It needs an offline session; mqtt/test_mqtt_tenants.py sends it.
                    sent.add(name)
                    continue
                if name == "RotateEncryptionKey":
                    # It needs a master key; test_encryption_management.py sends it.
                    sent.add(name)
                    continue
                if path.startswith(("/migration", "/rehearsals/")):
                    # They need an old broker; the tests in migrate/ send them.
                    sent.add(name)
                    continue
                if path.startswith("/quer"):
                    # They need an SQL worker; queries/test_service.py sends them.
                    sent.add(name)
                    continue
                if name == "RestoreFromTrash":
                    # It needs an item; test_trash.py sends it.
                    sent.add(name)
                    continue
                if name == "BackupSchedule":
                    example = example | {"destination": str(tmp_path)}
                elif name == "CreateBackup":
                    example = {"directory": str(tmp_path / "backup")}
                elif name == "DeleteSqsMessage":
                    example = {"receipt_handle": last["messages"][0]["receipt_handle"]}
                usual = (
                    USUAL | {"id": last_id} | ({"name": "uploads"} if "/topics/" in path else {})
                )
                target = path[1:].format_map(usual | NAMES.get(path, {}))
                answer = ask(broker, method.upper(), target, example)
                assert answer.status < 300, (target, answer.json)
                if isinstance(answer.json, dict):
                    arn = answer.json.get("arn", "")
                    last_id = answer.json.get("id") or arn.rpartition("/")[2] or last_id
                last = answer.json
                sent.add(name)
        schemas = document["components"]["schemas"]
        # A type that responses use too can have a second schema.
        requests = (name for name in schemas if f"{name}Input" not in schemas)
        assert sent == {name for name in requests if "examples" in schemas[name]}
