"""Parts of a Mosquitto plan that the differential test does not generate."""

import json
import socket
import ssl
import subprocess
from pathlib import Path

from broker import binary
from migrate.from_plan import Plan
from ports import Ports
from rawmqtt import Mqtt, connect_packet

ANONYMOUS = {"user": None, "password": None}


def plan(folder: Path, config: str, acl: str = "") -> Plan:
    source = folder / "source"
    source.mkdir()
    if acl:
        (source / "acl").write_text(acl)
    (source / "mosquitto.conf").write_text(config + "\nacl_file acl" * bool(acl))
    return Plan(source, folder / "plan")


def has_ipv6() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def test_a_listener_without_an_address_serves_both_families(tmp_path: Path) -> None:
    with Ports() as ports:
        (port,) = ports.take(1)
        with plan(tmp_path, f"listener {port}").broker():
            for host in ["127.0.0.1"] + ["::1"] * has_ipv6():
                with socket.create_connection((host, port)) as client:
                    client.sendall(connect_packet(4, **ANONYMOUS))
                    assert client.recv(4) == b"\x20\x02\x00\x05"


def test_a_full_queue_keeps_its_oldest_messages_through_a_restart(tmp_path: Path) -> None:
    with Ports() as ports:
        (port,) = ports.take(1)
        planned = plan(tmp_path, f"listener {port} 127.0.0.1\nallow_anonymous true")
        file = planned.out / "isthmus.toml"
        file.write_text(file.read_text().replace("[mqtt]", "[mqtt]\nqueue_messages_max = 3"))
        with planned.broker() as broker:
            with Mqtt(port, client_id="d", lasts_s=600, **ANONYMOUS) as device:
                device.subscribe("t")
            broker.restart()
            with Mqtt(port, **ANONYMOUS) as sender:
                assert [sender.publish("t", b"%d" % n) for n in range(6)] == [0] * 6
            broker.restart()
            with Mqtt(port, client_id="d", lasts_s=600, **ANONYMOUS) as device:
                for expected in b"0", b"1", b"2":
                    device.settle(message := device.receive())
                    assert message.payload == expected
                device.publish("t", b"end")
                assert device.receive().payload == b"end"


def test_certificates_that_no_file_names_get_the_patterns(tmp_path: Path) -> None:
    tls, ca = tmp_path / "tls", tmp_path / "ca"
    allowed = {
        "named": ["own"],
        "a.b": ["d/a.b"],
        "devices": ["d/devices"],
    }
    for words in (
        ["dev", "--out", tls],
        ["authority", "--dir", ca, "--name", "Devices"],
        ["client", "--dir", ca, *allowed],
    ):
        subprocess.run([binary(), "certs", *words], check=True)
    acl = "topic anonymous\nuser named\ntopic own\ntopic deny d/#\npattern write d/%u"
    topics = ["anonymous", "own", "d/named", "d/a.b", "d/a/b", "d/devices"]
    with Ports() as ports:
        (port,) = ports.take(1)
        config = (
            f"listener {port} 127.0.0.1\ncertfile {tls}/server.pem\nkeyfile {tls}/server.key\n"
            f"cafile {ca}/ca.pem\nrequire_certificate true\nuse_identity_as_username true"
        )
        with plan(tmp_path, config, acl).broker():
            for name, expected in allowed.items():
                context = ssl.create_default_context(cafile=tls / "ca.pem")
                context.load_cert_chain(ca / f"clients/{name}.pem", ca / f"clients/{name}.key")
                with Mqtt(port, client_id=f"id-{name}", context=context, **ANONYMOUS) as device:
                    assert [each for each in topics if device.publish(each, b"") == 0] == expected


def test_private_bridges_use_mqtt_5_and_unverified_items_say_so(tmp_path: Path) -> None:
    bridge = "address 127.0.0.1:1\ntopic t/# in 1\n"
    config = f"sys_interval 0\nconnection a\n{bridge}connection b\n{bridge}try_private false"
    planned = plan(tmp_path, config)
    bridges = json.loads((planned.out / "definitions.json").read_text())["parameters"]
    assert [each["value"]["src-version"] for each in bridges] == ["5.0", "3.1.1"]
    item = planned.item("sys_interval")
    assert (item["outcome"], item["unverified"]) == ("same", True)
