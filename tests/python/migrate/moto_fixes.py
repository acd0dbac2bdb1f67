"""Corrects two faults of moto's SQS, which would look like faults of a migration."""

from collections.abc import Callable
from typing import Any

import pytest
from moto.sqs.models import Queue, SQSBackend


def locked(method: Callable[..., Any]) -> Callable[..., Any]:
    """Unlocked, a deletion can drop a concurrent send, and two receives can share a message."""

    def call(backend: SQSBackend, queue_name: str, *words: Any, **options: Any) -> Any:
        # A long poll releases this condition while it waits.
        with backend.get_queue(queue_name)._messages_lock:
            return method(backend, queue_name, *words, **options)

    return call


def apply(patches: pytest.MonkeyPatch) -> None:
    set_attributes = SQSBackend.set_queue_attributes

    def keep_policy(backend: SQSBackend, queue_name: str, attributes: dict[str, Any]) -> Any:
        """Setting another attribute erases the policy, for which OpenTofu then keeps waiting."""
        kept = {"Policy": backend.get_queue(queue_name).policy}
        return set_attributes(backend, queue_name, kept | attributes)

    patches.setattr(SQSBackend, "set_queue_attributes", locked(keep_policy))
    for name in ("receive_message", "delete_message"):
        patches.setattr(SQSBackend, name, locked(getattr(SQSBackend, name)))
    # The original would spin with the lock held while a FIFO group is blocked.
    patches.setattr(Queue, "wait_for_messages", lambda queue, s: queue._messages_lock.wait(s))
