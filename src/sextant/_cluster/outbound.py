"""A cluster's saved variables: proxy, CAs, allowed hosts, pod network, etcd's tuning. They hold whoever starts it.

A variable that is set replaces the saved value, an empty one clears it, and one that is not set leaves it.
"""

import asyncio
import os
from collections.abc import MutableMapping
from typing import Literal

import msgspec

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.reporting import report_progress, report_warning
from sextant._shared.foundation.secrets import MASK, split_login
from sextant._shared.wire.http.host_guard import ALLOWED_HOSTS_VARIABLE
from sextant._shared.wire.http.pool import Origin, dial
from sextant._shared.wire.http.proxies import PROXY_VARIABLES, Route
from sextant._shared.wire.pod_network import POD_NETWORK_VARIABLE
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.trust import DIRECTORIES_VARIABLE, FILE_VARIABLE, bundle_file, certificates_in, names_roots

FILE_NAME = "outbound.json"
PROBE_SECONDS = 5.0
_NO_PROXY = "NO_PROXY"
_CA_VARIABLES = (FILE_VARIABLE, DIRECTORIES_VARIABLE)
_SETTINGS = (
    *(ALLOWED_HOSTS_VARIABLE, "ETCD_HEARTBEAT_INTERVAL", "ETCD_ELECTION_TIMEOUT", "ETCD_SNAPSHOT_COUNT"),
    *("ETCD_QUOTA_BACKEND_BYTES", "ETCD_LOG_LEVEL", "ETCD_UNSUPPORTED_ARCH", POD_NETWORK_VARIABLE),
)
_VARIABLES = (*PROXY_VARIABLES, _NO_PROXY, *_CA_VARIABLES, *_SETTINGS)
_PROXY_FORMS = "use http://, https:// or socks5://[USER:PASSWORD@]HOST[:PORT], and percent-encode the password"
_OWN_NAMES = ("localhost", ".localhost", "127.0.0.1", "::1", ".svc", ".cluster.local")


class _Saved(msgspec.Struct):
    version: Literal[1]
    variables: dict[str, str]


def load(layout: Layout) -> dict[str, str]:
    """Return the saved variables, by their names in upper case."""
    file = layout.root / FILE_NAME
    if (content := presence.read_settings(file)) is None:
        return {}
    try:
        saved = msgspec.json.decode(content, type=_Saved)
    except msgspec.DecodeError as error:
        raise SextantError(f"{file}: {error}: delete it, and set the proxy and CA variables again") from error
    return {name: value for name, value in saved.variables.items() if name in _VARIABLES}


def effective(layout: Layout) -> dict[str, str]:
    """Return the saved variables, overridden by those of this process. An unusable proxy does not replace one."""
    saved = load(layout)
    given = {name: value for name, value in _given().items() if name not in saved or _is_usable(name, value)}
    return {name: value for name, value in (saved | given).items() if value}


def save(layout: Layout) -> None:
    """Save the effective variables in a file that only its owner reads. Report what may surprise, but no password."""
    saved, given = load(layout), _given()
    for name in PROXY_VARIABLES:
        if not _is_usable(name, given.get(name, "")):
            report_warning(f"{name}={_redacted(given.pop(name))} is not saved: {_PROXY_FORMS}")
    variables = {name: value for name, value in (saved | given).items() if value}
    if variables != saved:
        layout.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomic(layout.root / FILE_NAME, msgspec.json.encode(_Saved(1, variables)), 0o600)
    for name in saved.keys() - variables.keys():
        report_progress(f"cleared the cluster's {name}")
    for name, value in variables.items():
        if name not in given:
            report_progress(f"using the saved {name}={_redacted(value)}; an empty value clears it")
        elif name in (*PROXY_VARIABLES, *_SETTINGS) and value != saved.get(name):
            report_progress(f"saved {name}={_redacted(value)} with the cluster")
        if name in _CA_VARIABLES and not certificates_in(*_paths(name, value)):
            report_warning(f"{name}={value} holds no readable certificate in PEM format")


def export(layout: Layout, settings: ClusterSettings) -> None:
    """Set the effective variables in this process, and so in its children. The cluster itself bypasses the proxy."""
    variables = effective(layout)
    if any(name in variables for name in PROXY_VARIABLES) and variables.get(_NO_PROXY) != "*":
        ranges = (settings.cluster_cidr, settings.pod_cidr, settings.service_cidr)
        node = (settings.effective_node_name, settings.node_ip, settings.advertise_address)
        entries = (*variables.get(_NO_PROXY, "").split(","), *_OWN_NAMES, *ranges, *node)
        variables[_NO_PROXY] = ",".join(dict.fromkeys(filter(None, map(str.strip, entries))))
    for name in _VARIABLES:
        for spelling in _spellings(name):
            if name in variables:
                os.environ[spelling] = variables[name]
            else:
                os.environ.pop(spelling, None)


def drop_saved(environment: MutableMapping[str, str]) -> None:
    """Remove the variables that ``save`` has kept, so that they do not override what is saved later."""
    for name in _VARIABLES:
        for spelling in _spellings(name):
            if _is_usable(name, environment.get(spelling, "")):
                environment.pop(spelling, None)


def export_for_builds(layout: Layout, settings: ClusterSettings) -> None:
    """Like ``export``, and make pip and git, which have variables of their own, trust the same CAs."""
    export(layout, settings)
    unset = [name for name in ("PIP_CERT", "GIT_SSL_CAINFO") if not os.environ.get(name)]
    if unset and names_roots(os.environ) and (bundle := bundle_file(os.environ)):
        os.environ.update(dict.fromkeys(unset, str(bundle)))


async def probe_proxies(layout: Layout) -> list[tuple[str, str, str]]:
    """Connect to each saved proxy. Return its variable, its URL without the login, and the failure or ""."""
    urls = {name: url for name, url in load(layout).items() if name in PROXY_VARIABLES}
    failures = await asyncio.gather(*map(_probe, urls.values()))
    return [(name, _redacted(url), failure) for (name, url), failure in zip(urls.items(), failures, strict=True)]


class _HangUp(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        asyncio.get_running_loop().call_soon(transport.close)


async def _probe(url: str) -> str:
    """Return why a proxy takes no connection, or "". No request is sent, so its login is not tested."""
    try:
        proxy = Route.through(url, Origin("", 0, "", "", is_tls=True)).proxy
        assert proxy is not None
        async with asyncio.timeout(PROBE_SECONDS):
            await dial(proxy, ClientTLS().context() if proxy.is_tls else None, None, _HangUp)
    except TimeoutError:
        return f"no answer within {PROBE_SECONDS:.0f} s"
    except (OSError, ValueError) as error:
        return os.strerror(error.errno) if isinstance(error, ConnectionError) and error.errno else one_sentence(error)
    return ""


def _given() -> dict[str, str]:
    """Return the variables that are set. As in Go, upper case wins unless it is empty. Paths become absolute."""
    given = {}
    for name in _VARIABLES:
        if values := [os.environ[spelling].strip() for spelling in _spellings(name) if spelling in os.environ]:
            given[name] = next(filter(None, values), "")
    for name in _CA_VARIABLES & given.keys():
        given[name] = ":".join(map(os.path.abspath, _paths(name, given[name])))
    return given


def _spellings(name: str) -> tuple[str, ...]:
    return (name,) if name in (*_CA_VARIABLES, *_SETTINGS) else (name, name.lower())


def _paths(name: str, value: str) -> list[str]:
    return list(filter(None, value.split(":") if name == DIRECTORIES_VARIABLE else [value]))


def _is_usable(name: str, value: str) -> bool:
    try:
        if value and name in PROXY_VARIABLES:
            Route.through(value, Origin("", 0, "", "", is_tls=True))
    except ValueError:
        return False
    return True


def _redacted(value: str) -> str:
    scheme, login, rest = split_login(value)
    return f"{scheme}{MASK}@{rest}" if login else value
