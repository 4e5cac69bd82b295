"""Fixed names and addresses in the format of /etc/hosts. No I/O. Upstream counterpart: CoreDNS's hosts plug-in."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address

from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.corefile import CorefileError


@dataclass(slots=True)
class Hosts:
    """The entries of one ``hosts`` directive. In ``zones``, it fails for other names unless they may fall through."""

    zones: Sequence[str]
    fallthrough: Sequence[str] = ()
    ttl: int = 3600
    has_reverse: bool = True
    _addresses: dict[str, dict[str, None]] = field(default_factory=dict)
    _names: dict[str, dict[str, None]] = field(default_factory=dict)

    def add(self, words: Sequence[str]) -> None:
        """Add a line: an address and its names, in which a leading ``*`` stands for one label.

        Raises:
            CorefileError: it is no such line, and nothing is added; or a name is outside the zones, and only it is not.

        """
        try:
            address = str(ip_address(words[0].partition("%")[0]))
        except ValueError:
            raise CorefileError(f"{words[0]!r} is neither an IP address nor an option of hosts") from None
        names = [word.lower().removesuffix(".") for word in words[1:]]
        if not names or not all(name and dns.is_valid_name(name) for name in names):
            raise CorefileError(f"expected host names after {address}")
        outside = [name for name in names if not dns.is_in_zones(name, self.zones)]
        for name in names:
            if name not in outside:
                self._addresses.setdefault(name, {})[address] = None
                if not name.startswith("*."):
                    self._names.setdefault(address, {})[name] = None
        if outside:
            raise CorefileError(f"{outside[0]} is outside the zones of this hosts directive")

    def answer(self, name: str, kind: int) -> dns.Answer | None:
        """Return the answer to a query, or None if it is for the next plug-in."""
        if kind == dns.PTR:
            names = self._names.get(dns.address_of_reverse(name), ()) if self.has_reverse else ()
            records = [dns.name_record(name, dns.PTR, host, self.ttl) for host in names]
            return dns.Answer(dns.NOERROR, records) if records else None
        owners = [owner for owner in (name, f"*.{name.partition('.')[2]}") if owner in self._addresses]
        if owners and dns.is_in_zones(name, self.zones):
            by_owner = ([dns.address_record(name, one, self.ttl) for one in self._addresses[owner]] for owner in owners)
            of_type = ([record for record in records if record.type == kind] for records in by_owner)
            return dns.Answer(dns.NOERROR, next(filter(None, of_type), []))
        is_last = dns.is_in_zones(name, self.zones) and not dns.is_in_zones(name, self.fallthrough)
        return dns.FAILURE if is_last else None
