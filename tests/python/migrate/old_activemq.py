"""Debian's ActiveMQ as the broker to migrate from. Needs activemq and libjolokia-core-java."""

import base64
import json
import subprocess
import urllib.request
from glob import glob
from pathlib import Path

from java import QUICK_START, SOURCES
from peers import ActiveMq, Peer
from ports import Ports

JARS = [
    *sorted(glob(f"{ActiveMq.HOME}/lib/*.jar") + glob(f"{ActiveMq.HOME}/lib/optional/*.jar")),
    "/usr/share/java/jolokia-core.jar",
    "/usr/share/java/json-simple.jar",
]

XML = """<beans xmlns="http://www.springframework.org/schema/beans"
  xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
  xsi:schemaLocation="http://www.springframework.org/schema/beans
    http://www.springframework.org/schema/beans/spring-beans.xsd
    http://activemq.apache.org/schema/core
    http://activemq.apache.org/schema/core/activemq-core.xsd">
  <bean class="org.springframework.beans.factory.config.PropertyPlaceholderConfigurer">
    <property name="locations" value="file:${activemq.conf}/ports.properties"/>
  </bean>
  <broker xmlns="http://activemq.apache.org/schema/core" brokerName="localhost"
    dataDirectory="${activemq.data}" schedulerSupport="true">
    <managementContext><managementContext createConnector="false"/></managementContext>
    <persistenceAdapter><kahaDB directory="${activemq.data}/kahadb"/></persistenceAdapter>
    <transportConnectors>
      <transportConnector name="openwire" uri="tcp://127.0.0.1:${openwire.port}"/>
      <transportConnector name="stomp" uri="stomp://127.0.0.1:${stomp.port}"/>
    </transportConnectors>
    <!-- more -->
  </broker>
</beans>
"""


def xml_with(elements):
    """The default activemq.xml with more elements in <broker>."""
    return XML.replace("<!-- more -->", elements)


class OldActiveMq(Peer):
    """Runs `directory`/conf/activemq.xml. The login of Jolokia is admin with the password admin."""

    program, package = "java", "activemq libjolokia-core-java"

    def __init__(self, directory, xml=None):
        super().__init__(directory)
        self.reserved = Ports()
        self.port, self.stomp_port, http = self.reserved.take(3)
        # The launcher opens this port last.
        self.ports = {"http": http}
        self.url = f"tcp://127.0.0.1:{self.port}"
        self.jolokia = f"http://127.0.0.1:{http}"
        self.conf = self.directory / "conf"
        self.conf.mkdir(parents=True, exist_ok=True)
        (self.conf / "activemq.xml").write_text(xml or XML)
        (self.conf / "ports.properties").write_text(
            f"openwire.port={self.port}\nstomp.port={self.stomp_port}\n"
        )

    @classmethod
    def is_installed(cls):
        return ActiveMq.is_installed() and Path("/usr/share/java/jolokia-core.jar").exists()

    def command(self):
        classes = self.directory / "classes"
        path = ":".join([str(classes), str(self.conf), *JARS])
        if not classes.exists():
            options = [*(f"-J{option}" for option in QUICK_START), "-proc:none", "-cp", path]
            source = SOURCES / "migration" / "OldActiveMq.java"
            subprocess.run(["javac", *options, "-d", classes, source], check=True)
        properties = {
            "activemq.conf": self.conf,
            "activemq.data": self.directory / "data",
            "java.io.tmpdir": self.directory,
            "java.security.auth.login.config": self.conf / "login.config",
        }
        options = [*QUICK_START, "-Xmx1g", *(f"-D{k}={v}" for k, v in properties.items())]
        arguments = [str(self.conf / "activemq.xml"), str(self.ports["http"])]
        return ["java", *options, "-cp", path, "OldActiveMq", *arguments]

    def read(self, attribute, bean=""):
        """An attribute of the broker's MBean, or of one below it, such as
        `destinationType=Queue,destinationName=orders`."""
        name = f"org.apache.activemq:type=Broker,brokerName=localhost,{bean}".rstrip(",")
        return self._ask(type="read", mbean=name, attribute=attribute)

    def execute(self, operation, *arguments):
        """Calls an operation of the broker's MBean."""
        name = "org.apache.activemq:type=Broker,brokerName=localhost"
        return self._ask(type="exec", mbean=name, operation=operation, arguments=arguments)

    def _ask(self, **fields):
        body = json.dumps(fields).encode()
        login = base64.b64encode(b"admin:admin").decode()
        headers = {"Authorization": f"Basic {login}", "Origin": self.jolokia}
        request = urllib.request.Request(f"{self.jolokia}/api/jolokia/", body, headers)
        with urllib.request.urlopen(request, timeout=30) as response:
            result = json.load(response)
        assert result["status"] == 200, result["error"]
        return result["value"]

    def kill(self):
        """Sends SIGKILL. The data and the ports stay for the next start."""
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()
        self.reserved.release()
