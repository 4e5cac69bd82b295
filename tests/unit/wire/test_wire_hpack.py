"""HPACK: the examples of RFC 7541 appendix C as facts, the `hpack` package as an oracle, every malformed form."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.wire.http.hpack import (
    Decoder,
    Encoder,
    HeaderListTooLargeError,
    HpackError,
    encode_plain,
    huffman_decode,
    huffman_encode,
)


def unhex(text: str) -> bytes:
    return bytes.fromhex(text)


REQUESTS = [
    [(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"www.example.com")],
    [
        (b":method", b"GET"),
        (b":scheme", b"http"),
        (b":path", b"/"),
        (b":authority", b"www.example.com"),
        (b"cache-control", b"no-cache"),
    ],
    [
        (b":method", b"GET"),
        (b":scheme", b"https"),
        (b":path", b"/index.html"),
        (b":authority", b"www.example.com"),
        (b"custom-key", b"custom-value"),
    ],
]
DATE = (b"date", b"Mon, 21 Oct 2013 20:13:21 GMT")
RESPONSES = [
    [(b":status", b"302"), (b"cache-control", b"private"), DATE, (b"location", b"https://www.example.com")],
    [(b":status", b"307"), (b"cache-control", b"private"), DATE, (b"location", b"https://www.example.com")],
    [
        (b":status", b"200"),
        (b"cache-control", b"private"),
        (b"date", b"Mon, 21 Oct 2013 20:13:22 GMT"),
        (b"location", b"https://www.example.com"),
        (b"content-encoding", b"gzip"),
        (b"set-cookie", b"foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1"),
    ],
]
PLAIN_REQUESTS = [
    "828684410f7777772e6578616d706c652e636f6d",
    "828684be58086e6f2d6361636865",
    "828785bf400a637573746f6d2d6b65790c637573746f6d2d76616c7565",
]
HUFFMAN_REQUESTS = [
    "828684418cf1e3c2e5f23a6ba0ab90f4ff",
    "828684be5886a8eb10649cbf",
    "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf",
]
HUFFMAN_RESPONSES = [
    "488264025885aec3771a4b6196d07abe941054d444a8200595040b8166e082a62d1bff6e919d29ad171863c78f0b97c8e9ae82ae43d3",
    "4883640effc1c0bf",
    (
        "88c16196d07abe941054d444a8200595040b8166e084a62d1bffc05a839bd9ab77ad94e7821dd7f2e6c7b335dfdfcd5b3960d5af27087f"
        "3672c1ab270fb5291f9587316065c003ed4ee5b1063d5007"
    ),
]


@pytest.mark.parametrize(
    ("blocks", "lists", "capacity"),
    [(PLAIN_REQUESTS, REQUESTS, 4096), (HUFFMAN_REQUESTS, REQUESTS, 4096), (HUFFMAN_RESPONSES, RESPONSES, 256)],
    ids=["C.3", "C.4", "C.6"],
)
def test_the_examples_of_the_rfc_decode(blocks, lists, capacity):
    decoder = Decoder(table_bytes=capacity)
    assert [decoder.decode(unhex(block)) for block in blocks] == lists


@pytest.mark.parametrize(("blocks", "huffman"), [(PLAIN_REQUESTS, False), (HUFFMAN_REQUESTS, True)])
def test_the_examples_of_the_rfc_encode(blocks, huffman):
    encoder = Encoder(huffman=huffman, index_all=True)
    assert [encoder.encode(fields).hex() for fields in REQUESTS] == blocks


def test_single_representations_of_the_rfc():
    assert Decoder().decode(unhex("400a637573746f6d2d6b65790d637573746f6d2d686561646572")) == [
        (b"custom-key", b"custom-header")
    ]
    assert Decoder().decode(unhex("040c2f73616d706c652f70617468")) == [(b":path", b"/sample/path")]
    assert Decoder().decode(unhex("100870617373776f726406736563726574")) == [(b"password", b"secret")]
    assert Decoder().decode(unhex("82")) == [(b":method", b"GET")]


MALFORMED = {
    "index 0": "80",
    "index beyond the table": "be",
    "name index beyond the table": "7e0161",
    "integer without end": "ff80808080808080",
    "integer cut short": "ff80",
    "string beyond the block": "000561",
    "value missing": "000161",
    "size update after a field": "8220",
    "size update over the limit": "3fe21f",
    "Huffman padding of zeros": "0081e0" + "0161",
    "Huffman padding longer than 7 bits": "008319ffff" + "0161",
    "Huffman end-of-string code": "0084ffffffff" + "0161",
    "only a name index": "44",
}


@pytest.mark.parametrize("block", MALFORMED.values(), ids=MALFORMED.keys())
def test_malformed_blocks(block):
    with pytest.raises(HpackError):
        Decoder().decode(unhex(block))


def test_a_list_over_the_limit_is_decoded_but_not_collected():
    decoder = Decoder(list_bytes=100)
    block = encode_plain([(b"a", b"x" * 60), (b"b", b"y" * 60)]) + unhex("400163" + "0164")
    assert decoder.decode(block) == [(b"a", b"x" * 60)]
    assert decoder.is_truncated
    assert decoder.decode(unhex("be")) == [(b"c", b"d")]
    assert not decoder.is_truncated


def test_a_bomb_stops_the_decoding():
    decoder = Decoder(list_bytes=64 * 1024, bomb_bytes=1024 * 1024)
    decoder.decode(unhex("4001617f" + "811e") + b"v" * 3968)
    with pytest.raises(HeaderListTooLargeError):
        decoder.decode(unhex("be") * 1000)


def test_too_many_fields_are_told():
    decoder = Decoder(list_fields=3)
    decoder.decode(unhex("82") * 4)
    assert decoder.is_truncated


def test_a_block_that_comes_again_is_not_decoded_again_until_the_table_changes():
    decoder = Decoder()
    assert decoder.decode(bytes.fromhex("4001610131")) == [(b"a", b"1")]  # enters the table
    lists = [decoder.decode(b"\xbe\x82") for _ in range(4)]
    assert lists == [[(b"a", b"1"), (b":method", b"GET")]] * 4
    assert lists[1] is lists[2] is lists[3]
    assert decoder.is_repeated
    assert decoder.decode(bytes.fromhex("4001620132")) == [(b"b", b"2")]
    assert not decoder.is_repeated
    assert decoder.decode(b"\xbe\x82") == [(b"b", b"2"), (b":method", b"GET")]
    assert decoder.decode(b"\x20\x82") == [(b":method", b"GET")]  # the table is emptied
    for _ in range(3):
        with pytest.raises(HpackError):
            decoder.decode(b"\xbe\x82")


def test_table_sizes_follow_the_settings():
    encoder, decoder = Encoder(index_all=True), Decoder()
    fields = [(b"x-one", b"1"), (b"x-two", b"2")]
    decoder.decode(encoder.encode(fields))
    encoder.resize(0)
    encoder.resize(40)
    block = encoder.encode(fields)
    assert block.startswith(unhex("203f09"))
    assert decoder.decode(block) == fields
    assert decoder.table_bytes <= 40
    assert decoder.decode(encoder.encode(fields)) == fields


def test_secrets_are_never_indexed():
    encoder = Encoder(index_all=True)
    block = encoder.encode([(b"authorization", b"Bearer x")])
    assert block[0] & 0xF0 == 0x10
    assert encoder.encode([(b"authorization", b"Bearer x")]) == block
    assert encode_plain([(b"authorization", b"Bearer x")])[0] & 0xF0 == 0x10


NAMES = st.sampled_from([b":path", b"content-type", b"x-a", b"x-b", b"cookie", b"date", b":status"]) | st.binary(
    min_size=1, max_size=20
)
LISTS = st.lists(st.tuples(NAMES, st.sampled_from([b"", b"1", b"200", b"a/b"]) | st.binary(max_size=200)), max_size=12)


@given(st.lists(LISTS, max_size=8), st.booleans(), st.booleans(), st.randoms(use_true_random=False))
@pytest.mark.long
def test_what_is_encoded_is_decoded(lists, huffman, index_all, rng: random.Random):
    encoder, decoder = Encoder(huffman=huffman, index_all=index_all), Decoder()
    for fields in lists:
        if rng.random() < 0.3:
            encoder.resize(rng.choice([0, 33, 100, 4096]))
        assert decoder.decode(encoder.encode(fields)) == fields
        assert decoder.decode(encode_plain(fields)) == fields


@pytest.mark.slow
@given(st.binary(max_size=300))
def test_huffman_is_reversible(data):
    assert huffman_decode(huffman_encode(data)) == data


@pytest.mark.slow
@given(st.lists(LISTS, max_size=8), st.booleans())
def test_the_hpack_package_agrees(lists, huffman):
    oracle = pytest.importorskip("hpack", reason="the hpack package is not installed")
    theirs, ours = oracle.Encoder(), Decoder()
    for fields in lists:
        assert ours.decode(theirs.encode(fields, huffman=huffman)) == fields
    encoder, decoder = Encoder(huffman=huffman), oracle.Decoder()
    for fields in lists:
        assert [
            (bytes(name), bytes(value)) for name, value in decoder.decode(encoder.encode(fields), raw=True)
        ] == fields


@pytest.mark.slow
@given(st.lists(st.binary(max_size=60), max_size=4))
def test_random_blocks_get_the_verdict_of_the_hpack_package(blocks):
    oracle = pytest.importorskip("hpack", reason="the hpack package is not installed")
    theirs, ours = oracle.Decoder(), Decoder()
    for block in blocks:
        try:
            expected = [(bytes(name), bytes(value)) for name, value in theirs.decode(block, raw=True)]
        except oracle.HPACKError:
            expected = None
        try:
            found = ours.decode(block)
        except HpackError:
            found = None
        if (found is None) != (expected is None):
            assert found is None, "we are stricter in two places only: long integers, size updates after a field"
        if found is None or expected is None:
            return
        assert found == expected
