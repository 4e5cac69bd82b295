"""The identity of a TLS peer, from its certificate."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TLSIdentity:
    """The identity of a TLS peer: the subject names in its verified client certificate."""

    common_name: str = ""
    organizations: tuple[str, ...] = ()
    dns_names: tuple[str, ...] = ()
    uris: tuple[str, ...] = ()
    der: bytes = b""
