"""Ansible's and Puppet's RabbitMQ modules provision a broker, and a second run changes nothing.

The tools are those on the PATH. ISTHMUS_TEST_PUPPET_MODULES selects other modules than Debian's.
"""

import json
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from broker import Broker, binary
from fleet import api
from helpers import eventually

pytestmark = pytest.mark.soak_only

ADMIN = "ops:secret"
SHOVEL = {"src-uri": "amqp://", "src-queue": "from", "dest-uri": "amqp://", "dest-queue": "to"}
UPSTREAM = {"uri": "amqp://127.0.0.1:1", "expires": 3600000}
POLICY = {"max-length": 100, "dead-letter-exchange": "failed"}
PERMISSIONS = {"configure_priv": r"^app\.", "write_priv": ".*", "read_priv": ".*"}

TASKS = [
    ("user", {"user": "guest", "state": "absent"}),
    ("plugin", {"names": "rabbitmq_management,rabbitmq_shovel,rabbitmq_prometheus"}),
    ("plugin", {"names": "rabbitmq_tracing", "state": "disabled"}),
    ("vhost", {"name": "shop"}),
    ("vhost", {"name": "old", "state": "absent"}),
    (
        "user",
        {"user": "ops", "password": "secret", "tags": "administrator", "vhost": "shop"}
        | PERMISSIONS,
    ),
    (
        "user",
        {
            "user": "app",
            "password": 'a"b',
            "update_password": "always",
            "permissions": [{"vhost": "shop", **PERMISSIONS}],
            "topic_permissions": [
                {"vhost": "shop", "exchange": "amq.topic", "write_priv": "^a", "read_priv": ".*"}
            ],
        },
    ),
    ("user_limits", {"user": "app", "max_connections": 10, "max_channels": 20}),
    ("vhost_limits", {"vhost": "shop", "max_queues": 50}),
    ("policy", {"name": "cap", "vhost": "shop", "pattern": r"^app\.", "tags": POLICY}),
    *(
        # The space keeps Ansible from converting the text.
        ("parameter", {"component": kind, "name": name, "value": f" {json.dumps(value)}"})
        for kind, name, value in [
            ("shovel", "mover", SHOVEL),
            ("federation-upstream", "up", UPSTREAM),
        ]
    ),
    ("global_parameter", {"name": "cluster_name", "value": '"shop"'}),
    ("feature_flag", {"name": "quorum_queue"}),
]

MANIFEST = r"""
rabbitmq_user { 'guest': ensure => absent }
-> rabbitmq_plugin { ['rabbitmq_management', 'rabbitmq_shovel', 'rabbitmq_prometheus']:
  ensure => present }
-> rabbitmq_plugin { 'rabbitmq_tracing': ensure => absent }
-> rabbitmq_vhost { 'shop': ensure => present }
-> rabbitmq_user { 'ops': password => 'secret', admin => true }
-> rabbitmq_user { 'app': password => 'a"b', tags => ['monitoring'] }
-> rabbitmq_user_permissions { 'app@shop':
  configure_permission => '^app\.', write_permission => '.*', read_permission => '.*' }
-> rabbitmq_policy { 'cap@shop':
  pattern => '^app\.', priority => 1, applyto => 'queues',
  definition => { 'max-length' => '100', 'dead-letter-exchange' => 'failed' } }
-> rabbitmq_parameter { 'mover@/':
  component_name => 'shovel',
  value => { 'src-uri' => 'amqp://', 'src-queue' => 'from',
             'dest-uri' => 'amqp://', 'dest-queue' => 'to' } }
-> rabbitmq_parameter { 'up@/':
  component_name => 'federation-upstream',
  value => { 'uri' => 'amqp://127.0.0.1:1', 'expires' => '3600000' } }
"""

# On a virtual machine, Facter would ask the cloud providers' metadata services.
OFFLINE_FACTS = """
require 'facter'
%i[get_request put_request].each do |name|
  Facter::Util::Resolvers::Http.define_singleton_method(name) { |*| '' }
end
"""

Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    with Broker(tmp_path / "data", {"listeners.prometheus": "127.0.0.1:0"}) as started:
        yield started


@pytest.fixture
def run(broker: Broker, tmp_path: Path) -> Run:
    """Runs a program on the broker's machine, with RabbitMQ's tools and no login."""
    for name in ("rabbitmqctl", "rabbitmq-diagnostics", "rabbitmq-plugins"):
        (tmp_path / name).symlink_to(binary())
    (tmp_path / "offline.rb").write_text(OFFLINE_FACTS)
    environment = os.environ | {
        "RUBYOPT": f"-r{tmp_path / 'offline.rb'}",
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "LC_ALL": "C.UTF-8",
        "ANSIBLE_REMOTE_TEMP": str(tmp_path / "ansible"),
        "ISTHMUS__DATA_DIR": str(broker.data_dir),
        "ISTHMUS__LISTENERS__HTTP": f"127.0.0.1:{broker.ports['http']}",
    }
    return lambda *command: subprocess.run(
        command, env=environment, input="", capture_output=True, text=True, check=False
    )


def assert_provisioned(broker: Broker) -> None:
    assert [user["name"] for user in api(broker, "users", login=ADMIN)] == ["app", "ops"]
    assert api(broker, "permissions/shop/app", login=ADMIN)["configure"] == r"^app\."
    assert api(broker, "policies/shop/cap", login=ADMIN)["definition"] == POLICY
    eventually(lambda: [it["state"] for it in api(broker, "shovels", login=ADMIN)] == ["running"])


def test_ansible(broker: Broker, run: Run, tmp_path: Path) -> None:
    login = {"login_user": "ops", "login_password": "secret", "login_port": broker.ports["http"]}
    over_http = [
        ("exchange", {"name": "app.events", "type": "topic", "vhost": "shop", **login}),
        ("queue", {"name": "app.jobs", "message_ttl": 60000, "vhost": "shop", **login}),
        ("binding", {"name": "app.events", "destination": "app.jobs", "type": "queue",
                     "routing_key": "a.*", "vhost": "shop", **login}),
    ]  # fmt: skip
    tasks = [
        {f"community.rabbitmq.rabbitmq_{name}": options} for name, options in TASKS + over_http
    ]
    playbook = tmp_path / "playbook.yml"
    playbook.write_text(json.dumps([{"hosts": "localhost", "gather_facts": False, "tasks": tasks}]))
    for is_first in (True, False):
        done = run("ansible-playbook", playbook)
        assert done.returncode == 0, done.stdout + done.stderr
        assert bool(re.search(r"changed=[1-9]", done.stdout)) == is_first, done.stdout
        assert_provisioned(broker)


def test_puppet(broker: Broker, run: Run, tmp_path: Path) -> None:
    modules = os.environ.get("ISTHMUS_TEST_PUPPET_MODULES", "/usr/share/puppet/modules")
    options = [
        f"--{name}dir={tmp_path / 'puppet' / name}"
        for name in ("conf", "var", "log", "run", "ssl", "public")
    ]
    (tmp_path / "puppet").mkdir()
    # Exit code 2 means that there were changes and no failures.
    for status in (2, 0):
        done = run(
            "puppet",
            "apply",
            "--detailed-exitcodes",
            "--no-manage_internal_file_permissions",
            f"--modulepath={modules}",
            *options,
            "-e",
            MANIFEST,
        )
        assert done.returncode == status, done.stdout + done.stderr
        assert_provisioned(broker)
