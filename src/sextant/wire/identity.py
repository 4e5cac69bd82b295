"""Who a peer is, by its certificate."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TLSIdentity:
    """What a verified client certificate says of its owner."""

    common_name: str = ""
    organizations: tuple[str, ...] = ()
    dns_names: tuple[str, ...] = ()
    uris: tuple[str, ...] = ()
    der: bytes = b""
