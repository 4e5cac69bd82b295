"""The ``UserAgent`` converter, on the same uap-core patterns as the Collector's."""

from typing import Final

from sextant._systems.collector.ottl.signature import STRING, Functions, declare
from sextant._systems.collector.ottl.values import Value

AGENTS: Final[Functions] = {}
_MAX_CHARACTERS: Final = 4096
"""How much of a user agent is matched. This bounds the library's cache of results."""


@declare(AGENTS, "UserAgent", ("value", STRING))
def user_agent(value: str) -> dict[str, Value]:
    import ua_parser  # noqa: PLC0415 - rarely used, and slow to load

    head = value[:_MAX_CHARACTERS].encode(errors="replace").decode()
    parsed = ua_parser.parser(head, ua_parser.Domain.USER_AGENT | ua_parser.Domain.OS)
    agent, system = parsed.user_agent or ua_parser.UserAgent(), parsed.os or ua_parser.OS()
    result = {
        "user_agent.name": agent.family,
        "user_agent.version": _version(agent.major, agent.minor, agent.patch),
        "user_agent.original": value,
        "os.name": system.family,
    }
    if version := _version(system.major, system.minor, system.patch, system.patch_minor):
        result["os.version"] = version
    return result


def _version(*parts: str | None) -> str:
    return ".".join(filter(None, parts))
