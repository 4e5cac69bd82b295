"""The syntax of CoreDNS's Corefile: lines of words, each with an optional block in braces. No I/O."""

import re
from dataclasses import dataclass, field

MAX_DEPTH = 8
_TOKEN = re.compile(r'\n|#[^\n]*|"(?:\\.|[^"\\])*"|"|[^\s#]+', re.DOTALL)


class CorefileError(ValueError):
    """Something in a Corefile cannot be read, or cannot be honoured."""


@dataclass(slots=True)
class Directive:
    """A Corefile line with its block. The first word names a plug-in or an option, or they are all zones."""

    line: int
    words: list[str]
    block: list[Directive] = field(default_factory=list)


def parse(text: str) -> list[Directive]:
    """Return the top-level directives of a Corefile, or of a fragment that one imports.

    Raises:
        CorefileError: a quote or a brace has no partner.

    """
    blocks: list[list[Directive]] = [[]]
    line, continues = 1, False
    for word in _TOKEN.findall(text.removeprefix("\ufeff")):
        block = blocks[-1]
        if word == "\n":
            continues = continues and block[-1].words[-1].endswith(",")  # a list of zones may go on
        elif word == "{":
            if not block or len(blocks) > MAX_DEPTH:
                raise CorefileError(f"line {line}: unexpected '{{'")
            blocks.append(block[-1].block)
            continues = False
        elif word == "}":
            if len(blocks) == 1:
                raise CorefileError(f"line {line}: unexpected '}}'")
            blocks.pop()
            continues = False
        elif word == '"':
            raise CorefileError(f"line {line}: the quote is not closed")
        elif not word.startswith("#"):
            if not continues:
                block.append(Directive(line, []))
            block[-1].words.append(word[1:-1].replace('\\"', '"') if word.startswith('"') else word)
            continues = True
        line += word.count("\n")
    if len(blocks) > 1:
        raise CorefileError(f"line {blocks[-2][-1].line}: the '{{' is not closed")
    return blocks[0]
