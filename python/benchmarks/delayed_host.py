"""Puts a process on a network of its own, whose packets take time to reach the other such processes. It needs root."""

import contextlib
import ctypes
import fcntl
import os
import queue
import signal
import socket
import struct
import subprocess
import sys
import threading
import time

_CLONE_NEWNET, _TUNSETIFF, _TUN_WITHOUT_HEADERS = 0x40000000, 0x400454CA, 0x1001


def become_host(folder: str, number: int, seconds: float) -> str:
    """Returns the address. The hosts that name one `folder` reach each other after this one-way delay."""
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    device, address = os.open("/dev/net/tun", os.O_RDWR), f"10.52.2.{number + 1}"
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH", b"wire", _TUN_WITHOUT_HEADERS))
    for words in ("link set lo up", "link set wire up", f"addr add {address}/24 dev wire"):
        subprocess.run(["ip", *words.split()], check=True)
    wire, under_way = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM), queue.SimpleQueue[tuple[float, bytes]]()
    wire.bind(f"{folder}/{address}")

    def send() -> None:
        while packet := os.read(device, 2048):
            # A host that does not exist gets nothing.
            with contextlib.suppress(OSError):
                wire.sendto(packet, f"{folder}/{socket.inet_ntoa(packet[16:20])}")

    def receive() -> None:
        while packet := wire.recv(2048):
            under_way.put((time.monotonic() + seconds, packet))

    def deliver() -> None:
        for due, packet in iter(under_way.get, None):
            time.sleep(max(0, due - time.monotonic()))
            os.write(device, packet)

    for job in (send, receive, deliver):
        threading.Thread(target=job, daemon=True).start()
    return address


def main() -> None:
    """Runs a program on such a host: delayed_host.py FOLDER NUMBER SECONDS COMMAND..."""
    folder, number, seconds, *command = sys.argv[1:]
    become_host(folder, int(number), float(seconds))
    program = subprocess.Popen(command)
    signal.signal(signal.SIGTERM, lambda *_: program.terminate())
    sys.exit(program.wait())


if __name__ == "__main__":
    main()
