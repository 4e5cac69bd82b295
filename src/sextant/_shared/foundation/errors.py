"""The base exception, and formatting of exceptions for users."""


class SextantError(Exception):
    """The base class of all exceptions that Sextant raises for callers to catch."""


class ConfigError(SextantError):
    """A configuration cannot be read, or has an unknown key or an invalid value. The message names the place."""


def flatten(exc: BaseException) -> list[BaseException]:
    """Return the leaf exceptions of nested exception groups, in order.

    Cancellations are dropped if there is also a real error, since they result from it.
    """
    import asyncio  # noqa: PLC0415 - short-lived workers raise our errors, and would take twice as long to start

    leaves = _leaves(exc)
    causes = [leaf for leaf in leaves if not isinstance(leaf, asyncio.CancelledError)]
    return causes or leaves


def one_sentence(exc: BaseException) -> str:
    """Format an exception on one line: each distinct message once, or the type if the message is empty."""
    texts = dict.fromkeys(_text(leaf) for leaf in flatten(exc))
    return "; ".join(texts)


def _leaves(exc: BaseException) -> list[BaseException]:
    if isinstance(exc, BaseExceptionGroup):
        return [leaf for inner in exc.exceptions for leaf in _leaves(inner)]
    return [exc]


def _text(exc: BaseException) -> str:
    text = " ".join(str(exc).split())
    if not text:
        return type(exc).__name__
    if isinstance(exc, SextantError | OSError):
        return text
    return f"{type(exc).__name__}: {text}"
