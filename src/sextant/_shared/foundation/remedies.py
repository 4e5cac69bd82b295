"""A cause and its remedy in one message, such as that of a node's condition, which other releases read too."""

_SEPARATOR = "; remedy: "


def with_remedy(cause: str, remedy: str) -> str:
    return cause + _SEPARATOR + remedy


def split_remedy(message: str) -> tuple[str, str]:
    cause, _, remedy = message.partition(_SEPARATOR)
    return cause, remedy
