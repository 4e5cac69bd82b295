"""Recognizes secrets: by the name that they are given, by their place in a URL or a command, and by their shape.

It is a heuristic, for text that is kept or shown. Time is linear in the text: a pattern begins only where a word
begins, and its repetitions are bounded or never give back what they took.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Final

MASK: Final = "***"
PRIVATE_KEY: Final = "PRIVATE KEY-----"
# "https://token@" and "postgres://app:x@", but not "ssh://git@" or "docker://image:1@sha256:…"; the group stays
URL_LOGIN: Final = re.compile(
    r"(?i)(https?://|://(?=[^/?#\s:@]*+:))"
    r"""(?:[^/?#\s:@\[]*+:(?!\d++[/?#,;|"']|\$[({])[^\s@]{0,2000}+(?=@))?"""  # "app:x/y", but not "host:8443/repo"
    r"[^/?#\s]*@(?!sha256:)"
)

# Names are matched in lower case, with a space before each capital that begins a word: "admin password".
_WORD_START: Final = re.compile(r"(?<=[a-z\d])(?=[A-Z])")
_PASSWORD: Final = r"pass ?(?:w(?:or)?d|phrase)|(?<!by)(?<!com)(?<!proxy_)pass|ps?wr?d|ps?w"  # noqa: S105
_KEY_KIND: Final = r"api|access|private|secret|encryption|signing|master|license|account|jwt|auth|hmac|ssh"
_KEY: Final = rf"(?:[_.-]|(?:{_KEY_KIND}) ?)key"
# These count inside a longer word too: PASSWORDPROD, but not TOKENIZER or MAX_TOKENS
_UNMISTAKABLE: Final = (
    r"pass ?w(?!ordless)(?:or)?d?s?|secret(?!ar[iy]|s ?manager)s?|credentials?|api[_ -]?keys?"
    r"|token(?!s|i[sz]|review)|(?<!max.)(?<!num.)(?<!put.)(?<!total.)tokens"
)
# DB_PASS_PROD, apiKey, tls.key, REDIS_AUTH
_SECRET_WORD: Final = re.compile(
    rf"{_UNMISTAKABLE}|(?:{_PASSWORD}|{_KEY})s?(?:key|base|value|data|hash){{0,3}}(?![a-z])"
    r"|authorization(?:[_ -]?(?:key|base|value|data|hash|header)){0,3}$|[_-]auth$|cookie$|[_ ](?:salt|pepper)$"
)
_MEASURE: Final = r"ttl|seconds|minutes|timeout|expiry|length|size|enabled|required|error|exception"
_PROPERTY: Final = r"name(?:space)?|ref|file|path|dir|endpoint|host|port|addr|type|mode|method|policy|class|prefix"
_QUALIFIER: Final = r"key|secret|token|password|access|hash|reset|service|provider|server|store|header|mount"
# All that follows the first secret word in a name that only tells of a secret. An unknown word may say whose secret it
# is, as in DB_PASSWORD_USER_SERVICE, so it makes the name a secret's.
_ABOUT_SECRET: Final = re.compile(
    rf"""(?x)[\W_]*+(?:
        service|provider                                                            # TOKEN_SERVICE
      | (?:(?:{_QUALIFIER}|{_PROPERTY})[\W_]*+){{0,4}}(?:{_PROPERTY})               # secretKeyRef, DB_PASSWORD_FILE
      | (?:(?:{_QUALIFIER}|{_PROPERTY})[\W_]*+){{0,4}}(?<!secret.)ur[il]            # TOKEN_URL, but not SECRET_URL
      | (?:.*[^a-z])?(?:{_MEASURE})                                                 # PASSWORD_MIN_LENGTH
    )"""
)
_STEMS: Final = ("pass", "pw", "psw", "secret", "credential", "token", "key", "auth", "cookie", "salt", "pepper")
_LONGEST_CACHED_NAME: Final = 80
_ENDS_WITH_PASSWORD: Final = re.compile(rf"(?i)(?:{_PASSWORD})$")
_ENDS_WITH_SECRET: Final = re.compile(r"(?i)(?:secret|token|credentials?|key|authorization)$")

# A name and what separates it from its value:
_ASSIGNMENT: Final = re.compile(
    r"""(?x)(?<![\w.-])(?P<pair>(?<=\(["'])|(?<=\(b["']))?(?P<name>(?P<dash>-)?[\w.-]++)(?:\x1b\[[\d;]*+m)?(?:
        :\ (?:Invalid|Unsupported)\ value:\                        # spec.password: Invalid value: "x"
      | (?:\\?"\]\.value)?:\ expected\ \w+,\ got\                  # env[name="PASSWORD"].value: expected string, got 1
      | \\?["']?,?\ ?\\?["']?[vV]alue\\?["']?:\ ?                  # {"name":"PASSWORD","value":"x"}
      | (?P<colon>:[ \t]*+)                                        # password: x
      | \\?["']?\]?[ \t]{0,40}+(?:=>?|:)[ \t]*+                    # PASSWORD=x, "password": "x"
      | >(?=[^<>]*+</)                                             # <password>x</password>
      | (?(pair)["'],\ ?(?=b?["'])|(?!))                           # ("password", "x")
      | (?(dash)(?:\ ++|\\?["'],\ ?)(?!\\?["']?-)|(?!))            # --password x, ["--password","x"]
    )"""
)
_SCHEME: Final = r"(?:(?i:basic|bearer|api-?key|negotiate)|Token)"
# "two words", \"escaped\", ["in a list"], b'bytes', Bearer x, or a word
_VALUE: Final = re.compile(
    rf"""(?:(?:[\[(] ?|b)?(?P<quote>\\?["'])|\[?{_SCHEME} )?(?P<secret>(?(quote)(?:(?!(?P=quote))\\?.)*|\S+))"""
)
_LINE_KEY: Final = re.compile(r"""["']?([\w./-]++)["']?[ \t]*+[:=](.*)""")  # "tls.key": |
_MAPPING_ENTRY: Final = re.compile(r"\S++(?<=:)")  # secretName: db
_BLOCK_SCALAR: Final = re.compile(r"[|>][\d+-]{0,2}")  # |-
_REST_OF_LINE: Final = re.compile(r"(?P<secret>\S.*)")
# $(DB_PASSWORD), ..., (using password: YES), "DB_PASSWORD: unbound variable"
_NO_VALUE: Final = re.compile(
    r"(?:\$[({]\w+[)}]|\$[A-Z_]+|\.\.\.|…|\*\*\*|VALUE|\(redacted\)"
    r"|(?i:yes|no|not|true|false|null|none|is|must|required|parameter|unbound|kubectl))[\"')},.;]*|"
)
# What follows a colon in a sentence, an address or an image: "cannot get token: connection refused", "token:8080"
_PROSE: Final = re.compile(
    rf" (?!{_SCHEME})(?:[A-Za-z][a-z]*|\d{{3}})[ :,]| (?:expired|missing|invalid|EOF)\b|v?\d[\d.]*+\b|latest\b"
)
# An object's name before a colon: "system:serviceaccount:external-secrets:default", but not "x-api-key:x"
_OBJECT_NAME: Final = re.compile(r"[a-z\d]++-[a-z\d-]++(?<!key)(?<!token):\S")
# --max-num-batched-tokens 8192, "maxNewTokens": 512
_COUNT_OF_TOKENS: Final = re.compile(r"(?P<prefix>(?:.*[^a-z])?(?:max|min|num)[^a-z](?:[a-z]++[^a-z]){0,3})tokens")
_COUNT: Final = re.compile(r"""\d{1,7}["',\]}]*""")
_SUDO_RULE: Final = re.compile(r"NOPASSWD: ?(?:ALL\b|/(?:usr|s?bin)/)")

_SHORT_OPTIONS: Final = dict.fromkeys(("mysql", "mysqladmin", "mysqldump", "mariadb", "mongosh", "sshpass"), "-p")
_SHORT_OPTIONS.update({"redis-cli": "-a", "valkey-cli": "-a", "curl": "-u", "sqlcmd": "-P"})
_PLACES: Final = [
    re.compile(pattern)
    for pattern in (
        # s://user:x@host, where x may hold "@" and "/"
        r"(://[^\s/:]{0,200}+:)(?!\d+/\S{0,500}/@|\d+/@)[^\s@]{1,500}+(?:@[^\s@\"',]{0,200}+(?=@(?!sha256:)))*(?=@)",
        r"""((?:[Aa]uth|credentials) ?=? ?\(["'][^"'\n]{0,200}+["'], ?(["']))(?:(?!\2)\\?.)*""",  # auth=("app", "x")
        r"(://)[\w-]{20,}+(?=@)",  # https://TOKEN@host
        r"(\w:)[^\s:@]{1,200}+(?=@(?:tcp|unix)\()",  # user:x@tcp(db:3306)/shop
        r"""(requirepass |masterauth |IDENTIFIED BY |PASSWORD (?='))(?:'[^'\n]*+'|"[^"\n]*+"|\S+)""",  # requirepass x
        r"(Bearer |hooks\.slack\.com/services/)[\w.~+/=-]{16,}",  # Authorization Bearer x
        r"([Cc]ookie: )[^\s=;]{1,200}+=[^\s;]*+(?:; [^\s;]++)+",  # Cookie: theme=dark; session=x
        r'("auth\\?": ?\\?")[\w+/=]++',  # {"auth":"x"} of a registry's login
        r"""([?&](?:key|sig|(?:X-Amz-|X-Goog-)?Signature)=)[^\s&"']++""",  # https://host/file?sig=x
        r"( --user[ =][^\s:]{1,99}+:)(?![\d$])\S+",  # curl --user app:x, but not --user 1000:1000
        r"( login(?: [^\s;|&]{1,99}+){0,6}? -p )[^\s$-]\S*",  # docker login -u app -p x
        rf"(?s)({PRIVATE_KEY}).+",  # the body of a PEM file
        *(rf"({name}(?: [^\s;|&]{{1,99}}+){{0,12}}? {option} ?)[^\s$-]\S*" for name, option in _SHORT_OPTIONS.items()),
    )
]
# A JSON Web Token, the tokens of GitHub, GitLab, Slack, Stripe, Vault, AWS and Google, or a run that may be random
_TOKEN: Final = re.compile(
    r"(?<![A-Za-z\d])(?:(?:eyJ|gh[pousr]_|github_pat_|glpat-|xox[abprs]-|[sr]k_(?:live|test)_|hvs\.|AKIA|AIza)"
    r"[\w.-]{16,}|(?P<run>[A-Za-z\d]{20,}+))"
)


def is_secret_name(name: str) -> bool:
    """Whether a variable, an option or a field of this name holds a secret. In doubt it does."""
    if len(name) > _LONGEST_CACHED_NAME:
        return _is_secret_name.__wrapped__(name)
    return _is_secret_name(name)


@lru_cache(maxsize=4096)
def _is_secret_name(name: str) -> bool:
    words = _WORD_START.sub(" ", name).lower().rpartition("/")[2]
    match = _SECRET_WORD.search(words)
    return match is not None and not _ABOUT_SECRET.fullmatch(words, match.end())


def may_name_secret(text: str) -> bool:
    """Whether a secret's name can be anywhere in a text. This is a quick filter for long texts."""
    lowered = text.lower()
    return any(stem in lowered for stem in _STEMS)


def mentions_secret(text: str) -> bool:
    """Whether a value has a login or a word like a secret's name, and so may hold a secret in an unknown syntax."""
    return bool(URL_LOGIN.search(text)) or any(map(is_secret_name, re.findall(r"[\w./-]+", text)))


def mask_secrets(text: str, *, is_file: bool = False) -> str:
    """Replace the secrets in a message. In the text of a file, an assigned value reaches to the end of its line."""
    if len(text) < 20 and text.isalnum():
        return text
    if "\n" in text:
        text = "\n".join(mask_continuations(text.split("\n"), is_file=is_file))
    for place in _PLACES:
        text = place.sub(lambda match: match[1] + MASK, text)
    pieces = []
    done = 0
    for match in _ASSIGNMENT.finditer(text):
        if match.start() < done or not is_secret_name(match["name"]) or _is_prose(match, is_file=is_file):
            continue
        if _SUDO_RULE.match(text, match.start()):
            continue
        value = (_REST_OF_LINE if is_file else _VALUE).match(text, match.end())
        if value and not _NO_VALUE.fullmatch(value["secret"]) and not _is_count(match["name"], value["secret"]):
            pieces += [text[done : value.start("secret")], MASK]
            done = value.end()
    return _TOKEN.sub(_masked_token, "".join(pieces) + text[done:])


def mask_continuations(lines: Iterable[str], *, is_file: bool = False) -> Iterator[str]:
    """Yield lines, with the mask for values whose secret name is on an earlier line.

    Those are the lines indented under ``password:``, and the ``value:`` after ``name: PASSWORD``. In a message, unlike
    a file, the name must end its line or open a block scalar, and nested keys are judged by their own names.
    """
    key_column: int | None = None
    hides_entries = False
    follows_name = False
    for line in lines:
        content = line.lstrip(" \t\r-")
        column = len(line) - len(content)
        if not content:
            yield line
        elif key_column is not None and column > key_column and (hides_entries or not _MAPPING_ENTRY.match(content)):
            yield line.removesuffix(line.lstrip()) + MASK
        elif entry := _LINE_KEY.match(content):
            key = entry[1].lower()
            value = entry[2].partition(" #")[0].strip()
            is_value = follows_name and key == "value"
            follows_name = key == "name" and is_secret_name(value.strip("\"',"))
            hides_entries = is_file or bool(_BLOCK_SCALAR.fullmatch(value))
            continues = is_value or ((hides_entries or not value) and is_secret_name(entry[1]))
            key_column = column if continues else None
            yield f"{line[: column + entry.start(2)]} {MASK}" if is_value else line
        else:
            key_column = None
            follows_name = False
            yield line


def mask_options(arguments: Sequence[object]) -> Iterator[object]:
    """Yield a command's arguments, with the mask for the values of secret options such as ``--password``."""
    previous = short_option = ""
    for argument in arguments:
        word = str(argument)
        follows_option = previous.startswith("-") and "=" not in previous
        is_value = follows_option and (previous == short_option or is_secret_name(previous))
        is_value = is_value and not _is_count(previous, word)
        is_attached = word[:2] == short_option and len(word) > 2
        yield MASK if is_value or is_attached else argument
        short_option = _SHORT_OPTIONS.get(word.rpartition("/")[2], short_option)
        previous = word


def split_login(url: str) -> tuple[str, str, str]:
    """Split a URL, even a malformed one, into ``scheme://``, all from there to the last ``@``, and what follows."""
    scheme = re.match(r"[^:/@]*://", url)
    prefix = scheme[0] if scheme else ""
    login, _, rest = url.removeprefix(prefix).rpartition("@")
    return prefix, login, rest


def _is_count(name: str, value: str) -> bool:
    """Whether a small number is given to a name that limits tokens, and tells of no other secret."""
    if len(name) > _LONGEST_CACHED_NAME or not _COUNT.fullmatch(value):
        return False
    match = _COUNT_OF_TOKENS.fullmatch(_WORD_START.sub(" ", name).lower())
    return match is not None and not may_name_secret(match["prefix"])


def _is_prose(assignment: re.Match[str], *, is_file: bool) -> bool:
    """Whether a colon only ends a clause, a path or a host's name."""
    colon = assignment["colon"]
    if not colon or (is_file and colon != ":"):
        return False
    text = assignment.string
    if text.endswith("/", 0, assignment.start()):
        return True
    if is_file and _ENDS_WITH_SECRET.search(assignment["name"]):
        return False
    is_other = _OBJECT_NAME.match(text, assignment.start()) or _PROSE.match(text, assignment.end("name") + 1)
    return bool(is_other) and not _ENDS_WITH_PASSWORD.search(assignment["name"])


def _masked_token(match: re.Match[str]) -> str:
    """Keep a run that has no digit or few letters of one case, like a digest or the name of a class."""
    run = match["run"]
    if run and (run.isalpha() or min(sum(map(str.isupper, run)), sum(map(str.islower, run))) < 0.3 * len(run)):
        return run
    return MASK
