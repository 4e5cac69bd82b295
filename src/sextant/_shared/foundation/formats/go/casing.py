"""Go's upper and lower casing: rune by rune, independent of context."""


def to_upper(text: str) -> str:
    return (
        text.upper() if text.isascii() else "".join(char.upper() if len(char.upper()) == 1 else char for char in text)
    )


def to_lower(text: str) -> str:
    return text.lower() if text.isascii() else "".join(char.lower()[0] for char in text)
