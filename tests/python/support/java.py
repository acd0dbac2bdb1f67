"""Runs the Java scenarios of tests/clients/java, against Isthmus or against Debian's ActiveMQ."""

import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Self

from ports import Ports

SOURCES = Path(__file__).resolve().parents[2] / "clients" / "java"
JARS = [
    "activemq-broker",
    "activemq-client",
    "activemq-kahadb-store",
    "activemq-openwire-legacy",
    "activemq-protobuf",
    "activemq-stomp",
    "geronimo-jms_1.1_spec",
    "hawtbuf",
    "jackson-annotations",
    "jackson-core",
    "jackson-databind",
    "slf4j-api",
    "slf4j-nop",
    "geronimo-j2ee-management-1.1-spec",
    "commons-logging",
    "spring3-jms",
    "spring3-core",
    "spring3-beans",
    "spring3-transaction",
    "spring3-context",
    "spring3-aop",
    "spring3-messaging",
    "xstream",
]
QUICK_START = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
SCENARIO = re.compile(r"^    public void (\w+)\(\)", re.MULTILINE)


def scenarios(*groups: str) -> list[str]:
    """The public methods of these classes, each as "CLASS METHOD"."""
    return [
        f"{group} {method}"
        for group in groups
        for method in SCENARIO.findall((SOURCES / f"{group}.java").read_text())
    ]


class Java:
    """One JVM for all scenarios. It is replaced only after a scenario that hangs."""

    def __init__(self, classes: Path) -> None:
        self.classes = classes
        self.path = ":".join([str(classes), *(f"/usr/share/java/{jar}.jar" for jar in JARS)])
        self.process: subprocess.Popen[str] | None = None

    def run(self, scenario: str, url: str, **actions: Callable[..., object]) -> None:
        """Runs a scenario, and the actions that it asks for."""
        self._compile()
        self.process = self.process or subprocess.Popen(
            ["java", *QUICK_START, "-cp", self.path, "Jms"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            bufsize=1,
        )
        try:
            print(scenario, url, file=self.process.stdin)
            while (line := self.process.stdout.readline()) not in ("ok\n", "failed\n", ""):
                print(line, end="")
                if line.startswith("ask "):
                    action, *arguments = line.split()[1:]
                    print(actions[action](*arguments), file=self.process.stdin)
        except BaseException:
            self.stop()
            raise
        assert line == "ok\n", scenario

    def _compile(self) -> None:
        if not (self.classes / "Jms.class").exists():
            options = [*(f"-J{option}" for option in QUICK_START), "-proc:none", "-cp", self.path]
            sources = SOURCES.glob("*.java")
            subprocess.run(["javac", *options, "-d", self.classes, *sources], check=True)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.communicate()
        self.process = None


class ActiveMq:
    """ActiveMQ in a JVM of its own, set up by `configure` of the scenario class `group`."""

    def __init__(self, classes: Path, directory: Path, group: str = "Jms") -> None:
        self.jvm = Java(classes)
        self.directory = directory
        self.group = group
        self.ports = Ports()
        self.port, self.stomp_port = self.ports.take(2)
        self.url = f"tcp://127.0.0.1:{self.port}"

    def restart(self) -> None:
        """Starts it, after stopping it if it runs. Its data stays."""
        self.jvm.run(
            f"{self.group} restartActiveMq",
            self.url,
            directory=lambda: self.directory,
            stomp=lambda: f"stomp://127.0.0.1:{self.stomp_port}",
        )

    def __enter__(self) -> Self:
        self.restart()
        return self

    def __exit__(self, *_: object) -> None:
        self.jvm.stop()
        self.ports.release()
