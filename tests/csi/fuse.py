"""An empty FUSE file system that a thread of this process serves, so that it dies with the process."""

import ctypes
import errno
import os
import struct
import threading
from contextlib import suppress

GETATTR, STATFS, INIT = 3, 17, 26
# FORGET, INTERRUPT and BATCH_FORGET get no answer.
UNANSWERED = {2, 36, 42}
ANSWERS: dict[int, bytes] = {
    INIT: struct.pack("4I2HI", 7, 22, 0, 0, 0, 0, 4096),
    GETATTR: struct.pack("Q2I6Q10I", *[0] * 3, 1, *[0] * 8, 0o40777, 2, *[0] * 5),
    STATFS: bytes(80),
}


def serve(device: int) -> None:
    # The error is that of an unmounted file system.
    with suppress(OSError):
        while True:
            _, operation, request = struct.unpack_from("2IQ", os.read(device, 1 << 20))
            body = ANSWERS.get(operation, b"")
            if operation not in UNANSWERED:
                os.write(device, struct.pack("IiQ", 16 + len(body), 0 if body else -errno.ENOSYS, request) + body)


def mount(libc: ctypes.CDLL, target: str) -> int:
    """Returns the result of mount(2)."""
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode=40000,user_id=0,group_id=0,allow_other"
    result: int = libc.mount(b"strict", target.encode(), b"fuse.strict", 0, options.encode())
    threading.Thread(target=serve, args=[device], daemon=True).start()
    return result
