"""The defaults of ActiveMQ 6, applied to Debian's ActiveMQ 5: a frame limit, and Jolokia 2's origin check."""

import http.client
from contextlib import closing

import pytest

from aws_mocks import serving
from old_activemq import XML, OldActiveMq
from proxies import Handler, Server
from sites import Site
from test_plan import isthmus, manage

pytestmark = pytest.mark.migration_peers


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    xml = XML.replace("${openwire.port}", "${openwire.port}?wireFormat.maxFrameSize=65536")
    with OldActiveMq(tmp_path_factory.mktemp("old"), xml) as broker:
        yield broker


def test_a_message_above_the_frame_limit_is_dead_lettered_and_the_others_pass(old, tmp_path):
    with Site(tmp_path / "data") as site:
        site.fill("orders", [b"a" * 60_000, b"b" * 65_536, b"c"])
        site.bridge("out", src_queue="orders", dest_protocol="openwire", dest_uri=old.url)
        site.wait("out", forwarded=2, rejected=1, repeated=0)
        assert old.read("QueueSize", "destinationType=Queue,destinationName=orders") == 2
        [dead] = site.take("bridge.out.dead-letters", 1)
    assert dead.body == b"b" * 65_536
    assert "limit is 65536 (wireFormat.maxFrameSize)" in dead.headers["x-isthmus-error"]


class SchemeCheck(Handler):
    """Refuses an origin with https, as Jolokia 2 does for a request that reaches it over HTTP."""

    def forward(self):
        body = self.body()
        if self.headers["Origin"].startswith("https"):
            self.answer(200, {"status": 403, "error_type": "java.lang.Exception", "error": "Origin"})
            return
        with closing(http.client.HTTPConnection("127.0.0.1", self.server.port)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            self.answer(response.status, response.read().decode())

    do_GET = do_POST = forward


class TlsProxy(Server):
    def __init__(self, port, certificate):
        self.port, self.tls = port, serving(certificate)
        super().__init__(SchemeCheck)

    def finish_request(self, request, address):
        with self.tls.wrap_socket(request, server_side=True) as secured:
            super().finish_request(secured, address)


def test_jolokia_is_reached_through_a_proxy_that_ends_tls(old, own_isthmus, certificates):
    old.execute("addQueue", "behind.proxy")
    with TlsProxy(old.ports["http"], certificates / "server.pem") as proxy:
        url, ca = f"https://admin:admin@localhost:{proxy.server_port}", certificates / "ca.pem"
        # A plan of a running ActiveMQ always has a manual item.
        assert "ActiveMQ 5" in isthmus("migrate", "plan", url, "--source-ca-file", ca, status=2)
        source = ("--from", old.url, "--management", f"{url}?cacertfile={ca}")
        assert "behind.proxy" in manage(own_isthmus, "migrate", "prepare", "--all", *source)
