"""Compares Mosquitto with an Isthmus that runs the plan of the same configuration."""

from .intended import INTENDED
from .sides import isthmus, peer
from .strategies import scenarios

__all__ = ["INTENDED", "isthmus", "peer", "scenarios"]
