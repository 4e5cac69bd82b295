"""Machines of a test: network namespaces on one bridge, whose cables can be pulled. For Linux and root."""

import contextlib
import os
import shutil
import subprocess

import pytest

from tests.support.etcd_servers import Place
from tests.support.privileges import why_unprivileged

needs_namespaces = pytest.mark.skipif(
    bool(why_unprivileged()) or shutil.which("ip") is None, reason=why_unprivileged() or "ip is not installed"
)


def ip(*arguments):
    subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True)


class Cable:
    """The link of one namespace. Pulled, what is sent vanishes without a word, and connections stay open."""

    def __init__(self, name, host):
        self.name = name
        self.place = Place(host, ("ip", "netns", "exec", name))

    def pull(self):
        ip("link", "set", f"{self.name}h", "down")

    def plug(self):
        ip("link", "set", f"{self.name}h", "up")


@contextlib.contextmanager
def cables(size, network="198.18.77"):
    """Yield the cables of ``size`` namespaces that reach each other and this process."""
    prefix = f"sxt{os.getpid() % 100000}"
    bridge = f"{prefix}b"
    found = [Cable(f"{prefix}{number}", f"{network}.{10 + number}") for number in range(size)]
    try:
        ip("link", "add", bridge, "type", "bridge")
        ip("address", "add", f"{network}.1/24", "dev", bridge)
        ip("link", "set", bridge, "up")
        for cable in found:
            ip("netns", "add", cable.name)
            ip("link", "add", f"{cable.name}h", "type", "veth", "peer", "name", "eth0", "netns", cable.name)
            ip("link", "set", f"{cable.name}h", "master", bridge, "up")
            ip("-n", cable.name, "address", "add", f"{cable.place.host}/24", "dev", "eth0")
            ip("-n", cable.name, "link", "set", "eth0", "up")
            ip("-n", cable.name, "link", "set", "lo", "up")
        yield found
    finally:
        for cable in found:
            subprocess.run(["ip", "netns", "delete", cable.name], check=False, capture_output=True)
        subprocess.run(["ip", "link", "delete", bridge], check=False, capture_output=True)
