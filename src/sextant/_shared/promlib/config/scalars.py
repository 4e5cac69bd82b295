"""Scalar configuration types with their own syntax: durations, sizes, secrets, URLs and file paths."""

import re
from pathlib import PurePath
from typing import TYPE_CHECKING, Final
from urllib.parse import SplitResult, urlsplit, urlunsplit

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.promlib.model.durations import format_duration, parse_duration

if TYPE_CHECKING:
    from sextant._shared.foundation import secrets
else:
    secrets = DeferredModule("sextant._shared.foundation.secrets")


HIDDEN: Final = "<secret>"


class Duration(float):
    """A duration in seconds, written like ``1m30s`` in the configuration."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> Duration:
        """Parse a Prometheus duration.

        Raises:
            ValueError: the text is invalid; the message is Prometheus'.

        """
        return cls(parse_duration(text) / 1000)

    @property
    def milliseconds(self) -> int:
        return round(self * 1000)

    def __str__(self) -> str:
        return format_duration(self.milliseconds)

    __repr__ = __str__


class Size(int):
    """A size in bytes, written like ``15MiB`` in the configuration. ``15MB`` means the same."""

    __slots__ = ()
    _NAMES: Final = ("", "K", "M", "G", "T", "P", "E")

    @classmethod
    def parse(cls, text: str) -> Size:
        """Parse a size in bytes.

        Raises:
            ValueError: the text is invalid; the message is Prometheus'.

        """
        if text == "0":
            return cls(0)
        match = re.fullmatch(r"([+-]?)((?:[0-9]*\.?[0-9]*[^0-9.]*)+)", text)
        parts = re.findall(r"([0-9]*\.?[0-9]*)([^0-9.]*)", match[2]) if match else []
        total = 0.0
        if not any(number.strip(".") for number, _ in parts):
            raise ValueError(f"units: invalid {text}")
        for number, unit in parts[:-1] if parts[-1] == ("", "") else parts:
            power = next((p for p, name in enumerate(cls._NAMES) if unit in {f"{name}B", f"{name}iB"}), None)
            if power is None or unit == "iB":
                raise ValueError(f"units: unknown unit {unit} in {text}")
            total += float(number) * 1024**power
        return cls(-total if text.startswith("-") else total)

    def __str__(self) -> str:
        rest, text = abs(int(self)), "-" if self < 0 else ""
        if not rest:
            return "0B"
        for power in range(len(self._NAMES) - 1, -1, -1):
            count, rest = divmod(rest, 1024**power)
            text += f"{count}{self._NAMES[power]}{'iB' if power else 'B'}" if count else ""
        return text

    def __repr__(self) -> str:
        return str(self)


class Secret(str):
    """A string that is redacted when printed. ``reveal()`` returns the value."""

    __slots__ = ()

    def reveal(self) -> str:
        return str.__str__(self)

    def __str__(self) -> str:
        return HIDDEN if len(self) else ""

    def __repr__(self) -> str:
        return f"Secret({str(self)!r})"

    def __format__(self, spec: str) -> str:
        return format(str(self), spec)


class FileName(str):
    """A file path. A relative one is resolved against the directory of the configuration file."""

    __slots__ = ()

    def within(self, directory: str) -> FileName:
        return FileName(PurePath(directory, self)) if self else self


class Url(str):
    """A URL whose password is redacted when it is printed."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> Url:
        """Parse a URL.

        Raises:
            ValueError: the URL is malformed. The message has no part of its password.

        """
        if _url_problem(text):
            shown = without_password(text)
            raise ValueError(f'parse "{shown}": {_url_problem(shown) or "invalid userinfo"}')
        return cls(text)

    @property
    def parts(self) -> SplitResult:
        return urlsplit(self.reveal())

    def reveal(self) -> str:
        return str.__str__(self)

    def __str__(self) -> str:
        parts = urlsplit(self.reveal())
        if parts.password is None:
            return self.reveal()
        return urlunsplit(parts._replace(netloc=without_password(parts.netloc)))

    def __repr__(self) -> str:
        return f"Url({str(self)!r})"

    def __format__(self, spec: str) -> str:
        return format(str(self), spec)


def without_password(text: str) -> str:
    """Redact whatever may be the password of a malformed URL: from the colon after the user to the last ``@``."""
    scheme, login, host = secrets.split_login(text)
    user, colon, _ = login.partition(":")
    return f"{scheme}{user}:xxxxx@{host}" if colon else text


def _url_problem(text: str) -> str:
    try:
        _ = urlsplit(text).port
    except ValueError as exc:
        return str(exc)
    return "missing protocol scheme" if text.startswith(":") else ""


NO_SECRET: Final = Secret()
NO_FILE: Final = FileName()
NO_URL: Final = Url()
