"""The classes of requests that deadlines, limits and metrics tell apart."""

from typing import Final

from sextant._systems.kubernetes.apiserver.request.path import RequestInfo

READ_ONLY: Final = "readOnly"
MUTATING: Final = "mutating"
LONG_SUBRESOURCES: Final = frozenset({"log", "exec", "attach", "portforward", "proxy"})


def is_long_running(info: RequestInfo) -> bool:
    return info.verb in {"watch", "proxy"} or info.subresource in LONG_SUBRESOURCES


def request_kind(info: RequestInfo) -> str:
    return READ_ONLY if info.verb in {"get", "list", "watch"} else MUTATING
