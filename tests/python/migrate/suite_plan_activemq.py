"""`migrate plan` for ActiveMQ: the same clients are allowed and refused on both brokers."""

import json
import os
import subprocess
from contextlib import contextmanager

import pytest

from broker import Broker, binary
from java import JARS, QUICK_START, SOURCES
from old_activemq import OldActiveMq, xml_with

pytestmark = [
    pytest.mark.soak_only,
    pytest.mark.skipif(not OldActiveMq.is_installed(), reason=f"needs {OldActiveMq.package}"),
    pytest.mark.timeout(300),
]

QUEUES = ["orders", "orders.eu", "ordersx", "billing.eu.in", "billing.eu.out", "news.eu", "public"]
TOPICS = ["orders.eu", "news.eu", "news.eu.sport", "public", "VirtualTopic.sales"]
DECLARED = [
    *(f'<queue physicalName="{name}"/>' for name in QUEUES),
    *(f'<topic physicalName="{name}"/>' for name in TOPICS),
    '<queue physicalName="requests"/><queue physicalName="Consumer.audit.VirtualTopic.sales"/>',
]
DESTINATIONS = f"<destinations>{''.join(DECLARED)}</destinations>"

AUTHORIZATION = """
<authorizationPlugin><map><authorizationMap>
  <authorizationEntries>
    <authorizationEntry queue=">" read="admins" write="admins" admin="admins"/>
    <authorizationEntry topic=">" read="admins" write="admins" admin="admins"/>
    <authorizationEntry queue="orders.>" read="workers" write="shops" admin="shops"/>
    <authorizationEntry queue="*.eu.in" read="auditors" write="workers"/>
    <authorizationEntry queue="requests" read="workers,auditors" write="shops,auditors"/>
    <authorizationEntry queue="public" read="*" write="guests"/>
    <authorizationEntry queue="Consumer.*.VirtualTopic.>" read="auditors" admin="auditors"/>
    <authorizationEntry topic="VirtualTopic.>" write="shops"/>
    <authorizationEntry topic="news.*" read="workers,guests" write="shops"/>
    <authorizationEntry topic="ActiveMQ.Advisory.>" read="*" write="*" admin="*"/>
  </authorizationEntries>
  {temporary}
</authorizationMap></map></authorizationPlugin>"""

TEMPORARY = """
<tempDestinationAuthorizationEntry>
  <tempDestinationAuthorizationEntry admin="*" read="*" write="workers"/>
</tempDestinationAuthorizationEntry>"""

SIMPLE = """
<simpleAuthenticationPlugin anonymousAccessAllowed="true" anonymousGroup="guests"><users>
  <authenticationUser username="root" password="root-pw" groups="admins"/>
  <authenticationUser username="shop" password="shop-pw" groups="shops"/>
  <authenticationUser username="worker" password="worker-pw" groups="workers"/>
  <authenticationUser username="audit" password="audit-pw" groups="auditors, others"/>
</users></simpleAuthenticationPlugin>"""

JAAS_FILES = {
    "login.config": """activemq {
        org.apache.activemq.jaas.PropertiesLoginModule required
            org.apache.activemq.jaas.properties.user="logins.properties"
            org.apache.activemq.jaas.properties.group="groups.properties";
    };""",
    "logins.properties": "root=root-pw\nshop = shop-pw\nworker:worker-pw\naudit=audit-pw\n",
    # ActiveMQ does not trim names, so audit is no administrator.
    "groups.properties": "admins=root, audit\nshops=shop\nworkers=worker\nauditors=audit\n",
    "users.properties": "stranger=stranger-pw\n",
}

ROOT, SHOP, WORKER, AUDIT = (f"{name}:{name}-pw" for name in ("root", "shop", "worker", "audit"))
NAMES = [*QUEUES, *(f"topic://{name}" for name in TOPICS)]


def access_probes():
    probes = ["shop:wrong connect", "stranger:stranger-pw connect", "- connect"]
    probes += ["guest:guest connect"]
    for number, login in enumerate([ROOT, SHOP, WORKER, AUDIT, "-"]):
        for action in ("send", "consume"):
            # The last two do not exist yet.
            names = [*NAMES, f"orders.{action}{number}", f"other.{action}{number}"]
            probes += [f"{login} {action} {name}" for name in names]
        probes += [f"{login} consume topic://{name}" for name in ("news.*", "orders.>")]
        probes += [f"{login} subscribe-durably topic://news.eu client{number}"]
        for queue in ("audit", f"new{number}"):
            topic = "VirtualTopic.sales"
            probes += [f"{login} receive Consumer.{queue}.{topic} {SHOP} topic://{topic}"]
    for kind in ("queue", "topic"):
        probes += [f"{SHOP} get-reply {kind} {replier}" for replier in (WORKER, AUDIT)]
    return probes


@pytest.fixture(scope="module")
def probe(tmp_path_factory):
    """Runs lines of Probe.java against a URL, and returns the result of each."""
    classes = tmp_path_factory.mktemp("classes")
    path = ":".join([str(classes), *(f"/usr/share/java/{jar}.jar" for jar in JARS)])
    source = SOURCES / "migration" / "Probe.java"
    subprocess.run(["javac", "-proc:none", "-cp", path, "-d", classes, source], check=True)

    def run(url, probes, options=()):
        lines = "".join(f"{url} {line}\n" for line in probes)
        command = ["java", *QUICK_START, *options, "-cp", path, "Probe"]
        output = subprocess.run(command, input=lines, stdout=subprocess.PIPE, text=True, check=True)
        return dict(zip(probes, output.stdout.splitlines(), strict=True))

    return run


def plan(source, out, *options, password=""):
    """The items by subject."""
    command = [binary(), "migrate", "plan", source, "--json", "--out", out, *options]
    environment = os.environ | {"ISTHMUS_SOURCE_PASSWORD": password}
    result = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
    assert result.returncode in (0, 2), result.stderr
    assert "-pw" not in result.stdout + (out / "definitions.json").read_text()
    subprocess.run([binary(), "check", "isthmus.toml"], cwd=out, check=True, capture_output=True)
    return {item["subject"]: item for item in json.loads(result.stdout)["items"]}


class Planned(Broker):
    """Isthmus with the files of a plan, and so on the ports of the old broker."""

    def __init__(self, out):
        super().__init__(out / "data")
        self.settings = {"listeners.http": "127.0.0.1:0", "listeners.https": "off"}
        # A new JVM on a busy machine is slow in its first handshake.
        self.settings["tls.handshake_timeout"] = "60s"
        self.out = out

    def command(self):
        return ["env", "-C", str(self.out), *super().command(), "--config", "isthmus.toml"]


@contextmanager
def planned(source, out, *options):
    plan(source, out, "--accept-wider-access", *options)
    broker = Planned(out).start()
    try:
        assert "left out" not in broker.log()
        yield broker
    finally:
        broker.stop()


def write(folder, files):
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)


def compare(probe, old, probes, *options):
    """The results on ActiveMQ, which must also be those on Isthmus."""
    with old:
        before = probe(old.url, probes)
    with planned(old.conf, old.directory / "plan", *options):
        after = probe(old.url, probes)
    assert [(it, before[it], after[it]) for it in probes if before[it] != after[it]] == []
    assert not [result for result in before.values() if result.startswith("failed")]
    return before


def test_simple_users_and_anonymous_clients(probe, tmp_path):
    plugins = SIMPLE + AUTHORIZATION.format(temporary="")
    old = OldActiveMq(tmp_path, xml_with(f"{DESTINATIONS}<plugins>{plugins}</plugins>"))
    options = ["--var", "client-ids.worker=client2", "--var", "client-ids.anonymous=client4"]
    results = compare(probe, old, access_probes(), *options)
    assert results["shop:wrong connect"] == "refused"
    assert results["- send public"] == "allowed"
    assert results[f"{SHOP} send orders.eu"] == "allowed"
    assert results[f"{SHOP} send topic://orders.eu"] == "refused"
    assert results[f"{SHOP} get-reply topic {AUDIT}"] == "received"


def test_jaas_users_and_temporary_destinations(probe, tmp_path):
    plugins = '<jaasAuthenticationPlugin configuration="activemq"/>'
    plugins += AUTHORIZATION.format(temporary=TEMPORARY)
    old = OldActiveMq(tmp_path, xml_with(f"{DESTINATIONS}<plugins>{plugins}</plugins>"))
    write(old.conf, JAAS_FILES)
    results = compare(probe, old, access_probes(), "--var", "client-ids.worker=client2")
    assert results["- connect"] == results["stranger:stranger-pw connect"] == "refused"
    assert results[f"{SHOP} get-reply queue {WORKER}"] == "received"
    assert results[f"{SHOP} get-reply queue {AUDIT}"] == "refused"


def test_what_cannot_be_expressed_is_refused(probe, tmp_path):
    entries = """<authorizationPlugin><map><authorizationMap><authorizationEntries>
      <authorizationEntry queue=">" read="shops" write="shops" admin="shops"/>
      <authorizationEntry topic=">" read="admins" write="admins" admin="admins"/>
      <authorizationEntry topic="news.*" read="workers"/>
    </authorizationEntries></authorizationMap></map></authorizationPlugin>"""
    old = OldActiveMq(tmp_path, xml_with(f"<plugins>{SIMPLE}{entries}</plugins>"))
    queue = "jms-subscription-app:probe"
    expected = {
        f"{ROOT} subscribe-durably topic://news app": "allowed",
        # ActiveMQ accepts this subscription, and filters its topics.
        f"{WORKER} consume topic://news.>": "refused",
        f"{WORKER} subscribe-durably topic://news.eu other": "refused",
        f"{SHOP} send news": "allowed",
        f"{SHOP} consume topic://news": "refused",
        **{f"{SHOP} {action} {queue}": "refused" for action in ("send", "consume", "delete")},
    }
    with old.reserved, planned(old.conf, tmp_path / "plan"):
        assert probe(old.url, list(expected)) == expected


# The client's common name is that of a user with a password.
KEY_STORES = """
openssl req -x509 -nodes -newkey rsa:2048 -subj /O=Example/CN=root -CA ca.pem -CAkey ca.key \
  -addext basicConstraints=CA:FALSE -out shop.pem -keyout shop.key
keytool -importcert -noprompt -file ca.pem -keystore trust.p12 -storepass store-pw
for name in server shop; do
  openssl pkcs12 -export -in $name.pem -inkey $name.key -out $name.p12 -passout pass:store-pw
done
"""

TLS = """
<sslContext><sslContext keyStore="file:${activemq.conf}/server.p12" keyStorePassword="store-pw"
  trustStore="file:${activemq.conf}/trust.p12" trustStorePassword="store-pw"/></sslContext>"""

CERTIFICATE_FILES = {
    "login.config": """tls {
        org.apache.activemq.jaas.TextFileCertificateLoginModule required
            org.apache.activemq.jaas.textfiledn.user="users.properties"
            org.apache.activemq.jaas.textfiledn.group="groups.properties";
    };""",
    "users.properties": "shop=CN=root, O=Example\n",
    "groups.properties": "shops=shop\n",
}


@pytest.mark.parametrize(
    ("plugin", "login"),
    [('<jaasCertificateAuthenticationPlugin configuration="tls"/>', "-"), (SIMPLE, SHOP)],
    ids=["certificates", "passwords"],
)
def test_client_certificates(probe, tmp_path, plugin, login):
    plugins = plugin + AUTHORIZATION.format(temporary="")
    address = "://127.0.0.1:${openwire.port}"
    xml = xml_with(f"{DESTINATIONS}{TLS}<plugins>{plugins}</plugins>")
    old = OldActiveMq(tmp_path, xml.replace(f"tcp{address}", f"ssl{address}?needClientAuth=true"))
    url, out = f"ssl://localhost:{old.port}", tmp_path / "plan"
    write(old.conf, CERTIFICATE_FILES)
    subprocess.run([binary(), "certs", "dev", "--out", old.conf], check=True)
    subprocess.run(["sh", "-ec", KEY_STORES], cwd=old.conf, check=True)

    def store(kind, name):
        option = f"-Djavax.net.ssl.{kind}Store"
        return [f"{option}={old.conf}/{name}.p12", f"{option}Password=store-pw"]

    def check():
        expected = {
            f"{login} send orders": "allowed",
            f"{login} consume orders": "refused",
            "- send ordersx": "refused",
        }
        trust = store("trust", "trust")
        assert probe(url, list(expected), trust + store("key", "shop")) == expected
        assert "allowed" not in probe(url, [f"{login} connect"], trust).values()

    with old:
        check()
    with planned(old.conf, out):
        check()


POLICIES = """
<destinationPolicy><policyMap><policyEntries>
  <policyEntry queue=">"><deadLetterStrategy>
    <individualDeadLetterStrategy queuePrefix="DLQ."/>
  </deadLetterStrategy></policyEntry>
  <policyEntry queue="orders.>"><deadLetterStrategy><sharedDeadLetterStrategy>
    <deadLetterQueue><queue physicalName="dead.orders"/></deadLetterQueue>
  </sharedDeadLetterStrategy></deadLetterStrategy></policyEntry>
  <policyEntry queue="*.eu"><deadLetterStrategy><sharedDeadLetterStrategy>
    <deadLetterQueue><queue physicalName="dead.eu"/></deadLetterQueue>
  </sharedDeadLetterStrategy></deadLetterStrategy></policyEntry>
  <policyEntry queue="orders.plain" producerFlowControl="false"/>
</policyEntries></policyMap></destinationPolicy>
<destinationInterceptors><virtualDestinationInterceptor><virtualDestinations>
  <virtualTopic name="events.>" prefix="Group.*."/>
  <compositeQueue name="orders.in" forwardOnly="false"><forwardTo>
    <queue physicalName="copy"/>
    <filteredDestination selector="total &gt; 9" queue="large"/>
    <filteredDestination selector="total &lt; 9" topic="small"/>
  </forwardTo></compositeQueue>
  <compositeTopic name="alerts">
    <forwardTo><queue physicalName="pager"/></forwardTo>
  </compositeTopic>
</virtualDestinations></virtualDestinationInterceptor></destinationInterceptors>"""


def test_overlapping_policies_and_virtual_destinations(probe, tmp_path):
    expected = {
        "- poison jobs DLQ.jobs": "received",
        "- poison orders dead.orders": "received",
        "- poison billing.eu dead.eu": "received",
        "- poison orders.eu dead.eu": "received",
        "- poison orders.plain ActiveMQ.DLQ": "received",
        "- poison orders.in dead.orders": "received",
        "- receive copy - orders.in": "received",
        "- receive large - orders.in": "nothing",
        "- receive topic://small - orders.in": "received",
        "- receive pager - topic://alerts": "received",
        "- receive topic://alerts - topic://alerts": "nothing",
        "- receive Group.a.events.x - topic://events.x": "received",
    }
    assert compare(probe, OldActiveMq(tmp_path, xml_with(POLICIES)), list(expected)) == expected


def test_running_broker(probe, tmp_path):
    with OldActiveMq(tmp_path) as old:
        durable = "- subscribe-durably topic://news app:1"
        probe(old.url, [durable, "- send topic://news", "- send a:b", "- send a:b,jobs"])
        url = old.jolokia.replace("//", "//admin@")
        items = plan(url, tmp_path / "plan", password="admin")
    assert "2 messages" in items["queue a:b"]["detail"]
    assert "1 message " in items["queue jobs"]["detail"]
    assert "1 message of the topic news" in items["durable subscription app:1:probe"]["detail"]
    assert items["topic news"]["outcome"] == "same"
    assert items["topic ActiveMQ.Advisory.Queue"]["vendor_default"]
    assert str(old.stomp_port) in items["transportConnector stomp"]["detail"]
    assert items["activemq.xml"]["outcome"] == "manual"
    definitions = json.loads((tmp_path / "plan" / "definitions.json").read_text())
    assert {queue["name"] for queue in definitions["queues"]} == {"a:b", "jobs"}
    assert "anonymous" not in (tmp_path / "plan" / "isthmus.toml").read_text()


ARTEMIS = """<configuration xmlns="urn:activemq"><core xmlns="urn:activemq:core">
  <acceptors><acceptor name="artemis">tcp://127.0.0.1:${port}</acceptor></acceptors>
  <security-settings>
    <security-setting match="#">
      <permission type="createAddress" roles="apps"/>
      <permission type="createDurableQueue" roles="apps"/>
      <permission type="deleteDurableQueue" roles="apps"/>
      <permission type="createNonDurableQueue" roles="apps"/>
      <permission type="send" roles="apps"/>
      <permission type="consume" roles="apps"/>
    </security-setting>
    <security-setting match="pay.#">
      <permission type="send" roles="apps"/>
      <permission type="consume" roles="auditors"/>
    </security-setting>
  </security-settings>
  <address-settings><address-setting match="#">
    <dead-letter-address>DLA</dead-letter-address>
  </address-setting></address-settings>
  <addresses>
    <address name="DLA"><anycast><queue name="dead"/></anycast></address>
    <address name="pay.in"><anycast><queue name="payments"/></anycast></address>
    <address name="pay.done"><multicast><queue name="ledger"/></multicast></address>
  </addresses>
  <diverts><divert name="copy">
    <address>jobs</address><forwarding-address>jobs.copy</forwarding-address>
  </divert></diverts>
</core></configuration>"""


def test_artemis(probe, tmp_path):
    """Artemis is not packaged, so the expected results follow its documentation."""
    files = {
        "broker.xml": ARTEMIS,
        "artemis-users.properties": "shop=shop-pw\naudit=audit-pw\n",
        "artemis-roles.properties": "apps=shop\nauditors=audit\n",
    }
    write(tmp_path / "etc", files)
    expected = {
        "- connect": "refused",
        f"{AUDIT} receive payments {SHOP} pay.in": "received",
        f"{AUDIT} receive ledger {SHOP} topic://pay.done": "received",
        f"{AUDIT} send jobs": "refused",
        f"{SHOP} receive jobs.copy {SHOP} jobs": "received",
        f"{SHOP} poison new dead": "received",
        f"{SHOP} send pay.new": "refused",
        f"{SHOP} send ledger": "refused",
        f"{SHOP} consume topic://news.>": "allowed",
        **{
            f"{SHOP} consume {name}": "refused"
            for name in ("payments", "ledger", "topic://pay.done", "topic://*.done", "topic://>")
        },
    }
    with planned(tmp_path / "etc", tmp_path / "plan", "--var", "port=0") as broker:
        assert probe(f"tcp://127.0.0.1:{broker.ports['any']}", list(expected)) == expected
