"""Infers from a program's text which port it listens on, for its readiness probe and its Service."""

import re
from collections.abc import Iterator, Mapping

from sextant.dev.delivery.stages import Stages

_READS_PORT = re.compile(r"""["']PORT["']|\$\{?PORT\b""")
_SERVES = re.compile(
    r"listen|serve|socket|\.(Run|Start)\(|[aw]sgi|icorn|flask|fastapi|django|aiohttp|bottle|tornado|sanic|streamlit|gradio",
    re.IGNORECASE,
)
_ADDRESS = re.compile(r"""["' =](|0\.0\.0\.0|localhost|127\.0\.0\.1)(?::|["'], ?)([0-9]{2,5})(?=["' )]|$)""")
_OF_ADDRESS = re.compile(r"listen|serve|run|start|addr|bind|port|icorn", re.IGNORECASE)
_BINDS = re.compile(r"Listen\w*\(|\.(Run|Start)\(|bind\b|Server\(|icorn")
_NUMBER = re.compile(r"""(?:\b|default_?|http_?|server_?)port(?: int)?["']?[ :=,]+["']?([0-9]{2,5})\b""", re.IGNORECASE)
_FLAG = re.compile(r"""["']-{0,2}port["'],[^0-9]*?["' =]([0-9]{2,5})\b""")
_OF_OTHER_SERVERS = frozenset({22, 25, 443, 465, 587, 1433, 3306, 5432, 5672, 6060, 6379, 9092, 11211, 27017})


def expect_port(stages: Stages, texts: Mapping[str, str]) -> None:
    """Unless the user has given the port, take it from the first of the named ``texts`` that tells, and note that."""
    if stages.is_port_given:
        return
    for name, text in texts.items():
        if _READS_PORT.search(text):
            return
        for host, port in _addresses(text):
            if host in ("localhost", "127.0.0.1"):
                stages.notes.append(f"{name} listens on {host} alone, so it gets no Service: listen on :{port} instead")
                port = 0  # noqa: PLW2901 - nothing can probe it
            else:
                stages.notes.append(f"the application is expected on port {port}, as {name} says; --port sets another")
            stages.port = port
            return
    if any(map(_SERVES.search, texts.values())):
        stages.notes.append(f"the application is expected on port {stages.port}, its $PORT; --port sets another")
    else:
        stages.port = stages.replicas = 0
        stages.notes.append(
            "the program seems to serve nothing, so its Deployment has no replicas: to run it, give --port, 0 for none"
        )


def _addresses(text: str) -> Iterator[tuple[str, int]]:
    """Yield the hosts and ports that a text seems to listen on: first whole addresses, then bare ports."""
    lines = [line for line in map(str.strip, text.splitlines()) if not line.startswith(("#", "//"))]
    found = [
        (host, port)
        for line in lines
        for host, port in _ADDRESS.findall(line)
        if (_OF_ADDRESS if host in ("", "0.0.0.0") else _BINDS).search(line)  # noqa: S104 - looked for, not bound
    ]
    for host, port in (
        *found,
        *(("", port) for line in lines for port in _FLAG.findall(line) or _NUMBER.findall(line)),
    ):
        if 80 <= int(port) <= 65535 and int(port) not in _OF_OTHER_SERVERS:
            yield host, int(port)
