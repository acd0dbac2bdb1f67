"""Helpers for tests with AWS KMS or Vault."""

import json
import urllib.error
import urllib.request

from helpers import eventually


def stored_keys(broker):
    """The data keys of a running single node, from the management API."""
    request = urllib.request.Request(f"http://127.0.0.1:{broker.ports['http']}/api/encryption")
    request.add_header("authorization", "Basic Z3Vlc3Q6Z3Vlc3Q=")
    with urllib.request.urlopen(request, timeout=60) as response:
        return json.load(response)["nodes"][0]["keys"]


def master_keys(broker):
    return {key["master_key"] for key in stored_keys(broker)}


def url_of(broker):
    return f"--url=http://127.0.0.1:{broker.ports['http']}"


def wait_for_log(broker, text):
    """Waits for a line with `text`, and returns it."""
    def is_logged():
        assert broker.process.poll() is None, broker.log()
        return text in broker.log()
    eventually(is_logged, 60)
    return next(line for line in broker.output if text in line)


def health(broker, check):
    """The status and report of a health check. The broker needs a fixed HTTP port."""
    url = f"http://{broker.settings['listeners.http']}/health/{check}"
    try:
        with urllib.request.urlopen(url, timeout=60) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)
