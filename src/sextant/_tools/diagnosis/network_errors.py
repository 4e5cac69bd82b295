"""The words in which programs say that they cannot reach another one."""

import re

LOOKUP_FAILURE = re.compile(
    r"(?i)no such host|bad address|can't resolve|NXDOMAIN|not known|name resolution|\bENOTFOUND|EAI_AGAIN|resolve host"
    r"|UnknownHost|not found in upstream|to resolve|server host|getaddrinfo|lookup \S+.{0,200}(timeout|misbehaving)"
    r"|no servers could be reached|No address associated|lookup \S+ on \S+:53: "
)
UNAVAILABLE = r"is (still )?unavailable(?! (because|without|unless|outside|(in|on|for) this)\b)"
"""Said of a server. With a reason or a condition it is said of a feature, unless that reason is a network failure."""
NETWORK_FAILURE = re.compile(
    r"(?i)refused|timed out|(?<!argument ')time ?out(?!s?\w*\"? ?(=|: ?\d|(is |set to )\d))"
    r"|unreachable|no route to host|reset by peer"
    r"|\bECONN|\bETIMEDOUT|(can't|cannot|not|unable to|failed to) (re)?(connect|reach)|link failure|deadline exceeded"
    rf"|connect(ion)? ?(attempt )?(error|failed|failure)|{UNAVAILABLE}|:\d+ - no response"
    r"|\b(database|db|redis|broker|backend|upstream)( is)? (not (ready|available|reachable|up)|unavailable|down)\b"
    r"|waiting for (?!(\w+ )?(job|message|task|request|work|event|connection|client|change|input)s?\b)"
    r"|(?<![\d.,/\[#-])(?<!\d:)(?<!\.\w\w:)(?<!\" \d\d\d )\b((?<!\" )403|50[234])\b(?![.:/]\d| ?ms)"
    rf"|access denied|no healthy upstream|{LOOKUP_FAILURE.pattern[4:]}"
)
"""A setting such as ``timeout=30``, a worker that waits for jobs, and a number in a time or a size are no failures."""
OWN_REPORTING = re.compile(
    r"(?i)usage (stat|report)|(update|version).?check|check(ing)? for (\w+ )?(update|new version)"
    r"|statsd|\bsentry|\botlp\b|(export|send|push|flush|report)\w* (\w+ )?(metric|span|trace)s?\b"
    r"|metrics? (push|export)"
)
"""What a program can work without: its telemetry and its check for updates."""
