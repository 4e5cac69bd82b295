"""Replaces what an engine makes up, such as IDs, times and addresses, by symbols that are the same on both engines."""

import json
import re
from typing import Any

PATTERNS = [
    (re.compile(pattern), symbol)
    for pattern, symbol in {
        r"(?<![0-9a-f])[0-9a-f]{64}\b": "<id>",
        r"\b[0-9a-f]{12}\b": "<short id>",
        r"\b2\d{3}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)": "<time>",
        r"\b([0-9a-f]{2}:){5}[0-9a-f]{2}\b": "<mac>",
        r"\b(172\.\d+|192\.168|10\.(?!213\.)\d+)\.\d+\.\d+\b": "<address>",
        r"(?<=volume is in use - ).*": "<containers in any order>",
        r"\b10\.213\.\d+\.[1-9]\b": "<address>",  # picked by the engine, in a subnet of the tester
        r"tini \(\d+\)": "tini (<pid>)",
        r"Less than a second|About a minute|\d+ (seconds?|minutes)": "<duration>",
    }.items()
]
ONLY_PRESENCE = {"Pid", "Created", "Size", "VirtualSize", "SandboxKey"}
UNORDERED = {
    *("Mounts", "Ports", "Volumes", "RepoTags", "ExecIDs", "MaskedPaths"),
    *("ContainersDeleted", "NetworksDeleted", "VolumesDeleted"),
}
FIRST_RANDOM_PORT = 30000


def in_order(items: list) -> list:
    def key(item: Any) -> str:
        names = ("Destination", "Name", "RepoTags", "PrivatePort")
        leading = [item.get(name) for name in names] if isinstance(item, dict) else []
        return json.dumps([leading, item], sort_keys=True)

    return sorted(items, key=key)


class Symbols:
    """An ID that a reply has introduced keeps its identity: ``<id 1>``, ``<id 2>`` and so on."""

    def __init__(self, prefix: str, number: int, data_directory: str) -> None:
        self.values = {"@@": prefix}
        self.number = str(number)
        self.data_paths = re.compile(re.escape(data_directory) + r"[^\s:\"]*")

    def learn(self, identifier: str) -> str:
        digits = identifier.removeprefix("sha256:")
        count = len(self.values) // 2 + 1
        self.values[f"<id {count}>"] = digits
        self.values[f"<short id {count}>"] = digits[:12]
        return f"<id {count}>"

    def expand(self, value: Any) -> Any:
        """Turn a part of a step into what is sent."""
        if isinstance(value, bytes):
            return value
        text = json.dumps(value).replace("##", self.number)
        for symbol, meaning in self.values.items():
            text = text.replace(symbol, meaning)
        return json.loads(text)

    def abstract(self, value: Any, key: str = "") -> Any:
        """Turn a part of a reply into what is compared."""
        if isinstance(value, dict):
            return {self.abstract(name): self.abstract(inner, name) for name, inner in value.items()}
        if isinstance(value, list):
            items = [self.abstract(item) for item in value]
            return in_order(items) if key in UNORDERED else items
        if value and key in ONLY_PRESENCE:
            return f"<{type(value).__name__}>"
        if value and key in ("HostPort", "PublicPort") and int(value) >= FIRST_RANDOM_PORT:
            return "<port>"
        return self._in_text(value) if isinstance(value, str) else value

    def _in_text(self, text: str) -> str:
        text = self.data_paths.sub("<data>", text)
        for symbol, meaning in self.values.items():
            text = text.replace(meaning, symbol)
        if not text.isalpha():
            for pattern, symbol in PATTERNS:
                text = pattern.sub(symbol, text)
        return text
