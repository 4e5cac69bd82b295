"""OTTL parse and evaluation errors."""


class OttlError(Exception):
    """Base class of OTTL errors."""


class ParseError(OttlError, ValueError):
    """A statement is invalid. The message starts with the line and column."""

    def __init__(self, message: str, text: str = "", offset: int | None = None) -> None:
        self.message = message
        self.offset = offset
        super().__init__(message if offset is None else f"{_position(text, offset)}: {message}")


class EvalError(OttlError):
    """Executing a statement failed on the given data."""


class GrammarError(OttlError):
    """An error with its offset in a statement, before it is converted to a ``ParseError``."""

    def __init__(self, message: str, offset: int, *, is_syntax: bool = False) -> None:
        super().__init__(message)
        self.message = message
        self.offset = offset
        self.is_syntax = is_syntax


SNIPPET_BYTES = 10


def explain(error: GrammarError, kind: str, text: str) -> ParseError:
    """Convert a ``GrammarError`` to a ``ParseError`` that gives its position in ``text``.

    ``kind`` says what was parsed, such as "statement".
    """
    rest = text[error.offset :].encode()[:SNIPPET_BYTES]
    near = rest.decode(errors="ignore").strip()
    place = f" near `{near}`" if near else ""
    problem = "has invalid syntax" if error.is_syntax else "failed to parse"
    return ParseError(f"{kind} {problem}{place}: {error.message}", text, error.offset)


def _position(text: str, offset: int) -> str:
    before = text[:offset]
    return f"{before.count(chr(10)) + 1}:{offset - (before.rfind(chr(10)) + 1) + 1}"
