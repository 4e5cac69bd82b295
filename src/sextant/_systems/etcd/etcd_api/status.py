"""Maps store errors to the status returned to clients."""

from sextant._shared.wire.grpc import GrpcError, Status
from sextant._shared.wire.proto.codec import ProtoError
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.errors import code_of


def status_of(error: StoreError | ProtoError) -> GrpcError:
    if isinstance(error, ProtoError):
        return GrpcError(Status.INTERNAL, f"grpc: error unmarshalling request: {error}")
    return GrpcError(Status(code_of(error)), str(error))
