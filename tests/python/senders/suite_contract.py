"""The delivery contract (docs/reliability.md), for everything that sends data out."""

import re
from collections.abc import Callable

import pytest

import bridge_senders
import firehose_senders
import link_senders
import server_senders
import sns_senders
from scenarios import (
    Outcome,
    bad_records,
    endless_outage,
    long_outage,
    outage,
    partial_server_errors,
    partial_throttling,
    silence,
    slow_link,
    throttling,
)
from sender import IS_SOAK, Sender

SENDERS = firehose_senders.ALL + sns_senders.ALL + bridge_senders.ALL + link_senders.ALL
SENDERS += server_senders.ALL if IS_SOAK else []

# What a finding must say. Silence takes the default timeouts, so only soak runs wait for it.
CAUSES = {
    outage: r"connection (lost|closed|reset|error)|closed by|reset by|broken pipe|incomplete response"
    r"|handshake eof|no (queue|exchange|super stream)",
    throttling: r"too many|throttl|slow ?down|busy|full|quota|exceeded",
} | ({silence: r"no (response|answer|progress)|silent|timed out|stalled"} if IS_SOAK else {})
PARTIAL_CAUSES = {partial_server_errors: r"internal", partial_throttling: CAUSES[throttling]}


def applies(kind: type[Sender], scenario: Callable) -> bool:
    if scenario is endless_outage:
        return kind.can_give_up
    if scenario is partial_server_errors:
        return kind.can_fail_records
    if scenario is partial_throttling:
        return kind.can_throttle_records
    if scenario in (bad_records, throttling):
        return kind.can_refuse
    return kind.is_remote or scenario not in (slow_link, silence)


def each_sender(*scenarios: Callable) -> pytest.MarkDecorator:
    cases = [(kind, each) for each in scenarios for kind in SENDERS if applies(kind, each)]
    return pytest.mark.parametrize(("kind", "scenario"), cases)


# First, because it takes longest.
@each_sender(slow_link)
def test_a_transfer_that_makes_progress_does_not_time_out(outcome: Outcome) -> None:
    assert not outcome.errors
    assert sorted(outcome.arrived) == sorted(outcome.good)


@each_sender(*CAUSES)
def test_an_outage_is_retried_and_not_blamed_on_the_records(outcome: Outcome) -> None:
    assert set(outcome.arrived) == set(outcome.good)
    assert not outcome.set_aside


@each_sender(*CAUSES)
def test_a_stall_raises_a_finding_that_names_the_cause(
    outcome: Outcome, scenario: Callable
) -> None:
    assert re.search(CAUSES[scenario], outcome.findings, re.IGNORECASE), outcome.findings


@each_sender(long_outage)
def test_a_long_outage_discards_nothing(outcome: Outcome) -> None:
    assert outcome.counts_meanwhile == (0, 0, 0)
    assert set(outcome.arrived) == set(outcome.good)


@each_sender(*PARTIAL_CAUSES)
def test_server_errors_and_throttling_never_count_against_a_record(outcome: Outcome) -> None:
    assert sorted(outcome.arrived) == sorted(outcome.good)
    assert not outcome.set_aside


@each_sender(*PARTIAL_CAUSES)
def test_blocked_records_leave_the_others_their_share(
    outcome: Outcome, kind: type[Sender], scenario: Callable
) -> None:
    assert sorted(outcome.arrived[-len(outcome.failing) :]) == outcome.failing
    assert outcome.counts_meanwhile[1:] == (0, 0)
    if kind.reports_blocked_records:
        assert re.search(PARTIAL_CAUSES[scenario], outcome.findings, re.IGNORECASE), outcome.findings


@each_sender(bad_records)
def test_bad_records_do_not_lose_repeat_or_block_good_ones(outcome: Outcome) -> None:
    assert sorted(outcome.arrived) == sorted(outcome.good)


@each_sender(endless_outage)
def test_retries_end_as_configured_with_the_outage_as_the_reason(outcome: Outcome) -> None:
    assert len(outcome.set_aside) == len(outcome.good)
    for _, reason in outcome.set_aside:
        assert re.search(CAUSES[outage], reason or "", re.IGNORECASE), reason


@each_sender(bad_records, *CAUSES, *PARTIAL_CAUSES, long_outage, endless_outage, slow_link)
def test_every_record_is_accounted_for(outcome: Outcome) -> None:
    undelivered = sorted({*outcome.good, *outcome.bad} - set(outcome.arrived))
    assert sorted(name for name, _ in outcome.set_aside) == undelivered
    assert all(reason for _, reason in outcome.set_aside)
    assert outcome.counts == (len(set(outcome.arrived)), len(undelivered), 0)
