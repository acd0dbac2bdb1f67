"""SIGHUP reloads `[secrets]`."""

import signal
from pathlib import Path

import pytest

from sites import Site, until


@pytest.mark.single_node("only one node gets the signal")
def test_bridges_and_upstreams_follow_their_secrets(tmp_path: Path, far: Site, name: str) -> None:
    config, password = tmp_path / "isthmus.toml", tmp_path / "password"
    config.write_text("")
    site = Site(tmp_path / "data")
    site.extra_env = {"ISTHMUS_CONFIG": str(config)}
    address = f"127.0.0.1:{far.ports['amqp']}"
    uri = f"amqp://guest:${{secret.far}}@{address}"
    secret = f'[secrets]\nfar = {{ file = "{password}", hosts = ["amqp://{address}"], vhosts = ["/"] }}\n'

    def reload(text: str) -> str:
        def lines() -> list[str]:
            return [line for line in site.output if "SIGHUP: " in line]

        before = len(lines())
        config.write_text(text)
        site.process.send_signal(signal.SIGHUP)
        return until(lambda: lines()[before:])[0]

    def wait_for(error: str | None) -> None:
        def matches(text: str | None) -> bool:
            return text is None if error is None else error in (text or "")

        until(lambda: site.status(name), lambda it: it["state"] != "starting" and matches(it["reason"]))
        until(lambda: site.api("GET", "federation-links"),
              lambda links: links and links[0]["status"] != "starting" and matches(links[0].get("error")))

    with site:
        keys = {"src_queue": name, "dest_uri": uri, "dest_queue": name}
        assert "there is no secret 'far'" in site.try_bridge(name, **keys)[1]["reason"]
        assert "cannot read" in reload(secret)
        password.write_text("guest")
        assert "reloaded the secrets" in reload(secret)
        site.bridge(name, **keys)
        site.api("PUT", "cluster-name", {"name": name})
        site.api("PUT", "parameters/federation-upstream/%2F/far", {"value": {"uri": uri}})
        policy = {"pattern": "^amq\\.fanout$", "definition": {"federation-upstream": "far"}}
        site.api("PUT", "policies/%2F/far", policy)
        wait_for(None)

        assert "stay as they were" in reload("[secrets]\nfar = 7")
        assert site.act(name, "test")["destination"]["ok"]

        password.write_text("wrong")
        reload(secret)
        wait_for("ACCESS_REFUSED")
        password.write_text("guest")
        reload(secret.replace('["/"]', '["other"]'))
        wait_for("there is no secret 'far'")
        reload(secret)
        wait_for(None)
        site.fill(name, [b"a"])
        assert far.bodies(name, 1) == [b"a"]
