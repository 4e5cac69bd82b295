"""The HPACK tables of RFC 7541: the static table (appendix A) and the Huffman code (appendix B).

It also holds the lookup tables derived from them.
"""

from typing import Final

Field = tuple[bytes, bytes]

STATIC: Final[tuple[Field, ...]] = (
    (b"", b""),  # index 0 does not exist
    (b":authority", b""),
    (b":method", b"GET"),
    (b":method", b"POST"),
    (b":path", b"/"),
    (b":path", b"/index.html"),
    (b":scheme", b"http"),
    (b":scheme", b"https"),
    (b":status", b"200"),
    (b":status", b"204"),
    (b":status", b"206"),
    (b":status", b"304"),
    (b":status", b"400"),
    (b":status", b"404"),
    (b":status", b"500"),
    (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"),
    (b"accept-language", b""),
    (b"accept-ranges", b""),
    (b"accept", b""),
    (b"access-control-allow-origin", b""),
    (b"age", b""),
    (b"allow", b""),
    (b"authorization", b""),
    (b"cache-control", b""),
    (b"content-disposition", b""),
    (b"content-encoding", b""),
    (b"content-language", b""),
    (b"content-length", b""),
    (b"content-location", b""),
    (b"content-range", b""),
    (b"content-type", b""),
    (b"cookie", b""),
    (b"date", b""),
    (b"etag", b""),
    (b"expect", b""),
    (b"expires", b""),
    (b"from", b""),
    (b"host", b""),
    (b"if-match", b""),
    (b"if-modified-since", b""),
    (b"if-none-match", b""),
    (b"if-range", b""),
    (b"if-unmodified-since", b""),
    (b"last-modified", b""),
    (b"link", b""),
    (b"location", b""),
    (b"max-forwards", b""),
    (b"proxy-authenticate", b""),
    (b"proxy-authorization", b""),
    (b"range", b""),
    (b"referer", b""),
    (b"refresh", b""),
    (b"retry-after", b""),
    (b"server", b""),
    (b"set-cookie", b""),
    (b"strict-transport-security", b""),
    (b"transfer-encoding", b""),
    (b"user-agent", b""),
    (b"vary", b""),
    (b"via", b""),
    (b"www-authenticate", b""),
)

_BITS: Final = (  # of the code of each symbol and EOS, as base-36 digits
    "dnsssssssoussussssssssusssssssss6aacd68baa8b8666555666666678f6ca"
    "d67777777777777777777777878djde6f56565666577666567655677777fbeds"
    "kmkkmmmnmnnnnnonoomnonnnnlmnmnnomlkmmnnlnmmolmnnllmlnmnnkmmmnmmn"
    "qqkjmnmpqqqrrqopjlqrrqrollqqsrrrkoklmllnmmppooqnqrqqrrrrrsrrrrrq"
    "u"
)
_CODE_LENGTHS: Final = bytes(int(digit, 36) for digit in _BITS)
EOS: Final = 256


def _canonical_codes() -> list[tuple[int, int]]:
    """Return ``(code, bits)`` per symbol: shorter codes come first, equally long ones in the order of their symbols."""
    codes = [(0, 0)] * len(_CODE_LENGTHS)
    code = bits = 0
    for symbol in sorted(range(len(_CODE_LENGTHS)), key=lambda symbol: (_CODE_LENGTHS[symbol], symbol)):
        code <<= _CODE_LENGTHS[symbol] - bits
        bits = _CODE_LENGTHS[symbol]
        codes[symbol] = (code, bits)
        code += 1
    return codes


HUFFMAN_CODES: Final = tuple(_canonical_codes())


class HuffmanError(ValueError):
    """The bytes are not a valid Huffman-coded string."""


def _code_tree() -> list[list[int]]:
    """Return the nodes of the code's tree, the root first; a child is a node's index, or ``~symbol`` at a leaf."""
    nodes = [[0, 0]]
    for symbol, (code, bits) in enumerate(HUFFMAN_CODES):
        node = 0
        for shift in range(bits - 1, 0, -1):
            bit = code >> shift & 1
            if not nodes[node][bit]:
                nodes.append([0, 0])
                nodes[node][bit] = len(nodes) - 1
            node = nodes[node][bit]
        nodes[node][code & 1] = ~symbol
    return nodes


_TREE: Final = _code_tree()


def _padding_states() -> frozenset[int]:
    """Return the states in which a string may end: at most seven bits into a code, all of them ones."""
    states = [0]
    while len(states) < 8:
        states.append(_TREE[states[-1]][1])
    return frozenset(state << 8 for state in states)


class HuffmanSteps(dict[int, tuple[int, bytes]]):
    """The Huffman decoder's transition table, filled lazily.

    It maps ``state | octet`` to the next state and the decoded symbols. A state is a node of the code tree, shifted by
    eight bits, so there are at most 65,536 entries.
    """

    final: Final = _padding_states()

    def __missing__(self, key: int) -> tuple[int, bytes]:
        node, octet = key >> 8, key & 0xFF
        symbols = bytearray()
        for shift in range(7, -1, -1):
            node = _TREE[node][octet >> shift & 1]
            if node < 0:
                if ~node == EOS:
                    raise HuffmanError("end-of-string code inside a string")
                symbols.append(~node)
                node = 0
        step = self[key] = (node << 8, bytes(symbols))
        return step
