"""The parser's token stream, with "unexpected token" error reporting."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NoReturn

from sextant._systems.prometheus.promql.syntax import lexer
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.syntax.errors import ParseError
from sextant._systems.prometheus.promql.syntax.lexer import Token


class TokenReader:
    """A cursor in a list of tokens. The first recorded error is the one reported."""

    def __init__(self, query: str, tokens: list[Token], scan_more: Callable[[], bool] | None = None) -> None:
        """Create a token cursor.

        ``scan_more`` extends ``tokens`` on demand, so the input after an error is never scanned.
        """
        self.query = query
        self.tokens = tokens
        self._scan_more = scan_more if scan_more is not None and scan_more() else None
        self._at = 0
        self._first_fault: ParseError | None = None
        self._contexts: list[tuple[str, str]] = []

    @property
    def peek(self) -> Token:
        return self.tokens[self._at]

    @property
    def following(self) -> Token:
        return self.tokens[min(self._at + 1, len(self.tokens) - 1)]

    @property
    def previous_end(self) -> int:
        return self.tokens[max(self._at - 1, 0)].span[1]

    def take(self) -> Token:
        """Return the current token and advance, stopping at the last token."""
        token = self.tokens[self._at]
        if self._scan_more is not None and self._at + 2 >= len(self.tokens) and not self._scan_more():
            self._scan_more = None
        if self._at + 1 < len(self.tokens):
            self._at += 1
        return token

    def accept(self, *kinds: str) -> Token | None:
        return self.take() if self.tokens[self._at].kind in kinds else None

    def expect(self, kind: str, context: str = "", expected: str = "") -> Token:
        return self.accept(kind) or self.unexpected(context=context, expected=expected)

    @contextmanager
    def inside(self, context: str, expected: str = "") -> Iterator[None]:
        """Set the context and expected tokens that error messages mention, unless an inner context overrides them."""
        self._contexts.append((context, expected))
        yield
        self._contexts.pop()

    def whole[T](self, rule: Callable[[], T]) -> T:
        """Apply a grammar rule that must consume all tokens.

        Raises:
            ParseError: the rule fails, or an error was recorded.

        """
        result = rule()
        if self.peek.kind != lexer.END:
            self.unexpected()
        if self._first_fault is not None:
            raise self._first_fault
        return result

    def note(self, span: Span, reason: str) -> None:
        """Record an error and continue parsing."""
        if self._first_fault is None:
            self._first_fault = ParseError(self.query, span, reason)

    def fail(self, span: Span, reason: str) -> NoReturn:
        self.note(span, reason)
        assert self._first_fault is not None
        raise self._first_fault

    def unexpected(self, token: Token | None = None, *, context: str = "", expected: str = "") -> NoReturn:
        found = token or self.peek
        if found.kind == lexer.ERROR:
            self.fail((found.start, len(self.query)), found.text)
        if not context and self._contexts:
            context, expected = self._contexts[-1]
        where = f" in {context}" if context else ""
        self.fail(found.span, f"unexpected {found}{where}{f', expected {expected}' if expected else ''}")
