"""Finds the settings for pulls that Docker's ``daemon.json`` has and Sextant lacks, and offers to import them.

Pulls never read that file, so that a change of Docker's settings does not change Sextant's unasked.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import msgspec

from sextant._cluster.doctor import fixes
from sextant._cluster.doctor.findings import Finding
from sextant._cluster.doctor.fixes import Fix
from sextant._shared.images.oci.reference import DEFAULT_HOST
from sextant._shared.images.remote.hosts import is_configured

_PROXY_VARIABLES = {"http-proxy": "HTTP_PROXY", "https-proxy": "HTTPS_PROXY", "no-proxy": "NO_PROXY"}


class _DaemonConfig(msgspec.Struct, rename="kebab"):
    registry_mirrors: list[str] | None = None
    insecure_registries: list[str] | None = None
    proxies: dict[str, str] | None = None


def check_docker_settings() -> Iterator[Finding]:
    """Yield a finding for each kind of setting that the machine's Docker, or the user's rootless one, has."""
    own = Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"))  # noqa: PTH111 - never raises
    for file in (fixes.ROOT / "etc/docker/daemon.json", own / "docker/daemon.json"):
        try:
            config = msgspec.json.decode(file.read_text("utf-8-sig").strip() or "{}", type=_DaemonConfig)
        except FileNotFoundError, NotADirectoryError:
            continue
        except (OSError, ValueError, msgspec.DecodeError) as error:
            yield _unused("docker settings", str(file), f"its mirrors and proxies are unknown: {error}")
            continue
        insecure = [name.rpartition("://")[2].rstrip("/") for name in config.insecure_registries or ()]
        if config.registry_mirrors:
            yield _mirrors(config.registry_mirrors, insecure)
        yield from map(_insecure_registry, insecure)
        if config.proxies:
            yield _proxies(config.proxies, file)


def _mirrors(urls: list[str], insecure: list[str]) -> Finding:
    lines = []
    for url in urls:
        lines += [f"[host.{json.dumps(url)}]", 'capabilities = ["pull", "resolve"]']
        if url.rpartition("://")[2].partition("/")[0] in insecure:
            lines.append("skip_verify = true")
    cost = "the mirrors then decide which image a tag of Docker Hub means, as they do for Docker"
    return _importable("docker mirrors", ", ".join(urls), DEFAULT_HOST, lines, cost)


def _insecure_registry(host: str) -> Finding:
    if "/" in host or not host.strip("."):
        return _unused("docker insecure registry", host, "only hosts can be imported: list them in daemon.json")
    lines = [f"server = {json.dumps(f'http://{host}')}", "skip_verify = true"]
    cost = f"{host} is then reached without a check of its certificate, or over plain HTTP, as by Docker"
    return _importable("docker insecure registry", host, host, lines, cost)


def _importable(name: str, value: str, registry: str, lines: list[str], cost: str) -> Finding:
    directories = [fixes.ROOT / "etc/containerd/certs.d", fixes.ROOT / "etc/docker/certs.d"]
    if is_configured(registry, [directory for directory in directories if os.access(directory, os.X_OK)]):
        return Finding(name, True, f"certs.d has its own settings for {registry}", is_optional=True)
    file = directories[-1] / registry / "hosts.toml"
    fix = Fix(f"Import Docker's settings for {registry}", fixes.write_file(file, *lines), cost)
    return _unused(name, value, f"pulls read them from {file}, which --fix writes", fix)


def _proxies(proxies: dict[str, str], file: Path) -> Finding:
    """Name the variables, but not the proxies, whose URLs may hold passwords."""
    wanted = [variable for key, variable in _PROXY_VARIABLES.items() if proxies.get(key)]
    unset = [variable for variable in wanted if not (os.environ.get(variable) or os.environ.get(variable.lower()))]
    if not unset:
        return Finding("docker proxies", True, "the environment has its own", is_optional=True)
    exports = "; ".join(
        f"""export {variable}="$(jq -r '.proxies["{key}"]' {file})\""""
        for key, variable in _PROXY_VARIABLES.items()
        if variable in unset
    )
    return _unused("docker proxies", str(file), f"before 'sextant up' or 'test', run: {exports}")


def _unused(name: str, value: str, remedy: str, fix: Fix | None = None) -> Finding:
    return Finding(name, False, value, remedy, is_optional=True, failure="not used", fix=fix)
