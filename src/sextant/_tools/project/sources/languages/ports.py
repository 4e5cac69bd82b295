"""Infers from a program's text which port it listens on."""

import re
from collections.abc import Iterable, Iterator

LOOPBACK = ("localhost", "127.0.0.1")
LISTENS = re.compile(
    r"\b[lL]isten(AndServe\w*)?\(|\.(Run|Start)\((\)|[^)\n]*(:|[pP]ort|[aA]ddr))|createServer\(|\bserve\("
)
_READS_PORT = re.compile(r"""["']PORT["']|env\.PORT\b|\bPORT\b[^{}]*\}\s*=\s*process\.env""")
_DEFAULT = re.compile(r"""\bPORT\b[^;]{0,60}?(?:\|\||\?\?|[=,]|\breturn)\s*["']?:?([0-9]{2,5})\b""")
_LISTENS_AT = re.compile(r"(?:\.listen|InetSocketAddress|\.start|\bport)\(\s*([0-9]{2,5})\s*[,)]")
_ADDRESS = re.compile(r"""["' =](|0\.0\.0\.0|localhost|127\.0\.0\.1)(?::|["'], ?)([0-9]{2,5})(?=["' )]|$)""")
_OF_ADDRESS = re.compile(r"listen|serve|run|start|addr|bind|port|icorn", re.IGNORECASE)
_BINDS = re.compile(r"Listen\w*\(|\.(Run|Start)\(|bind\b|Server\(|icorn")
_NUMBER = re.compile(r"""(?:\b|default_?|http_?|server_?)port(?: int)?["']?[ :=,]+["']?([0-9]{2,5})\b""", re.IGNORECASE)
_FLAG = re.compile(r"""["']-{0,2}port["'],[^0-9]*?["' =]([0-9]{2,5})\b""")
_OF_OTHER_SERVERS = frozenset({22, 25, 443, 465, 587, 1433, 3306, 5432, 5672, 6060, 6379, 9092, 11211, 27017})


def listening_addresses(text: str) -> Iterator[tuple[str, int]]:
    """Yield the hosts and ports that a text seems to listen on: first whole addresses, then bare ports."""
    lines = [line for line in map(str.strip, text.splitlines()) if not line.startswith(("#", "//"))]
    addresses = [
        (host, port)
        for line in lines
        for host, port in _ADDRESS.findall(line)
        if (_OF_ADDRESS if host in ("", "0.0.0.0") else _BINDS).search(line)  # noqa: S104 - looked for, not bound
    ]
    ports = (("", port) for line in lines for port in _FLAG.findall(line) or _NUMBER.findall(line))
    yield from ((host, int(port)) for host, port in (*addresses, *ports) if _is_own(port))


def port_instructions(texts: Iterable[str], usual: int) -> tuple[str, str]:
    """Return the ``ENV PORT`` and ``EXPOSE`` of the program with these sources, its main file first.

    ``PORT`` is the program's own default, which its manifests and clients expect, or else the ``usual`` one.
    Nothing is exposed unless the code that listens tells the port: the running program then shows it.
    """
    default = 0
    for text in texts:
        code = re.sub(r"(?m)^\s*//.*", "", text)
        default = default or next((int(port) for port in _DEFAULT.findall(code) if _is_own(port)), 0)
        if not (LISTENS.search(code) or _LISTENS_AT.search(code)):
            continue
        literals = [("", int(port)) for port in _LISTENS_AT.findall(code) if _is_own(port)]
        addresses = literals or list(dict.fromkeys(listening_addresses(code)))
        if _READS_PORT.search(code) and not literals:
            port = default or (addresses[0][1] if addresses else usual)
            return f"ENV PORT={port}", f"EXPOSE {port}"
        if len(addresses) == 1 and addresses[0][0] not in LOOPBACK:
            return f"ENV PORT={addresses[0][1]}", f"EXPOSE {addresses[0][1]}"
    return f"ENV PORT={default or usual}", ""


def _is_own(port: str) -> bool:
    return 80 <= int(port) <= 65535 and int(port) not in _OF_OTHER_SERVERS
