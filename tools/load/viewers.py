"""People with the web console open: what its pages ask the broker for, and how often.

The requests are those of `src/management/console/assets`: where a page there asks for something else, it has to
change here, too.
"""

import base64
import contextlib
import http.client
import json
import threading
import time
from typing import NamedTuple
from urllib.parse import quote

# As in poll.js.
INTERVAL_S = 2.0
PAUSE_PER_ANSWER = 9
INTERVAL_S_MAX = 30.0

# As in history.js.
HISTORY_MS = 600_000
SERIES = "publish,deliver_get,ack,messages_ready,messages_unacknowledged"

TIMEOUT_S = 30


def basic(user="guest", password="guest"):
    """The header by which a request logs in."""
    return f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"


class Glance(NamedTuple):
    """What a page knows when it asks again."""

    # How often it has asked before.
    number: int
    # The time from which its charts lack figures, in milliseconds since 1970.
    since_ms: int


class Answer(NamedTuple):
    """One request of a page."""

    page: str
    target: str
    seconds: float
    size: int


def listed(what, sort, reverse=False, name="", more=""):
    """A page whose list is filtered, sorted and cut by the broker."""
    order = f"sort={sort}&sort_reverse={str(reverse).lower()}"
    query = f"page=1&page_size=100&name={name}&{order}{more}"
    return lambda _glance: [f"api/{what}?{query}"]


def fixed(*targets):
    """A page that asks for the same each time."""
    return lambda _glance: targets


def start(glance):
    """Whether all is well, totals and charts."""
    yield "api/overview"
    if glance.number % 5 == 0:
        yield "api/queues?page=1&page_size=5&sort=messages_ready&sort_reverse=true"
    yield f"api/history?series={SERIES}&from={glance.since_ms}"
    yield "api/findings"
    yield "health/ready"


def queue(name):
    """The page of a queue in the virtual host `/`."""
    def page(glance):
        yield f"api/queues/-/{name}?in=%2F"
        yield f"api/queues/-/{name}/history?in=%2F&series={SERIES}&from={glance.since_ms}"
        yield f"api/queues/-/{name}/bindings?in=%2F"
    return page


def connection(name):
    """The page of a connection."""
    path = f"api/connections/{quote(name, safe='')}"
    return fixed(path, f"{path}/channels")


# Pages that somebody leaves open, to see what happens.
OPEN_LISTS = {
    "start": start,
    "queues, most ready first": listed("queues", "messages_ready", reverse=True),
    "queues that grow": listed("queues", "messages_ready", reverse=True,
                               more="&having=messages_details.rate"),
    "connections": listed("connections", "name"),
    "connections by application": fixed("api/connection-groups/application"),
}


def other_pages(queue_name, connection_name, node):
    """The other pages, and lists in other orders. Their names are of what there is."""
    def queues(field):
        return listed("queues", field, reverse=True)

    def connections(field):
        return listed("connections", field)

    return {
        "queues by name": listed("queues", "name"),
        "queues with 99 in their name": listed("queues", "name", name="99"),
        "queues, most in first": queues("message_stats.publish_details.rate"),
        "queues, largest first": queues("message_bytes_ready"),
        "queues without consumers": listed("queues", "name",
                                           more="&having=messages&without=consumers"),
        "connections by address": connections("peer_host"),
        "connections by bytes received": connections("recv_oct"),
        "connect an application": listed("connections", "connected_at", reverse=True),
        "exchanges": listed("exchanges", "name"),
        "a queue": queue(queue_name),
        "its messages": fixed(f"api/queues/-/{queue_name}?in=%2F",
                              f"api/queues/-/{queue_name}/messages?in=%2F&limit=50&truncate=4096"),
        "a connection": connection(connection_name),
        "access": fixed("api/users", "api/permissions", "api/vhosts"),
        "policies": fixed("api/policies", "api/operator-policies", "api/vhost-limits",
                          "api/user-limits"),
        "activity": fixed("api/activity", f"api/auth/attempts/{quote(node, safe='')}/source"),
        "MQTT": fixed("api/sessions", "api/retained/-/amq.topic?in=%2F&count=100"),
        "cluster": fixed("api/nodes", "health/ready", "metrics", "api/health/checks/alarms"),
    }


class Browser:
    """Asks as a browser does that is logged in to the console."""

    def __init__(self, port):
        self.http = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
        self.headers = {"x-isthmus-console": "1"}
        login = json.dumps({"username": "guest", "password": "guest"})
        self.http.request("POST", "/api/login", login,
                          self.headers | {"content-type": "application/json"})
        response = self.http.getresponse()
        text = response.read()
        assert response.status == 200, f"login: {response.status} {text[:500]}"
        cookies = response.headers.get_all("set-cookie", [])
        self.headers["cookie"] = "; ".join(cookie.partition(";")[0] for cookie in cookies)
        self.close()

    def get(self, target):
        """The text that a GET answers."""
        self.http.request("GET", f"/{target}", headers=self.headers)
        response = self.http.getresponse()
        text = response.read()
        assert response.status == 200, f"{target}: {response.status} {text[:500]}"
        return text

    def get_json(self, target):
        """The same as what it stands for."""
        return json.loads(self.get(target))

    def look(self, name, page, glance):
        """All that a page asks for at a time, one after the other."""
        answers = []
        for target in page(glance):
            started = time.monotonic()
            text = self.get(target)
            answers.append(Answer(name, target, time.monotonic() - started, len(text)))
        return answers

    def close(self):
        """Until the next request: the broker closes connections on which nothing comes."""
        self.http.close()


def now_ms():
    """Milliseconds since 1970."""
    return int(time.time() * 1000)


class Viewer(threading.Thread):
    """Somebody who has a page open until `close`."""

    def __init__(self, browser, name, page, begins_after_s=0.0):
        super().__init__(daemon=True)
        self.browser, self.page_name, self.page = browser, name, page
        self.begins_after_s = begins_after_s
        # The answers to each look.
        self.looks = []
        self.failure = None
        self.closed = threading.Event()

    def run(self):
        try:
            self._watch()
        except Exception as failure:  # noqa: BLE001 - raised by `close`, where somebody sees it
            self.failure = failure

    def _watch(self):
        pause_s, since_ms = self.begins_after_s, now_ms() - HISTORY_MS
        while not self.closed.wait(pause_s):
            started, asked_ms = time.monotonic(), now_ms()
            glance = Glance(len(self.looks), since_ms)
            self.looks.append(self.browser.look(self.page_name, self.page, glance))
            self.browser.close()
            since_ms = asked_ms
            took_s = time.monotonic() - started
            pause_s = min(max(INTERVAL_S, PAUSE_PER_ANSWER * took_s), INTERVAL_S_MAX)

    def close(self):
        """Closes the page; raises what went wrong."""
        self.closed.set()
        self.join(TIMEOUT_S)
        if self.failure:
            raise self.failure


@contextlib.contextmanager
def open_pages(browsers, pages):
    """One viewer for each page, in a browser of its own, while the context lasts."""
    viewers = [Viewer(browser, name, page, INTERVAL_S * number / len(pages))
               for number, (browser, (name, page)) in enumerate(zip(browsers, pages.items()))]
    for viewer in viewers:
        viewer.start()
    try:
        yield viewers
    finally:
        for viewer in viewers:
            viewer.closed.set()
    for viewer in viewers:
        viewer.close()
