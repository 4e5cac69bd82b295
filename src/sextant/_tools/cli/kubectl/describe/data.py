"""``describe`` output for ConfigMaps and Secrets. Secret values are shown only as sizes."""

import base64

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.cli.kubectl.describe.generic import head
from sextant._tools.cli.kubectl.describe.text import Lines


def describe_config_map(lines: Lines, config_map: JSONObject) -> None:
    head(lines, config_map)
    lines.put("")
    lines.put("Data\n====")
    for key, value in sorted((config_map.get("data") or {}).items()):
        lines.put(f"{key}:\n----\n{value}\n".replace("\t", "        "))
    lines.put("BinaryData\n====")
    for key, value in sorted((config_map.get("binaryData") or {}).items()):
        lines.put(f"{key}: {len(base64.b64decode(value))} bytes")


def describe_secret(lines: Lines, secret: JSONObject) -> None:
    head(lines, secret)
    lines.put("")
    lines.field("Type", secret.get("type"))
    lines.put("")
    lines.put("Data\n====")
    for key, value in sorted((secret.get("data") or {}).items()):
        lines.field(key, f"{len(base64.b64decode(value))} bytes")
