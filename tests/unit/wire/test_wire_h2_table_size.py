"""A peer that shrinks its header table, as nginx's gRPC proxy does, is told so inside the next header block."""

import hpack

from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.h2.connection import Connection
from sextant._shared.wire.http.hpack import encode_plain
from sextant._shared.wire.limits import H2Limits


def test_a_whole_reply_begins_its_head_with_the_size_update():
    server = Connection(H2Limits(), is_client=False)
    request = encode_plain([(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"a")])
    opening = frames.PREFACE + frames.settings({frames.HEADER_TABLE_SIZE: 0})
    server.receive(opening + frames.headers(1, request, end=True), 0)
    server.sender.take(1 << 20)

    server.streams[1].respond(encode_plain([(b":status", b"200")]), b"x", encode_plain([(b"grpc-status", b"0")]))

    sent, decoder = b"".join(server.sender.take(1 << 20)), hpack.Decoder()
    assert sent[3] == frames.HEADERS
    assert decoder.decode(sent[9 : 9 + int.from_bytes(sent[:3])]) == [(":status", "200")]
    assert decoder.header_table_size == 0
