"""IPAM: one file per allocated pod address, holding the owner's id."""

import os
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from sextant._systems.containers.runtime.errors import UnavailableError


class AddressPool:
    """Allocates addresses of ``network`` round-robin.

    The gateway (first) and broadcast (last) addresses are reserved, and so are ``spare`` ones before the last.
    """

    def __init__(self, directory: Path, network: IPv4Network, spare: int = 0) -> None:
        self._spare = spare
        self._directory = directory
        self.network = network
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        self._owners = {
            IPv4Address(path.name): path.read_text() for path in directory.iterdir() if path.name.count(".") == 3
        }
        self._last = max(self._owners, default=self.gateway)

    @property
    def gateway(self) -> IPv4Address:
        return self.network[1]

    def owners(self) -> dict[IPv4Address, str]:
        return dict(self._owners)

    def allocate(self, owner: str) -> IPv4Address:
        """Give ``owner`` an address; an owner that has one keeps it."""
        for address, holder in self._owners.items():
            if holder == owner:
                return address
        size = self.network.num_addresses
        start = int(self._last) - int(self.network.network_address)
        for step in range(1, size):
            offset = (start + step) % size
            address = self.network[offset]
            if 2 <= offset < size - 1 - self._spare and address not in self._owners and self._take(address, owner):
                self._last = address
                return address
        raise UnavailableError(f"no free address in {self.network}: {len(self._owners)} are in use")

    def _take(self, address: IPv4Address, owner: str) -> bool:
        try:
            descriptor = os.open(self._directory / str(address), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        except FileExistsError:
            return False  # another process shares the directory
        try:
            os.write(descriptor, owner.encode())
        except OSError:  # on a full disk, each retry would otherwise use up an address
            (self._directory / str(address)).unlink()
            raise
        finally:
            os.close(descriptor)
        self._owners[address] = owner
        return True

    def address_of(self, owner: str) -> IPv4Address | None:
        return next((address for address, holder in self._owners.items() if holder == owner), None)

    def release(self, owner: str) -> None:
        for address in [address for address, holder in self._owners.items() if holder == owner]:
            del self._owners[address]
            (self._directory / str(address)).unlink(missing_ok=True)
