"""Infers from a program's text which port it listens on, for its readiness probe and its Service."""

import re
from collections.abc import Mapping

from sextant.dev.delivery.stages import Choices, Stages
from sextant.dev.languages.ports import LOOPBACK, listening_addresses

_READS_PORT = re.compile(r"""["']PORT["']|\$\{?PORT\b""")
_LISTENING_OPTION = re.compile(r"(?<!\S)(?:--?(?:port|bind|addr|listen)[ =](?:\S*:)?|0\.0\.0\.0:)(\d{1,5})(?!\S)")
_SERVES = re.compile(
    r"listen|serve|socket|\.(Run|Start)\(|[aw]sgi|icorn|flask|fastapi|django|aiohttp|bottle|tornado|sanic|streamlit|gradio",
    re.IGNORECASE,
)


def expect_exposed_port(stages: Stages, port: int, choices: Choices) -> None:
    """Take the image's ``port``, unless the command that replaces the image's own names one to listen on."""
    stages.port = port
    if option := _LISTENING_OPTION.search(choices.command):
        stages.port = int(option[1])


def expect_port(stages: Stages, texts: Mapping[str, str]) -> None:
    """Unless the user has given the port, take it from the first of the named ``texts`` that tells, and note that."""
    if stages.is_port_given:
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
