"""What isolates a service under either backend: the labels of its networks, and the protections that Sextant lacks."""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.kinds.claim_names import object_name
from sextant._shared.kube.kinds.docker_annotations import NETWORK_LABEL, SHARED_NETWORK

_WITHOUT_SANDBOX = {
    "runtime": r"|runc|crun|nvidia|amd|habana|io\.containerd\.runc\.v[12]",
    "isolation": "|default|process",
    "userns_mode": "|host|keep-id.*",
}
"""By key, the values that ask for no more isolation than every container has."""
_ICC = "com.docker.network.bridge.enable_icc"
_SELINUX = Path("/sys/fs/selinux/enforce")
_APPARMOR = Path("/sys/module/apparmor/parameters/enabled")


def shared_keys(document: JSONMapping, section: str) -> set[str]:
    """Return the ``networks`` or ``volumes`` that other projects may use too: external ones, and those with a name."""
    return {
        key
        for key, definition in document.get(section, {}).items()
        if definition.get("external") or definition.get("name") not in (None, f"{document['name']}_{key}")
    }


def network_labels(document: JSONMapping, keys: Iterable[str], value: str = SHARED_NETWORK) -> dict[str, str]:
    """Return the labels of the networks ``keys``. Another project can join any of them as an external one."""
    names = (document["networks"][key]["name"] for key in keys)
    return {NETWORK_LABEL + object_name(name): value for name in names}


def split_security_option(text: str) -> tuple[str, str]:
    kind, _, value = text.partition("=" if "=" in text else ":")
    return kind, value


def has_apparmor() -> bool:
    return presence.exists(_APPARMOR) and _APPARMOR.read_bytes().startswith(b"Y")


def impossible_protections(service: JSONMapping, document: JSONMapping) -> Iterator[str]:
    """Yield the settings by which Docker would isolate a service on this machine, and which Sextant lacks."""
    for key, pattern in _WITHOUT_SANDBOX.items():
        if not re.fullmatch(pattern, service.get(key, "")):
            yield f"{key} {service[key]}"
    for text in service.get("security_opt", ()):
        kind, value = split_security_option(text)
        if kind == "label" and value != "disable" and presence.exists(_SELINUX):
            yield f"security_opt {text}"
    for key in service.get("networks", ()):
        network = document["networks"][key]
        if network.get("driver_opts", {}).get(_ICC, "").lower() in ("0", "f", "false"):
            yield f"enable_icc false of the network {key}"
        if network.get("driver") in ("none", "null"):
            yield f"the driver {network['driver']} of the network {key}"


def describe_unprotected(key: str, settings: list[str]) -> str:
    return f"service {key} is not started, as it would lack the isolation of {', '.join(settings)}"
