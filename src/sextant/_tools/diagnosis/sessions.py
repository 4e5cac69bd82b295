"""Recognizes in an access log that logins succeed, and yet the client is never logged in."""

import re
from collections.abc import Sequence
from itertools import takewhile

from sextant._tools.diagnosis.log_records import Record, Request
from sextant._tools.diagnosis.snapshot import LostLogins

LOGIN_PATH = re.compile(r"(?i)log[-_]?in|sign[-_]?in|/(sessions?|auth|authenticate|token)/?$")
_REDIRECTS = (301, 302, 303, 307)
_FOLLOWING = 4


def lost_logins(requests: Sequence[tuple[Request, Record]]) -> LostLogins | None:
    """Return the logins if the next request after each was turned away, on a route that has never been served.

    ``requests`` are a log's, in their order and without those for static files.
    """
    served = {request.path for request, _ in requests if request.status < 300}
    found = []
    for place, (request, login) in enumerate(requests):
        if not _is_login(request):
            continue
        after = takewhile(lambda pair: not _is_login(pair[0]), requests[place + 1 : place + 1 + _FOLLOWING])
        following = [pair for pair in after if pair[0].path != "/" or pair[0].status >= 300]  # the page may be public
        if not following:
            continue
        first, refusal = following[0]
        is_sent_back = first.status in _REDIRECTS and any(LOGIN_PATH.search(one.path) for one, _ in following[1:2])
        if first.path in served or LOGIN_PATH.search(first.path) or not (first.status == 401 or is_sent_back):
            return None
        found.append((request, login, first, refusal))
    if not found:
        return None
    request, login, first, refusal = found[-1]
    outcome = "gets 401" if first.status == 401 else "is sent back to the login"
    lines = (login.excerpt[0], refusal.excerpt[0])
    return LostLogins(f"POST {request.path}", f"{first.method} {first.path} {outcome}", len(found), lines)


def _is_login(request: Request) -> bool:
    return request.method == "POST" and request.status < 400 and bool(LOGIN_PATH.search(request.path))
