"""Translates a Compose service into Docker's model of a container. No I/O.

This is the only translation of a service's keys, and it follows the rows of ``compose_file.schema``. The result says
what the file asks for, whether or not that can be had. It refuses nothing and warns of nothing. ``compose.configs``
then fits it to the machine and to the user's approvals, and ``project.workloads`` expresses it in Kubernetes objects.
Each field remembers its keys, so that both can name a setting as the user wrote it.

The fields are those of the Engine API's ``Config``, ``HostConfig`` and ``NetworkingConfig``. Some are in a longer form
than the API's, because the hashes of running workloads depend on the order and precision that the API's form loses:

- ``Env`` is a mapping in the file's order, in which None unsets a variable.
- ``StopTimeout`` may have a fraction of a second.
- ``ExposedPorts`` is a list that may have ranges, and ``PortBindings`` a list whose entries name their ``Port``.
- ``Mounts`` has every mount, also those that become ``Binds``, with their SELinux option as ``Relabel``.
- ``Secrets`` and ``Configs`` list the files that a service mounts. The API has these only for Swarm.

Networks, volumes and other services are still named by their keys in the file.
"""

import copy
import posixpath
from dataclasses import dataclass, field
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._tools.project.compose_file.schema import RESTART_POLICIES, SERVICE_KEYS
from sextant._tools.project.compose_file.shapes import Key, Keys
from sextant._tools.project.containers.demands import holds_anyway
from sextant._tools.project.errors import DevError

ENDPOINTS = "NetworkingConfig.EndpointsConfig"
FILE_FIELDS = {"secrets": "Secrets", "configs": "Configs"}
"""The fields of mounted files, by the section of the project that defines them."""


@dataclass(slots=True)
class Fields:
    """Docker's fields for an ``entry`` of a Compose file, such as a service or one of its mounts.

    The mounts, ports, endpoints and files among a service's ``values`` are ``Fields`` in turn.
    """

    entry: JSONMapping
    table: Keys
    values: JSONObject = field(default_factory=dict)
    origins: dict[str, str] = field(default_factory=dict)
    """By each key that the entry sets, the path of its field."""

    def get(self, path: str, default: Any = None) -> Any:
        """Return the field at a dotted path, such as ``HostConfig.ShmSize``."""
        value = lookup(self.values, path)
        return default if value is None else value

    def keys_of(self, path: str) -> list[str]:
        """Return the keys that have set a field, or a part of it."""
        return [key for key, own in self.origins.items() if own == path or own.startswith(f"{path}.")]

    def lacking_keys(self) -> list[tuple[str, Any, str]]:
        """Return each key that the entry sets although it is ignored or refused, with its value and the reason."""
        found = []
        for key, row in self.table.items():
            reason = row.ignored or row.refused
            value = lookup(self.entry, key)
            if reason and value is not None and not holds_anyway(key, value):
                found.append((key, value, reason))
        return found


def lookup(entry: JSONMapping, path: str) -> Any:
    """Return the value at a dotted path, or None."""
    value: Any = entry
    for key in path.split("."):
        if not value:
            return None
        value = value.get(key)
    return value


def translate_service(entry: JSONMapping) -> Fields:
    """Return Docker's model of a loaded service."""
    if policy := lookup(entry, "deploy.restart_policy"):  # it replaces `restart`, even if it has no condition
        deploy = entry["deploy"] | {"restart_policy": {"condition": "any"} | policy}
        entry = {**entry, "deploy": deploy}
    return translate(entry, SERVICE_KEYS)


def translate(entry: JSONMapping, table: Keys) -> Fields:
    """Return the fields that the keys of ``table`` give. They share nothing with ``entry`` that could be changed."""
    fields = Fields(entry, table)
    for key, row in table.items():
        if row.field and (value := lookup(entry, key)) is not None:
            *parents, name = row.field.split(".")
            parent = fields.values
            for part in parents:
                parent = parent.setdefault(part, {})
            parent[name] = _converted(value, row)
            fields.origins[key] = row.field
    return fields


def _converted(value: Any, row: Key) -> Any:
    if row.entries and isinstance(value, dict):
        return {name: translate(entry or {}, row.entries) for name, entry in value.items()}
    if row.entries:
        return [translate(entry, row.entries) for entry in value]
    return row.convert(value) if row.convert else copy.copy(value)


def restart_policy(key: str, model: Fields) -> JSONObject:
    """Return the ``RestartPolicy`` of the service ``key``, whose name is "" if it has none.

    Raises:
        DevError: Docker has no such policy.

    """
    policy = dict(model.get("HostConfig.RestartPolicy", {"Name": "", "MaximumRetryCount": 0}))
    if policy["Name"] and policy["Name"] not in RESTART_POLICIES:
        raise DevError(f"service {key}: restart is {policy['Name']!r}, not no, always, on-failure or unless-stopped")
    return policy


def file_target(kind: str, file: Fields) -> str:
    """Return where one of a service's ``secrets`` or ``configs`` is mounted."""
    folder = "/run/secrets" if kind == "secrets" else "/"
    return str(posixpath.join(folder, file.get("Target", file.get("Name"))))


def replica_count(entry: JSONMapping) -> int:
    """Return how many containers a loaded service has."""
    replicas = lookup(entry, "deploy.replicas")
    return int(entry.get("scale", 1) if replicas is None else replicas)
