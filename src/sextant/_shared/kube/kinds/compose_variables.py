"""Keeps the values of a Compose service's variables in a Secret, since the role ``view`` may read its workload.

The format is in docs/format/dev.md.
"""

import base64
import re
from collections.abc import Collection

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject

_SECRET_SUFFIX = "-compose-variables"  # noqa: S105 - part of a name
_CARRIER_PREFIX = "SEXTANT_VALUE_OF_"
_EXTENDED = ("JAVA_TOOL_OPTIONS", "NODE_OPTIONS", "PYTHONPATH")
"""Auto-instrumentation adds to these, so each needs a ``value``. That refers to a further variable, its carrier."""
_SHOWN = ("OTEL_EXPORTER_OTLP_PROTOCOL", "OTEL_RESOURCE_ATTRIBUTES")
"""Auto-instrumentation reads these."""
_USABLE_KEY = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,252}")


def secret_name(workload: str) -> str:
    return workload + _SECRET_SUFFIX


def conceal(container: JSONObject, names: Collection[str], secret: str) -> dict[str, str]:
    """Make the container take the variables ``names`` from the Secret ``secret``, and return that one's ``data``."""
    data = {}
    entries = []
    for position, entry in enumerate(container.get("env") or ()):
        name = entry["name"]
        if name not in names or name in _SHOWN or not entry.get("value"):
            entries.append(entry)
            continue
        key = name if _USABLE_KEY.fullmatch(name) else str(position)
        data[key] = base64.b64encode(entry["value"].replace("$$", "$").encode()).decode()
        source = {"valueFrom": {"secretKeyRef": {"name": secret, "key": key}}}
        if name in _EXTENDED:
            carrier = _CARRIER_PREFIX + name
            entries += [{"name": carrier} | source, {"name": name, "value": f"$({carrier})"}]
        else:
            entries.append({"name": name} | source)
    if data:
        container["env"] = entries
    return data


def concealing_secret(container: JSONMapping) -> str:
    """Return the name of the Secret to which ``conceal`` has moved a container's values, or ""."""
    names = (_reference(entry).get("name", "") for entry in container.get("env") or ())
    return next((name for name in names if name.endswith(_SECRET_SUFFIX)), "")


def reveal(container: JSONObject, data: JSONMapping) -> None:
    """Undo ``conceal`` with the Secret's ``data``. A variable whose key is missing stays as it is."""
    secret = concealing_secret(container)
    carried: dict[str, str] = {}
    entries = []
    for entry in container.get("env") or ():
        name = entry["name"]
        reference = _reference(entry)
        if reference.get("name") == secret and reference["key"] in data:
            value = base64.b64decode(data[reference["key"]]).decode(errors="replace").replace("$", "$$")
            if name.startswith(_CARRIER_PREFIX):
                carried[name.removeprefix(_CARRIER_PREFIX)] = value
            else:
                entries.append({"name": name, "value": value})
        elif name in carried and "value" in entry:
            entries.append(entry | {"value": entry["value"].replace(f"$({_CARRIER_PREFIX}{name})", carried[name])})
        else:
            entries.append(entry)
    if secret:
        container["env"] = entries


def _reference(entry: JSONMapping) -> JSONMapping:
    return (entry.get("valueFrom") or {}).get("secretKeyRef") or {}
