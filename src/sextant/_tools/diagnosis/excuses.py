"""The words by which an error shows that it is no fault of the program that logs it."""

import re
from collections.abc import Iterable

from sextant._tools.diagnosis.log_records import Record
from sextant._tools.diagnosis.network_errors import OWN_REPORTING

_EXCUSES = {
    reason: re.compile(words, re.IGNORECASE)
    for reason, words in {
        "a client closed its connection": (
            r"broken ?pipe|EPIPE|client (prematurely |has |unexpectedly )?(closed|disconnected|abort)|ClientAbort"
            r"|ClientDisconnect|data (from|to) client|handshake error.*(EOF|reset)|startup packet|aborted connection"
            r"|context canceled|connection to client lost|EOF on client connection|Error: request aborted"
            r"|kex_exchange_identification|error reading communication packets|websocket: close 100[016]"
            r"|ServletOutputStream failed|ERR_STREAM_PREMATURE_CLOSE|asyncio\.exceptions\.CancelledError"
        ),
        "a client did not speak its protocol": (
            r"0x160x03|\\x16\\x03|Invalid character found in|Invalid HTTP (request|method)|Bad request (syntax|version)"
            r"|SSL_do_handshake\(\) failed.*while SSL handshaking,|unsupported frontend protocol"
        ),
        "it says that it carries on": (
            r"\bignor(ed|ing)\b|\boptional\b|non-?(fatal|critical)|harmless|f(all(ing|s)?|ell)[ -]?back|continuing"
            r"|using (the )?(default|cached)|deprecat|\(expected\)"
        ),
        "it concerns only its own reporting": rf"(telemetry|analytics)(?![\"'`_-])|{OWN_REPORTING.pattern[4:]}",
        "it is part of normal operation": (
            r"canceling autovacuum|due to (idle-session timeout|administrator command)|^mbind: |was sent SIGTERM"
            r"|IP address '\S+' could not be resolved|Failed to validate connection|\bpoll\w* timed out"
            r"|held by another.*skipping|failed to acquire lease|the object has been modified|upstream: \"\w+://\[::1\]"
        ),
    }.items()
}
_CLIENT_RESET = re.compile(r"processing of request from.*Connection(Reset|Aborted)Error")
_USER_LOGIN = re.compile(
    r"(?i)(log ?in|sign.?in)( attempt)? fail|failed (log ?in|sign.?in)|(?<!password )authentication failed for user"
    r"|(invalid|wrong|bad|incorrect) (password|credentials) (for|from)|log ?in: (invalid|wrong|bad) password"
)
_DUPLICATE = re.compile(r"(?i)duplicate (key|entry)|unique constraint")
_BAD_INPUT = re.compile(
    r"(?i)(invalid|bad) (input|email|json|payload|password|credentials)|jwt (expired|malformed)"
    r"|TokenExpired|ExpiredSignature|BadRequest"
    r"|validation ?(error|fail)|malformed|SyntaxError: .*JSON|TLS handshake error from|\bdeclined\b"
    r"|\bstatus(_?code)?\"?[=:] ?4(00|04|09|22)\b|code = (NotFound|InvalidArgument|AlreadyExists)"
    rf"|{_DUPLICATE.pattern[4:]}"
)
_AS_CLIENT = re.compile(
    r"(?i)sql|smtp|imap|ftp|ldap|redis|mongo|amqp|broker|database|\bdb\b|upstream|connect|respon[sd]|https?://"
    r"|(?<!/)\bapi\b|certificate validation|token '?<"
)
_REFUSAL = re.compile(
    r"(Not Found|Unauthorized|Forbidden|Bad Request|Method Not Allowed): /\S*$|RoutingError \(No route"
    r"|^SyntaxError: .*/body-parser/|^URIError: Failed to decode param|^NotFoundError: Not Found"
    r"|NoResourceFoundException: No static"
)
"""How Django, Rails, Express and Spring record a 4xx answer."""
REFUSED_USER = re.compile(
    r"^[^:]{0,40}(?:FATAL:  password authentication failed|\[(?:Warning|Note)\][^:]{0,40} Access denied)"
    r" for user .(\w+)"
)
"""PostgreSQL's and MySQL's own record of a failed login, as opposed to a client's report of it."""
HANG_UP = re.compile(r"(?i)\b(handshake|EOF|end of file|packet|reset|ECONNRESET|closing)\b")
_DROPS_ABSENT = re.compile(r"does not exist .{0,120}STATEMENT: +(?i:(ALTER TABLE .{0,120} )?DROP )")
_PEER_LEFT = re.compile(
    r"(?i)\b(read|recv)\w*\b.{0,120}\b(ECONNRESET|reset by peer|EOF)\b|ConnectionResetError|IncompleteReadError"
    r"|(Socket|IO)Exception: Connection reset|\bEOF(Error|Exception)\b(?!: EOF when reading a line)|unexpected EOF"
    r"|connection reset by peer"
)
_OF_A_CALL = re.compile(
    r"(?i)sql|psycopg|postgres|\bpg\b|smtp|redis|mongo|amqp|kafka|broker|database|\bdb\b|upstream|https?://|urllib"
    r"|axios|fetch|http.?client|\b(dial|connect(ing)?)\b|:[3-6]\d{4}->[\d.]+:\d{2,4}\b|pickle|zip|json|yaml|pars(e|ing)"
)
"""Signs that what has ended was the program's own connection to a server, or a file."""
LOGIN = re.compile(r"(?i)\b(role|user|login|auth\w*|password|database \S+ does not exist)\b")


def excuse(record: Record) -> str:
    """Return why an error is harmless by its words alone, or ""."""
    whole = " ".join(record.excerpt)
    if _CLIENT_RESET.search(whole):
        return "a client closed its connection"
    if _REFUSAL.search(whole):
        return "it records a request that was refused"
    if _DUPLICATE.search(record.message) and not record.has_trace and "STATEMENT:" not in whole:
        return "it handles a duplicate that the database has refused"
    if _DROPS_ABSENT.search(whole):
        return "a client drops what is not there, as a restore into an empty database does"
    if _USER_LOGIN.search(record.message) and not record.has_trace and not _AS_CLIENT.search(record.message):
        return "it records a user's failed login"
    return next((reason for reason, words in _EXCUSES.items() if words.search(record.message)), "")


def is_hang_up(excerpt: Iterable[str]) -> bool:
    """Whether an error says that a peer left an open connection, with no sign that this peer is a server."""
    text = " ".join(excerpt)
    return bool(_PEER_LEFT.search(text)) and not _OF_A_CALL.search(text)


def is_bad_input(message: str) -> bool:
    """Whether an error is about what a client sent, and not about the program's own requests."""
    return bool(_BAD_INPUT.search(message)) and not _AS_CLIENT.search(message)
