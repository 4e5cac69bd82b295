"""Infers from a program's text which port it listens on, for its readiness probe and its Service."""

import re
from collections.abc import Mapping

from sextant._tools.dev.delivery.stages import Choices, Stages
from sextant._tools.project.sources.languages.ports import LOOPBACK, listening_addresses

_READS_PORT = re.compile(r"""["']PORT["']|\$\{?PORT\b""")
_LISTENING_OPTION = re.compile(r"(?<!\S)(?:--?(?:port|bind|addr|listen)[ =](?:\S*:)?|0\.0\.0\.0:)(\d{1,5})(?!\S)")
# uvicorn app:app --host 127.0.0.1 | gunicorn -b localhost:8000 | manage.py runserver [::1]:8000
_LOOPBACK_OPTION = re.compile(
    r"""(?<!\S)(?:--?(?:host|bind|b|addr|listen|server\.address)|runserver)[ =]["']?"""
    r"(localhost|127\.0\.0\.1|\[?::1\]?)(?![\w.-])"
)
# Matches `app.run(port=5000, host="127.0.0.1")`.
_LOOPBACK_ARGUMENT = re.compile(
    r"""^[^#\n]{0,80}\b(?:run|run_app|serve)\([^()]{0,200}\bhost ?= ?["'](localhost|127\.0\.0\.1|::1)["']""",
    re.MULTILINE,
)
# --host 0.0.0.0 | --host :: | -b [::]:80 | -b :8000
_EVERY_ADDRESS = re.compile(r"""0\.0\.0\.0|\[::\]|[ ="']::(?![\w:])|[ =]:[0-9$]""")
_SERVES = re.compile(
    r"listen|serve|socket|\.(Run|Start)\(|[aw]sgi|icorn|flask|fastapi|django|aiohttp|bottle|tornado|sanic|streamlit|gradio",
    re.IGNORECASE,
)


def expect_exposed_port(
    stages: Stages, port: int, choices: Choices, own_command: str = "", sources: Mapping[str, str] | None = None
) -> None:
    """Take the image's ``port``, unless the command that replaces its ``own_command`` names one to listen on."""
    stages.port = port
    if option := _LISTENING_OPTION.search(choices.command):
        stages.port = int(option[1])
    command = choices.command or own_command
    named_ports = set(map(int, _LISTENING_OPTION.findall(command))) | {own for _, own in listening_addresses(command)}
    if named_ports and stages.port not in named_ports:
        return  # the command's address is that of a debugger, or of a server behind a proxy
    if not _drop_unreachable_port(stages, {"the command": command}) and not _EVERY_ADDRESS.search(command):
        _drop_port_of_loopback_sources(stages, command, sources or {})


def _drop_port_of_loopback_sources(stages: Stages, command: str, sources: Mapping[str, str]) -> None:
    """Leave the declared port out if the code that ``command`` runs binds it to loopback, and to nothing else."""
    texts = {name: text for name, text in sources.items() if name.endswith(".go") or _is_run_by(command, name)}
    if any(map(_EVERY_ADDRESS.search, texts.values())):
        return
    hosts = {host: name for name, text in texts.items() for host in _hosts_of(stages.port, text)}
    if hosts and hosts.keys() <= {*LOOPBACK, "::1"}:
        host, name = hosts.popitem()
        stages.notes.append(f"{name} listens on {host} alone, so it gets no Service: listen on 0.0.0.0 instead")
        stages.port = 0


def _is_run_by(command: str, file: str) -> bool:
    """Whether a Python file is the command's script or module. A server that only imports it chooses the address."""
    module = file.removesuffix(".py").removesuffix("/__main__").replace("/", ".")
    return bool(
        re.search(rf"python[\d.]*(?: -\w+)* (?:(?:\S*/)?{re.escape(file)}|-m {re.escape(module)})(?!\S)", command)
    )


def _hosts_of(port: int, text: str) -> list[str]:
    return _LOOPBACK_ARGUMENT.findall(text) or [host for host, found in listening_addresses(text) if found == port]


def _drop_unreachable_port(stages: Stages, texts: Mapping[str, str]) -> bool:
    """If the first of the ``texts`` that names a host names only loopback, leave the port out and return True."""
    for name, text in texts.items():
        if _EVERY_ADDRESS.search(text):
            break
        pattern = _LOOPBACK_ARGUMENT if name.endswith((".py", ".go")) else _LOOPBACK_OPTION
        if found := pattern.search(text):
            stages.notes.append(f"{name} listens on {found[1]} alone, so it gets no Service: listen on 0.0.0.0 instead")
            stages.port = 0
            return True
        if "gunicorn" in text or _READS_PORT.search(text) or any(listening_addresses(text)):
            break  # this text decides where the program listens
    return False


def expect_port(stages: Stages, texts: Mapping[str, str]) -> None:
    """Unless the user has given the port, take it from the first of the named ``texts`` that tells, and note that."""
    if stages.is_port_given or _drop_unreachable_port(stages, texts):
        return
    for name, text in texts.items():
        if _READS_PORT.search(text):
            return
        for host, port in listening_addresses(text):
            if host in LOOPBACK:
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
