"""The success and error envelopes of API v1."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.http.messages import Response
from sextant._systems.prometheus.web.large_json import encode_data

JSON: Final = ("content-type", "application/json")
TRUNCATED: Final = "results truncated due to limit"


class ErrorType(Enum):
    """The API's ``errorType`` values, with the HTTP status of each."""

    BAD_DATA = ("bad_data", 400)
    EXECUTION = ("execution", 422)
    COST_LIMIT = ("cost_limit", 422)
    CANCELED = ("canceled", 499)
    TIMEOUT = ("timeout", 503)
    UNAVAILABLE = ("unavailable", 500)
    INTERNAL = ("internal", 500)
    NOT_FOUND = ("not_found", 404)


class ApiError(SextantError):
    """An API error. Its message is returned to the client."""

    def __init__(self, kind: ErrorType, text: str) -> None:
        super().__init__(text)
        self.kind = kind


def invalid(parameter: str, text: object) -> ApiError:
    return ApiError(ErrorType.BAD_DATA, f'invalid parameter "{parameter}": {text}')


@dataclass(frozen=True, slots=True)
class Answer:
    """A successful API response. ``data`` is plain data, a pre-encoded ``orjson.Fragment``, or None for no content.

    Large data may have one of the forms in ``large_json``.
    """

    data: Any
    warnings: Sequence[str] = ()
    infos: Sequence[str] = ()


def valid_utf8(text: str) -> str:
    """Replace invalid UTF-8, which escape sequences in a query can produce."""
    return text.encode(errors="surrogateescape").decode(errors="replace")


def reply(answer: Answer) -> Response:
    if answer.data is None:
        return Response(204)
    return Response(200, [JSON], b"".join(encode_answer(answer)))


def encode_answer(answer: Answer) -> Iterator[bytes]:
    yield b'{"status":"success","data":'
    yield from encode_data(answer.data)
    if answer.warnings:
        yield b',"warnings":' + orjson.dumps([valid_utf8(text) for text in answer.warnings])
    if answer.infos:
        yield b',"infos":' + orjson.dumps([valid_utf8(text) for text in answer.infos])
    yield b"}"


def refusal(error: ApiError) -> Response:
    name, status = error.kind.value
    return Response(
        status, [JSON], orjson.dumps({"status": "error", "errorType": name, "error": valid_utf8(str(error))})
    )
