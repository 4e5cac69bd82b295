"""Maps store errors to the status returned to clients."""

from sextant.store.engine import StoreError
from sextant.store.errors import code_of
from sextant.wire.grpc import GrpcError, Status
from sextant.wire.proto.codec import ProtoError


def status_of(error: StoreError | ProtoError) -> GrpcError:
    if isinstance(error, ProtoError):
        return GrpcError(Status.INTERNAL, f"grpc: error unmarshalling request: {error}")
    return GrpcError(Status(code_of(error)), str(error))
