"""Build the descriptors of the Open Inference Protocol and of Triton's extensions.

Needs ``tritonclient[grpc]==2.75.0``.
"""

import zlib
from importlib import import_module
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorSet

ASSET = Path(__file__).resolve().parents[2] / "src/sextant/_cluster/addons/inference/messages.z"

if __name__ == "__main__":
    files = FileDescriptorSet()
    for name in ("model_config_pb2", "service_pb2"):
        import_module(f"tritonclient.grpc.{name}").DESCRIPTOR.CopyToProto(files.file.add())
    ASSET.write_bytes(zlib.compress(files.SerializeToString(), 9))
