"""Delays and loses packets in user space, because not every kernel has netem."""

import asyncio
import fcntl
import os
import random
import struct

# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


class Wire:
    """A network device that gives each packet that is routed into it back to the kernel, after `delay` seconds."""

    def __init__(self, name: str, delay: float) -> None:
        self.delay, self.loss = delay, 0.0
        self._draw = random.Random(name)
        self._device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self._device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
        asyncio.get_running_loop().add_reader(self._device, self._carry)

    def _carry(self) -> None:
        packet = os.read(self._device, 2048)
        if self._draw.random() >= self.loss:
            asyncio.get_running_loop().call_later(self.delay, os.write, self._device, packet)
