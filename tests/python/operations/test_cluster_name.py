"""The name of the cluster, and other requests of provisioning tools."""

from test_management import ask


def name_of(broker):
    return ask(broker, "GET", "cluster-name").json["name"]


def test_the_name_is_set_stored_exported_and_reset(own_isthmus):
    broker = own_isthmus
    default = name_of(broker)
    assert ask(broker, "GET", "global-parameters/cluster_name").status == 404
    assert ask(broker, "PUT", "cluster-name", {"name": "prod"}).status == 204
    for bad in "", "a\nb", "x" * 256, 7:
        assert ask(broker, "PUT", "cluster-name", {"name": bad}).status == 400
        assert ask(broker, "PUT", "global-parameters/cluster_name", {"value": bad}).status == 400
    assert ask(broker, "GET", "activity").json[0]["changes"][0]["name"] == "cluster_name"
    broker.restart()
    assert name_of(broker) == ask(broker, "GET", "overview").json["cluster_name"] == "prod"

    exported = ask(broker, "GET", "definitions").json
    assert ask(broker, "DELETE", "global-parameters/cluster_name").status == 204
    assert name_of(broker) == default
    of_node = {"global_parameters": [{"name": "cluster_name", "value": "rabbit@old"}]}
    assert ask(broker, "POST", "definitions", of_node).status == 204
    assert name_of(broker) == default
    assert ask(broker, "POST", "definitions", exported).status == 204
    assert name_of(broker) == "prod"


def test_feature_flags_and_the_state_of_virtual_hosts(isthmus):
    assert ask(isthmus, "PUT", "feature-flags/quorum_queue/enable", {}).status == 204
    assert ask(isthmus, "PUT", "feature-flags/unknown/enable", {}).status == 400
    running = {node["name"]: "running" for node in ask(isthmus, "GET", "nodes").json}
    assert running and ask(isthmus, "GET", "vhosts/%2F").json["cluster_state"] == running
