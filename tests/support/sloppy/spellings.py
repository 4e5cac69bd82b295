"""The other ways in which clients spell values, types, bodies, headers and parameters."""

from orjson import Fragment

from tests.support.validation_mutations import REMOVE

TIMES = [
    *(f"2020-01-02T03:04:05{end}" for end in ("Z", ".1Z", ".123Z", ".123456Z", ".123456789Z", ",123456Z", ".000000Z")),
    *(f"2020-01-02T03:04:05{end}" for end in ("+00:00", "-00:00", "+05:30", ".123+01:00", ".999999-08:00")),
    *(f"2020-01-02T03:04:05{end}" for end in ("", "z", ".123456z", ".Z", "+0100", "+01", ".123456", "+24:00", "Z ")),
    *("2020-01-02t03:04:05Z", "2020-01-02 03:04:05Z", "2020-01-02T3:04:05Z", "2020-01-02T03:04Z", "2020-01-02"),
    *("2020-1-2T03:04:05Z", "2016-12-31T23:59:60Z", "0001-01-01T00:00:00Z", "0001-01-01T00:00:00.000000Z"),
    *("1970-01-01T00:00:00Z", "1969-12-31T23:59:59.500000Z", "9999-12-31T23:59:59.999999Z", "", "null", 1577934245),
]
QUANTITIES = [
    *(1, 1.0, 0.5, 1e3, 1e-7, Fragment("1E3"), Fragment("1.50"), True),
    *("1.0", "1.", ".5", "0.50", "+1", "01", "1000m", "1e3", "1E3", "1e+3", "1e-3", "1.5Gi", "1024Mi", "0.5Ki", "0Gi"),
    *("1K", "1gi", "1GB", "1 Gi", " 1Gi", "1Gi ", "1Gi\n", "1,5", "", "m", "Gi", ".", "+", "null", "0.0001"),
]
DURATIONS = ["90s", "1m30s", "1.5m", "0", "90", "1d", "1H", "+5s", "5 s", "PT5S", ""]
BYTES = ["YQ", "YQ==\n", "YW\r\nJj", "YR==", "-_-_", "YQ== ", "YQ===", "", [97, 98], []]
EMPTY = [None, "", {}, [], [None], 0, False]
BODIES = [b"", b" \n", b"null", b"{}", b"[]", b'""', b"0", b"---\n"]
"""Bodies that replace the whole request body."""
FRAMES = [
    *((before, b"") for before in (b"\xef\xbb\xbf", b"\n ", b"---\n")),
    *((b"", after) for after in (b"\r\n", b"\0", b"{}", b"\n# a comment\n")),
    (b"[", b"]"),
]
"""What comes before and after a body."""
ACCEPTS = [
    *("", "*/*", "application/*", "Application/JSON", "APPLICATION/JSON", "application/json; charset=utf-8"),
    *("application/json;q=0.9, */*;q=0.1", "text/html, application/json", "application/json,", "text/plain", "json"),
]
_BOOLEANS = ["true", "True", "TRUE", "1", "yes", "false", "False", "0", "no", "f", ""]
_NUMBERS = ["1", "01", "+1", "1.0", "1e0", " 1", "1s", "-1", "", "null"]
_COMMON = {"pretty": _BOOLEANS, "timeout": DURATIONS}
_DRY_RUN = {"dryRun": ["All", "all", "true", "", "None"]}
_WRITE = {"fieldValidation": ["Strict", "strict", "true", ""], "fieldManager": ["", "A b"], "force": _BOOLEANS}
_DELETE = {
    "gracePeriodSeconds": _NUMBERS,
    "orphanDependents": _BOOLEANS,
    "propagationPolicy": ["Background", "background", "Orphan", ""],
    "uid": ["", "another"],
    "resourceVersion": ["", "1"],
}
_READ = {
    "limit": _NUMBERS,
    "timeoutSeconds": _NUMBERS,
    "watch": ["false", "False", "0"],
    "allowWatchBookmarks": _BOOLEANS,
    "resourceVersion": ["", "0", "00", "1.0", "null"],
    "resourceVersionMatch": ["", "exact"],
    "continue": ["", "null"],
    "labelSelector": ["", " ", "a = b", "a==b,", "a in ( b , c )", "a IN (b)", "a="],
    "fieldSelector": ["", ",", "metadata.name==x", "metadata.name = x", "Metadata.Name=x", "metadata.name=x,"],
    "export": ["true"],
    "includeUninitialized": ["true"],
}


def parameters(method):
    """Return the values to try for each query parameter of a method."""
    own = {"GET": _READ, "DELETE": _DELETE | _DRY_RUN}.get(method, _WRITE | _DRY_RUN)
    return _COMMON | own


def content_types(usual):
    return [
        *(usual.upper(), usual.title(), f"{usual}; charset=utf-8", f"{usual};charset=UTF-8", f"{usual} ; a=b"),
        *(f"{usual};", f"{usual}, {usual}", "", "application/yaml", "text/plain", "application/x-www-form-urlencoded"),
        "*/*",
    ]


def api_versions(usual):
    group, _, version = usual.rpartition("/")
    older = [f"{group}/{other}".lstrip("/") for other in ("v1beta1", "v1beta2", "v1alpha1", "v1", "v2")]
    others = ["extensions/v1beta1", "v1", "apps/v1", "meta.k8s.io/v1", "example.org/v1", f"core/{version}"]
    return [*older, *others, f"/{version}", f"{group}/", "a/b/c", usual.upper(), REMOVE, None, "", 1]


def kinds(usual):
    return [usual.lower(), f"{usual}List", "Deployment", "ConfigMap", "Status", "Unknown", REMOVE, None, "", 1]


def of_scalar(value, node):
    """Return the family of a scalar's schema, and other spellings of ``value``."""
    formats = {"date-time": ("time", TIMES), "quantity": ("quantity", QUANTITIES), "byte": ("bytes", BYTES)}
    if node.get("format") in formats:
        return formats[node["format"]]
    if isinstance(value, bool):
        return "boolean", [str(value), str(value).lower(), int(value)]
    if isinstance(value, int):
        return "number", [float(value), float(value), str(value), Fragment(f"{value}e0"), value + 0.5, Fragment("-0")]
    return "text", [1, 1.0, True, [value]]
