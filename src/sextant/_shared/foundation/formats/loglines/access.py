"""The request that a line of an access log reports."""

import re

_METHOD = r"(?P<method>GET|POST|PUT|PATCH|DELETE|HEAD|OPTIONS)"
_ORIGIN = r"(?:https?://[^/\s]++(?=/))?"
_PATH = r'(?P<path>/[^\s"]*)'
_STATUS = r"(?P<status>[1-5]\d\d)"
_FORMS = (
    # "GET /cart HTTP/1.1" 200
    rf'"(?P<method>[A-Z]{{3,7}}) {_ORIGIN}(?P<path>\S++) HTTP/[\d.]++" (?P<status>\d{{3}})\b',
    # GET /cart 200 3.1 ms
    rf'{_METHOD} {_ORIGIN}{_PATH}(?: HTTP/[\d.]+)?"?(?: from \S+)?[ =>:|(-]+(?:status[=: ]+)?{_STATUS}\b(?!\.\d| ?ms)',
    # [GIN] | 200 | 1ms | 10.0.0.1 | GET "/cart"
    rf'(?:^|[ |]){_STATUS} (?:\|[^|]*\|[^|]*\| *)?{_METHOD} +"?{_PATH}',
    # [200]: GET /cart
    rf"\[{_STATUS}\]:? {_METHOD} {_PATH}",
    # method=GET path=/cart status=200
    rf'^(?=.*\bmethod="?{_METHOD})(?=.*\b(?:path|uri|url)="?{_PATH}).*\bstatus(?:_?code)?={_STATUS}\b',
    # Completed 200 OK in 3ms
    rf"Completed {_STATUS} [A-Z][\w ]+ in \d(?P<method>)(?P<path>)",
)
_PATTERNS = [re.compile(form) for form in _FORMS]


def request_in(line: str) -> tuple[str, str, int] | None:
    """Return the method, the path without its query, and the status. Rails states only the status."""
    if "/" in line or "Completed" in line:
        for pattern in _PATTERNS:
            if match := pattern.search(line):
                return match["method"], match["path"].partition("?")[0], int(match["status"])
    return None
