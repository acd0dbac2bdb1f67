"""Limits the fixtures of the bridge tests to this folder."""

from site_fixtures import *
