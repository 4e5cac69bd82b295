"""The converter of user agents: the browsers, tools and systems that are seen most."""

from typing import Final

from sextant.foundation.regex import Regex
from sextant.telemetry.ottl.signature import STRING, Functions, declare
from sextant.telemetry.ottl.values import Value

AGENTS: Final[Functions] = {}
_VERSION: Final = r"(?P<version>\d+(?:\.\d+){0,2})"

# the first that is found counts: browsers also carry the names of those that they are like
_PROGRAMS: Final = [
    (name, Regex(f"{pattern}{_VERSION}"))
    for name, pattern in (
        ("Googlebot", "Googlebot/"),
        ("bingbot", "bingbot/"),
        ("Edge Mobile", "EdgA/"),
        ("Edge", "Edg(?:e|iOS)?/"),
        ("Opera", r"(?:OPR|Opera)[/ ]"),
        ("Samsung Internet", "SamsungBrowser/"),
        ("Firefox iOS", "FxiOS/"),
        ("Firefox Mobile", r"Mobile; .*Firefox/"),
        ("Firefox", "Firefox/"),
        ("Chrome Mobile iOS", "CriOS/"),
        ("HeadlessChrome", "HeadlessChrome/"),
        ("Chrome Mobile", r"Android.*Chrome/"),
        ("Chrome", "Chrome/"),
        ("Mobile Safari", r"(?:iPhone|iPad|iPod).*Version/"),
        ("Safari", r"Version/"),
        ("IE", r"(?:MSIE |Trident/.*rv:)"),
        ("curl", "curl/"),
        ("Wget", "[Ww]get/"),
        ("Python Requests", "python-requests/"),
        ("Go-http-client", "Go-http-client/"),
        ("okhttp", "okhttp/"),
        ("Apache-HttpClient", "Apache-HttpClient/"),
        ("PostmanRuntime", "PostmanRuntime/"),
        ("kube-probe", "kube-probe/"),
    )
]
_SYSTEMS: Final = [
    (name, Regex(pattern))
    for name, pattern in (
        ("Android", r"Android (?P<version>\d+(?:\.\d+){0,2})"),
        ("iOS", r"(?:iPhone|iPad|iPod).*OS (?P<version>\d+(?:_\d+){0,2})"),
        ("Mac OS X", r"Mac OS X (?P<version>\d+(?:[._]\d+){0,2})"),
        ("Windows", r"Windows NT (?P<version>\d+\.\d+)"),
        ("Chrome OS", r"CrOS \w+ (?P<version>\d+(?:\.\d+){0,2})"),
        ("Ubuntu", "Ubuntu"),
        ("Linux", "Linux"),
    )
]
_WINDOWS: Final = {"10.0": "10", "6.3": "8.1", "6.2": "8", "6.1": "7", "6.0": "Vista", "5.1": "XP"}


@declare(AGENTS, "UserAgent", ("value", STRING))
def user_agent(value: str) -> dict[str, Value]:
    name, version = _first(_PROGRAMS, value)
    system, system_version = _first(_SYSTEMS, value)
    result = {
        "user_agent.name": name,
        "user_agent.version": version,
        "user_agent.original": value,
        "os.name": system,
    }
    if system == "Windows":
        system_version = _WINDOWS.get(system_version, system_version)
    return {**result, "os.version": system_version.replace("_", ".")} if system_version else result


def _first(known: list[tuple[str, Regex]], text: str) -> tuple[str, str]:
    for name, regex in known:
        found = regex.named_groups(text)
        if found is not None:
            return name, found.get("version") or ""
    return "Other", ""
