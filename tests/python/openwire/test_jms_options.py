"""An application observes the same from Isthmus as from ActiveMQ, whichever client option it sets.

Each option runs in all five acknowledgement modes; tests/clients/java/Options.java has the steps.
`consumer.noLocal` needs other steps, which are in Details.java.
"""

from contextlib import suppress

import pytest

pytestmark = [pytest.mark.jms, pytest.mark.timeout(120)]

CONNECTION = """
    alwaysSessionAsync=false alwaysSyncSend=true auditDepth=1 checkForDuplicates=false
    clientIDPrefix=app connectionIDPrefix=app connectResponseTimeout=20000
    consumerExpiryCheckEnabled=false copyMessageOnSend=false disableTimeStampsByDefault=true
    dispatchAsync=false exclusiveConsumer=true messagePrioritySupported=true
    nestedMapAndListEnabled=false nonBlockingRedelivery=true objectMessageSerializationDefered=true
    optimizeAcknowledge=true optimizeAcknowledge=true&jms.optimizedAckScheduledAckInterval=5
    optimizedMessageDispatch=false prefetchPolicy.all=0 prefetchPolicy.all=1 prefetchPolicy.all=2
    prefetchPolicy.maximumPendingMessageLimit=100 redeliveryPolicy.preDispatchCheck=false
    redeliveryPolicy.useExponentialBackOff=true sendAcksAsync=false sendTimeout=20000
    statsEnabled=true transactedIndividualAck=true useAsyncSend=true
    useAsyncSend=true&jms.producerWindowSize=2048 useCompression=true useDedicatedTaskRunner=true
    useRetroactiveConsumer=true watchTopicAdvisories=false
"""
WIRE_FORMAT = """
    cacheEnabled=false includePlatformDetails=true maxFrameSize=65536 maxInactivityDuration=0
    sizePrefixDisabled=true stackTraceEnabled=false tcpNoDelayEnabled=false
    tightEncodingEnabled=false version=9
"""
DESTINATION = """
    consumer.dispatchAsync=false consumer.exclusive=true consumer.maximumPendingMessageLimit=100
    consumer.prefetchSize=0 consumer.prefetchSize=1 consumer.priority=9
    consumer.retroactive=true consumer.selector=TRUE producer.dispatchAsync=true
"""
OPTIONS = [
    "",
    *(f"jms.{option}" for option in CONNECTION.split()),
    *(f"wireFormat.{option}" for option in WIRE_FORMAT.split()),
    *DESTINATION.split(),
]


def observe(java, url, option):
    steps = {}
    java.run(
        "Options run",
        url,
        option=lambda: option,
        observed=lambda step, *words: steps.update({step: " ".join(words)}),
    )
    assert len(steps) == 5 * 8
    return steps


@pytest.mark.parametrize("option", OPTIONS)
def test_option(java, activemq, isthmus, option):
    def compare():
        expected = observe(java, activemq.url, option)
        assert observe(java, f"tcp://127.0.0.1:{isthmus.ports['any']}", option) == expected

    # The client's timer can acknowledge after a consumer has closed, also with ActiveMQ.
    for _ in range(2 if "ScheduledAckInterval" in option else 0):
        with suppress(AssertionError):
            return compare()
    return compare()


def test_failover_transport(java, activemq, isthmus):
    expected = observe(java, f"failover:({activemq.url})", "")
    assert observe(java, f"failover:(tcp://127.0.0.1:{isthmus.ports['any']})", "") == expected
