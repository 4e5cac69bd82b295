"""The ways in which clients write a value, a body, a header or a parameter."""

import json
from typing import Any
from urllib.parse import urlencode

from msgspec import inspect

JSON_TYPE = "application/json"
VERSIONS = [*(f"1.{minor}" for minor in range(24, 45)), "1.23", "1.46", "1.41.0", "1.041"]
BOOLEANS = ["True", "TRUE", "False", "t", "f", "yes", "No", "on", "off", "None", "null", "", " 0", "0.0", "2"]
NUMBERS = ["1.0", "1e0", "+1", "01", " 1", "", "-1", "null", "None", "all", "1s"]
SECONDS = ["30.0", "+30", "030", "", "null", "30s"]
TIMES = ["1.0", "1.5", "1.", "+1", "-1", "1e3", "0", "", "0.0", "1000.123456789012", "10m", "2001-01-01T00:00:00Z"]
"""All are long ago."""
UNTIL = [
    *(
        "24h",
        "1.5h",
        "24H",
        "1d",
        "-24h",
        "+24h",
        "90000000ms",
        "0",
        "1",
        "1.5",
        "4000000000",
        "4000000000.5",
        "",
        " 1",
    ),
    *("2001-01-01", "2101-01-01", "2101-01-01Z", "2101-01-01+01:00", "2101-01-01T10", "2101-01-01T10:00"),
    *("2101-01-01T10:00:00", "2101-01-01T10:00:00Z", "2101-01-01T10:00:00.000Z", "2101-01-01T10:00:00.123456789+01:00"),
    *("2101-01-01 10:00:00", "2101-01-01T10:00:00+0100", "2101-01-01t10:00:00z", "21010101", "2101-1-1"),
]
PARAMETERS = {
    "attach": {"stdout": BOOLEANS, "stderr": BOOLEANS, "logs": BOOLEANS, "detachKeys": ["", "CTRL-A", "ctrl-A", "a,b"]},
    "archive_put": {"noOverwriteDirNonDir": BOOLEANS, "copyUIDGID": BOOLEANS},
    "container_create": {"platform": ["", "linux", "Linux/AMD64", "linux/x86_64", "amd64", "null"]},
    "container_inspect": {"size": ["False", "", "None", "no"]},
    "container_kill": {"signal": ["kill", "sigkill", "Kill", "09", "+9", "9.0", " 9", "0"]},
    "container_list": {"all": BOOLEANS, "limit": NUMBERS, "since": ["", "@@-c0"], "before": ["", "@@-c1"]},
    "container_remove": {"force": BOOLEANS, "v": BOOLEANS, "link": ["False", "", "None"]},
    "container_restart": {"t": SECONDS, "signal": ["", "term"]},
    "container_stop": {"t": SECONDS, "signal": ["", "term", "15"]},
    "event_list": {"since": TIMES, "until": [one for one in TIMES if one not in ("", "-1")]},
    "image_commit": {"pause": ["False", "", "None"], "tag": ["", "latest"], "author": ["", "é <a@b>"]},
    "image_list": {"all": ["False", ""], "filter": ["", "*-i0"], "digests": BOOLEANS},
    "image_pull": {"tag": ["", "latest"], "platform": ["", "linux", "Linux/AMD64"]},
    "image_remove": {"force": BOOLEANS, "noprune": BOOLEANS},
    "image_tag": {"tag": ["", "Latest", "null"], "force": BOOLEANS},
    "logs": {"stdout": BOOLEANS, "timestamps": BOOLEANS, "tail": NUMBERS, "since": TIMES, "until": TIMES},
    "network_inspect": {"verbose": BOOLEANS, "scope": ["", "local", "Local"]},
    "volume_remove": {"force": BOOLEANS},
}
TRUTHS = ["true", "True", "1", "0", "False", "yes", ""]
FILTERS = {
    "container_list": {
        "label": (),
        "status": ["created", "Running", ""],
        "exited": ["0", "03", "+3", "3.0", ""],
        "name": ["c0", "/@@-c0", "^/@@", "^@@", "C0", ""],
        "health": ["none", "Healthy", ""],
        "is-task": TRUTHS,
        "expose": ["8080", "8080/TCP", "8000-9000/tcp", ""],
    },
    "image_list": {"label": (), "dangling": TRUTHS, "reference": ["@@-i0", "@@-i0:latest", ""], "until": UNTIL},
    "network_list": {"label": (), "dangling": TRUTHS, "type": ["custom", "Custom", ""], "scope": ["local", ""]},
    "volume_list": {"label": (), "dangling": TRUTHS, "driver": ["local", "Local", ""], "name": ["v0", ""]},
}
HEADERS = {
    "media type in capitals": {"CONTENT-TYPE": "Application/JSON"},
    "character set": {"content-type": "application/json;charset=UTF-8"},
    "final semicolon": {"content-type": "application/json;"},
    "empty media type": {"Content-Type": ""},
    "media type of a form": {"Content-Type": "application/x-www-form-urlencoded"},
    "another host": {"Host": "localhost:2375"},
    "accepts text": {"Accept": "text/plain", "Accept-Encoding": "gzip", "Connection": "Close"},
}
LOGINS = {
    "empty": "",
    "null": "null",
    "no fields": "{}",
    "null fields": '{"username": null, "password": null, "email": null, "serveraddress": null}',
    "other case": '{"Username": "", "PASSWORD": "", "ServerAddress": ""}',
    "wrong type": '{"username": 1}',
}
FRAMINGS = {
    "null body": lambda _text: b"null",
    "empty body": lambda _text: b"",
    "blank body": lambda _text: b" \n",
    "empty object": lambda _text: b"{}",
    "empty list": lambda _text: b"[]",
    "final newline": lambda text: text + b"\r\n",
    "surplus brace": lambda text: text + b"}",
    "two documents": lambda text: text + text,
    "byte order mark": lambda text: b"\xef\xbb\xbf" + text,
    "JSON in a string": lambda text: json.dumps(text.decode()).encode(),
    "half a surrogate pair": lambda text: text.replace(b'"sequence"', rb'"half": "\ud83d", "sequence"'),
    "Latin-1": lambda text: text.replace(b'"sequence"', b'"latin": "\xe9", "sequence"'),
    "huge unknown number": lambda text: text.replace(b"{", b'{"Unknown": 1e999, ', 1) if len(text) > 2 else text,
    "chunked": lambda text: iter([text[:1], text[1:]]),
    "chunked empty body": lambda _text: iter([]),
}
UPDATABLE = {"Memory", "MemorySwap", "MemoryReservation", "CpuShares", "CpuPeriod", "CpuQuota", "NanoCpus"}
UPDATABLE |= {"CpusetCpus", "CpusetMems", "PidsLimit", "RestartPolicy", "BlkioWeight", "KernelMemory"}
MAC_ADDRESS = "02:42:ac:11:65:43"
DEPRECATED = {
    "container_create": {
        "limits beside the config": {"Memory": 64 << 20, "CpuShares": 512, "MemorySwap": -1},
        "host config beside the config": {"HostConfig": None, "ShmSize": 1 << 20, "Dns": ["192.0.2.1"]},
        "Cpuset": {"Cpuset": "0"},
        "MacAddress": {"MacAddress": MAC_ADDRESS},
        "KernelMemory": {"HostConfig": {"KernelMemory": 64 << 20}},
        "removed fields": {"PortSpecs": None, "VolumeDriver": "", "HostConfig": {"LxcConf": [], "DiskQuota": 0}},
        "Capabilities": {"HostConfig": {"Capabilities": None}},
        "old security option": {"HostConfig": {"SecurityOpt": ["no-new-privileges:true", "seccomp:unconfined"]}},
        "default network": {"HostConfig": {"NetworkMode": "default"}},
        "ports without a protocol": {"ExposedPorts": {"81": {}}, "HostConfig": {"PortBindings": {"81": None}}},
        "protocol in capitals": {"ExposedPorts": {"81/TCP": {}}},
        "newer fields": {"HostConfig": {"Annotations": {"a": "b"}, "ConsoleSize": [24, 80]}},
        "capability as text": {"HostConfig": {"CapDrop": "mknod"}},
    },
    "container_update": {"KernelMemory": {"KernelMemory": 64 << 20}, "whole host config": {"Binds": ["/a:/b"]}},
    "exec_create": {"Detach": {"Detach": True, "Container": "other"}, "ConsoleSize": {"ConsoleSize": [24, 80]}},
    "exec_start": {"Tty": {"Tty": False, "ConsoleSize": None}},
    "network_create": {
        "CheckDuplicate": {"CheckDuplicate": True},
        "default driver": {"IPAM": {"Driver": "default", "Config": [], "Options": {}}},
        "Scope": {"Scope": "local", "ConfigFrom": {"Network": ""}},
    },
    "network_connect": {"inspected endpoint": {"EndpointConfig": {"IPAddress": "", "IPPrefixLen": 0, "NetworkID": ""}}},
}
_ZEROS = {inspect.StrType: "", inspect.IntType: 0, inspect.BoolType: False, inspect.ListType: []}


def empty_values(kind: inspect.Type) -> dict[str, Any]:
    """Return what stands for "nothing" in a field. PHP and Lua write an empty map as a list, and the reverse."""
    zero = _ZEROS.get(type(kind), {})
    values = {"null": None, "zero": zero, "empty text": ""}
    if isinstance(zero, list):
        values |= {"empty map": {}, "list of null": [None]}
    elif isinstance(zero, dict):
        values |= {"empty list": []}
    elif not isinstance(zero, str):
        values |= {"zero as float": 0.0}
    return values


def others_of(value: Any) -> dict[str, Any]:
    """Return a value in the other types that a client may have it in."""
    others: dict[str, Any] = {"null": None}
    if isinstance(value, bool):
        others |= {"as text": json.dumps(value), "as number": int(value)}
    elif isinstance(value, int):
        others |= {"as float": float(value), "as text": str(value), "as duration": f"{value}ns", "negative": -1}
    elif isinstance(value, str):
        others |= {"empty": "", "as list": [value]} | ({"as number": int(value)} if value.isdigit() else {})
        others |= {"in capitals": value.upper()} if "@@" not in value else {}
    elif isinstance(value, list):
        others |= {"empty": [], "as its item": value[0] if value else None, "twice": value * 2}
    elif isinstance(value, dict):
        others |= {"empty": {}, "as list": list(value)}
    return others


def framed(framing: str, body: dict) -> tuple[Any, str]:
    """Return the bytes or chunks of a body, and its media type."""
    if framing == "form":
        texts = {key: value if isinstance(value, str) else json.dumps(value) for key, value in body.items()}
        return urlencode(texts).encode(), "application/x-www-form-urlencoded"
    return FRAMINGS[framing](json.dumps(body).encode()), JSON_TYPE
