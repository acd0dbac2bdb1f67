"""ActiveMQ Classic: a generated activemq.xml, the real JMS client and STOMP."""

from .brokers import isthmus, peer
from .intended import INTENDED
from .steps import scenarios

__all__ = ["INTENDED", "isthmus", "peer", "scenarios"]
