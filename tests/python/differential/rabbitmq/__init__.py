"""RabbitMQ 4.2. RABBITMQ_PREFIX names a conda environment with rabbitmq-server."""

from differential.rabbitmq.generate import scenarios
from differential.rabbitmq.intended import INTENDED
from differential.rabbitmq.sides import isthmus, peer

__all__ = ["INTENDED", "isthmus", "peer", "scenarios"]
