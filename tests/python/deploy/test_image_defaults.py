"""The image's defaults are a layer below a mounted configuration file."""

from pathlib import Path

import pytest

from broker import Broker
from encrypted import peek, publish, run

WARNING = "lost with the container"

pytestmark = pytest.mark.single_node("lets the broker choose its data directory")


class Configured(Broker):
    """Takes its data directory from the configuration."""

    def __init__(self):
        super().__init__("")

    def command(self):
        program, serve, _, _, *settings = super().command()
        return [program, serve, *settings]


@pytest.fixture(autouse=True)
def image(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("defaults.toml").write_text(f'data_dir = "{tmp_path}/volume"\nlog.format = "json"')
    Path("mounted.toml").write_text('log.format = "text"')
    monkeypatch.setenv("ISTHMUS_CONFIG_DEFAULTS", "defaults.toml")
    monkeypatch.setenv("ISTHMUS_CONFIG", "mounted.toml")


@pytest.mark.parametrize(("existing", "used"), [
    ("other", "volume"), ("data/definitions", "volume"), ("data", "data"), ("data/lost+found", "data"),
])
def test_a_new_broker_uses_the_volume_unless_another_is_at_the_earlier_path(existing, used):
    Path(existing).mkdir(parents=True)
    with Configured() as broker:
        assert list(Path().glob("*/FORMAT")) == [Path(used, "FORMAT")]
        assert (WARNING in broker.log()) == (used == "data")


def test_only_data_at_the_earlier_path_takes_precedence_over_a_used_volume(tmp_path):
    with Configured() as broker:
        publish(broker, "jobs", b"in the volume")
    Path("data").mkdir()
    with Configured() as broker:
        assert peek(broker, "jobs") == [b"in the volume"]
    with Broker("data") as earlier:
        publish(earlier, "jobs", b"at the earlier path")
    with Configured() as broker:
        assert peek(broker, "jobs") == [b"at the earlier path"]
    Path("mounted.toml").write_text(f'data_dir = "{tmp_path}/volume"\nlog.format = "text"')
    with Configured() as broker:
        assert peek(broker, "jobs") == [b"in the volume"]


def test_check_reports_a_relative_directory_and_invalid_defaults():
    Path("mounted.toml").write_text('data_dir = "messages"')
    code, printed = run("check", "--strict", "mounted.toml")
    assert code == 1 and WARNING in printed, printed
    Path("defaults.toml").write_text("[alarms]\nmemory = true")
    code, printed = run("check", "mounted.toml")
    assert code == 1 and "defaults.toml:2: alarms.memory" in printed, printed
