"""A compiled client, which the Makefile builds and names in the environment."""

import os
import subprocess

import pytest

pytestmark = pytest.mark.sdk_program


def test_program(either_url: str, name: str) -> None:
    subprocess.run([os.environ["ISTHMUS_TEST_PROGRAM"], either_url, name], check=True, timeout=60)
