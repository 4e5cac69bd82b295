"""DNS resolution of all addresses of a host, for client-side load balancing."""

import asyncio
import socket


def joined(host: str, port: int | str) -> str:
    """Format ``host:port`` like Go's ``net.JoinHostPort``, with IPv6 addresses in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


async def addresses(host: str, port: int | str) -> list[str]:
    """Return ``address:port`` for each address of ``host``, sorted.

    Raises:
        OSError: the name is not known.

    """
    found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return sorted({joined(str(info[4][0]), port) for info in found})
