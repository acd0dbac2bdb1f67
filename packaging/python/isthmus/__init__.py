"""Runs a temporary Isthmus message broker for tests."""

from .broker import Broker, BrokerError, Endpoint, serve

__all__ = ["Broker", "BrokerError", "Endpoint", "serve"]
