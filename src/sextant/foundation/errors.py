"""The root of the project's errors, and how an error is told to a person."""


class SextantError(Exception):
    """The root of every error that Sextant raises for its users to catch."""


def flatten(exc: BaseException) -> list[BaseException]:
    """Return the single errors inside ``exc``, in order, whatever the nesting of exception groups.

    Cancellations are dropped where a real error stands beside them: they are its consequence.
    """
    import asyncio  # noqa: PLC0415 - short-lived workers raise our errors, and would take twice as long to start

    leaves = _leaves(exc)
    causes = [leaf for leaf in leaves if not isinstance(leaf, asyncio.CancelledError)]
    return causes or leaves


def one_sentence(exc: BaseException) -> str:
    """Say what went wrong, on one line: the text of each error once, the type where the text says nothing."""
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
