"""File systems that can really be filled, and that outlive a killed broker."""

import ctypes
import errno
import os
import shutil
import subprocess
from contextlib import contextmanager

CLONE_NEWNS = 0x20000
MIB = 1 << 20


def enter_mount_namespace():
    """Only this thread, and the threads and processes that it starts later, see the mounts."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS):
        raise OSError(ctypes.get_errno(), "no mount namespace: run this with support/namespace.py")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)


@contextmanager
def mounted(directory, size_mib):
    directory.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs", directory], check=True)
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


@contextmanager
def filled(directory, leave_bytes=0):
    """Fills a file system. Yields a function that also takes what has become free since."""
    path = directory / "ballast"
    with path.open("wb") as ballast:
        def fill():
            if (excess := shutil.disk_usage(directory).free - leave_bytes) > 0:
                try:
                    os.posix_fallocate(ballast.fileno(), path.stat().st_size, excess)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    # The broker wrote in between.
                    fill()
        try:
            fill()
            yield fill
        finally:
            path.unlink()
