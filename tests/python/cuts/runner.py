"""Runs a scenario once for each cut, each time with its own relay, destinations and ledger."""

import math
import os
import re
import uuid
import warnings
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from cuts.frames import Reader
from cuts.ledger import Ledger, Rule
from cuts.relay import Relay

# A regular expression that selects cuts. Without it, only each scenario's sample runs.
SELECTED = os.environ.get("ISTHMUS_CUTS", "." if os.environ.get("ISTHMUS_SOAK") else "")
TIMEOUT_S = 1800 if SELECTED else 300
ATTEMPTS = 3
LOGINS = ("client:ConnectionInfo", "client:CONNECT", "client:open")


@dataclass
class Scenario:
    rule: Rule
    sample: list[str]
    # Each such frame that passes before the cut makes one more message safe; see `Ledger.faults`.
    safe_after: str = ""
    threads: int = 6
    has_takeover: bool = True


class Application:
    """Only `work` connects through the relay."""

    reader: Reader

    def __init__(self, broker_port: int) -> None:
        self.broker_port = broker_port
        self.name = f"cut{uuid.uuid4().hex[:12]}"
        self.ledger = Ledger()

    def work(self, port: int) -> None:
        raise NotImplementedError

    def audit(self) -> None:
        """Records what the broker has afterwards."""
        raise NotImplementedError

    def is_client_bug(self, trace: list[str]) -> bool:
        """Whether the frames of a failed run show a known race in the client library."""
        return False


def run(scenario: Scenario, application: Application, cut: str) -> tuple[Relay, str]:
    """Returns the relay, and a report if there are faults."""
    ledger = application.ledger
    relay = Relay(application.broker_port, application.reader, cut)
    try:
        with relay:
            application.work(relay.port)
        application.audit()
    except Exception as error:  # noqa: BLE001 (the report must name the cut)
        ledger.record("error", repr(error))
    # Logins count, not connections: the Java client may connect again while it closes.
    if (reconnects := sum(map(relay.trace.count, LOGINS))) > relay.has_cut:
        ledger.record("error", f"{reconnects} reconnects")
    # A takeover can overtake frames of the old connection.
    safe = 0 if relay.kind == "half-open" else relay.before_cut[scenario.safe_after]
    faults = list(ledger.faults(scenario.rule, safe if relay.has_cut else math.inf))
    details = f"  ledger: {ledger!s:.3000}\n  frames: {' '.join(relay.trace[:150])}"
    return relay, f"FAULT {cut or 'without a cut'}: {faults[:5]}\n{details}" if faults else ""


def run_or_repeat(
    scenario: Scenario, create: Callable[[], Application], cut: str
) -> tuple[Relay, str]:
    """The sample guards against repeatable faults. Only the full run fails on rare ones."""
    for _ in range(ATTEMPTS):
        relay, report = run(scenario, application := create(), cut)
        if not report or (SELECTED and not application.is_client_bug(relay.trace)):
            break
        warnings.warn(report, stacklevel=1)
    return relay, report


def check(scenario: Scenario, create: Callable[[], Application]) -> int:
    """Returns the number of cuts that were made."""
    control, report = run_or_repeat(scenario, create, "")
    assert not report, report
    cuts = scenario.sample
    if SELECTED:
        cuts = [f"{kind} {frame}" for frame in control.trace for kind in ("before", "after")]
        if scenario.has_takeover:
            cuts += [f"half-open {frame}" for frame in control.trace if frame.startswith("broker")]
        cuts = [cut for cut in cuts if re.search(SELECTED, cut)]
    with ThreadPoolExecutor(scenario.threads) as pool:
        runs = list(pool.map(lambda cut: run_or_repeat(scenario, create, cut), cuts))
    # Batching depends on timing, so a run may lack a frame of the control run.
    made = sum(relay.has_cut for relay, _ in runs)
    reports = [report for _, report in runs if report]
    print(f"{made} of {len(cuts)} cuts made, {len(reports)} with faults", *reports, sep="\n")
    assert not reports, f"{len(reports)} of {made} cuts have faults"
    assert SELECTED or made == len(cuts), "the sample names a frame that was not sent"
    return made
