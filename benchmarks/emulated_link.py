"""A network namespace behind an emulated link, built from two TUN devices because not every kernel has netem."""

import fcntl
import os
import random
import select
import struct
import subprocess
import threading
import time
from collections import deque

TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001
QUEUE_S = 1.0


class EmulatedLink:
    """`enter` runs a command behind the link. `sent_bytes` counts IP bytes: downlink, then uplink."""

    def __init__(self, number: int) -> None:
        self.address, gateway = f"10.9.{number}.2", f"10.9.{number}.1"
        self.bits_per_s, self.loss, self.delay_s = float("inf"), 0.0, 0.0
        self.sent_bytes = [0, 0]
        command = ["unshare", "--net", "sh", "-c", "echo; read line"]  # exits with this process
        self._holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._holder.stdout is not None and self._holder.stdout.readline()
        self.enter = "nsenter", f"--net=/proc/{self._holder.pid}/ns/net"
        near, far = f"near{number}", f"far{number}"
        devices = _tun(near), _tun(far)
        ip(f"link set {far} netns {self._holder.pid}", f"addr add {gateway}/24 dev {near}", f"link set {near} up")
        inside = f"addr add {self.address}/24 dev {far}", f"link set {far} up", f"route add default dev {far}"
        ip("link set lo up", *inside, enter=self.enter)
        for direction in (0, 1):
            arguments = direction, devices[direction], devices[1 - direction]
            threading.Thread(target=self._forward, args=arguments, daemon=True).start()

    def _forward(self, direction: int, source: int, target: int) -> None:
        queue, free_at, chance = deque[tuple[float, bytes]](), 0.0, random.Random(direction)
        while True:
            if select.select([source], [], [], max(0, queue[0][0] - time.monotonic()) if queue else None)[0]:
                packet, now = os.read(source, 1 << 16), time.monotonic()
                if free_at < now + QUEUE_S:
                    free_at = max(free_at, now) + 8 * len(packet) / self.bits_per_s
                    self.sent_bytes[direction] += len(packet)
                    if chance.random() >= self.loss:
                        queue.append((free_at + self.delay_s, packet))
            while queue and queue[0][0] <= time.monotonic():
                os.write(target, queue.popleft()[1])


def ip(*commands: str, enter: tuple[str, ...] = ()) -> None:
    """Run commands of iproute2."""
    subprocess.run([*enter, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def _tun(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI))
    return device
