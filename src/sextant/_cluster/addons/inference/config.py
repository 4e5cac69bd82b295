"""The options of ``sextant run inference``, under Triton's names where Triton has them."""

import os
from ipaddress import IPv4Interface
from typing import Annotated, Literal

from msgspec import Meta, Struct, field

from sextant._shared.foundation.path_access import KubeconfigPath, NoAccess, OutputFile, ReadPath


class Stage(Struct, frozen=True, forbid_unknown_fields=True):
    """A WebAssembly module that gets a source's frames, calls models through wasi-nn, and gives the results."""

    module: ReadPath[str]
    """A path, a URL or an OCI reference."""
    image_policy: ReadPath[str] = ""
    """A file of image policies, one of which must accept the module."""
    args: tuple[str, ...] = ()
    """The module's arguments."""
    models: tuple[str, ...] = ()
    """The models that the module may call besides the source's own."""
    instances: Annotated[int, Meta(ge=1, le=64)] = 1
    """Several instances take frames in turn, which lets the model batch them."""
    timeout_seconds: Annotated[float, Meta(gt=0, le=3600)] = 5
    """The time limit for one frame, including the models that the module calls."""
    memory_bytes: Annotated[int, Meta(gt=0, le=4 << 30)] = 256 << 20
    """The memory limit of an instance."""


class Source(Struct, frozen=True, forbid_unknown_fields=True):
    """A video source: a program whose raw output frames are fed to ``model``.

    Each prediction is appended to the file ``results`` as a line of JSON.
    """

    model: str
    """The model that gets the frames."""
    command: Annotated[tuple[str, ...], Meta(min_length=1)]
    """The program and its arguments."""
    shape: tuple[Annotated[int, Meta(gt=0)], ...] = ()
    """A frame's shape. It is needed if the model leaves it open, and with ``wasm``."""
    deadline_ms: Annotated[float, Meta(gt=0)] = 100
    """A frame that has waited longer is dropped."""
    queue: Annotated[int, Meta(gt=0)] = 8
    """When more frames wait, the oldest is dropped."""
    results: OutputFile[str] = os.devnull
    """The file that gets a line of JSON for each frame."""
    results_max_bytes: Annotated[int, Meta(ge=0)] = 100 << 20
    """The size at which the results file is rotated to ``NAME.1``, replacing the previous one. 0 disables rotation."""
    name: str = ""
    """The source's name in logs and metrics; by default that of its model."""
    restart: Literal["always", "on-failure"] = "always"
    """``on-failure`` lets a program end for good with status 0, as when it reads a recording."""
    silence_seconds: Annotated[float, Meta(ge=0, le=1e9)] = 15
    """How long the program may go without a frame before it is restarted. 0 means no limit."""
    wasm: Stage | None = None
    """A WebAssembly module that gets the frames in place of the model."""

    def __post_init__(self) -> None:
        if self.wasm and not self.shape:
            raise ValueError("a source with a wasm stage needs a shape, such as [480, 640, 3]: that of a frame's bytes")


class InferenceConfig(Struct, frozen=True, forbid_unknown_fields=True):
    model_repository: Annotated[
        ReadPath[str], Meta(description="The directory with NAME/VERSION/model.onnx or NAME.onnx.")
    ] = ""
    model_control_mode: Annotated[
        NoAccess[str],
        Meta(
            description="poll (default) watches the directory; none reads it once; explicit lets clients load models.",
            pattern="^(poll|none|explicit)$",
        ),
    ] = "poll"
    load_model: Annotated[
        tuple[str, ...], Meta(description="In explicit mode, a model to load at start-up, or * for all.")
    ] = ()
    repository_poll_secs: Annotated[
        float, Meta(description="The interval between scans of the directory; 2 by default.", gt=0)
    ] = 2
    address: Annotated[str, Meta(description="Where to listen; 127.0.0.1 by default.")] = "127.0.0.1"
    http_port: Annotated[int, Meta(description="The HTTP port; 8000 by default.", ge=0, le=65535)] = 8000
    grpc_port: Annotated[int, Meta(description="The gRPC port; 8001 by default.", ge=0, le=65535)] = 8001
    tls_certificate: Annotated[ReadPath[str], Meta(description="Serve TLS with this certificate file.")] = ""
    tls_key: Annotated[ReadPath[str], Meta(description="The file with the certificate's key.")] = ""
    tls_client_ca: Annotated[ReadPath[str], Meta(description="Require client certificates signed by this CA.")] = ""
    runners: Annotated[
        int, Meta(description="The default number of concurrent executions of a model; one per CPU.", ge=0)
    ] = 0
    max_queue: Annotated[
        int, Meta(description="Queued requests per model and priority, unless in config.pbtxt; 256 by default.", ge=0)
    ] = 256
    max_request_bytes: Annotated[int, Meta(description="The maximum request size; 64 MiB by default.", gt=0)] = 64 << 20
    kubeconfig: Annotated[
        KubeconfigPath[str], Meta(description="Also serve the InferenceServices of this cluster.")
    ] = ""
    image_policy: Annotated[
        ReadPath[str], Meta(description="A file of ClusterImagePolicies that their models must pass.")
    ] = ""
    canary: dict[str, Annotated[int, Meta(ge=0, le=100)]] = field(default_factory=dict)
    """By model, the percentage of requests that its newest version gets."""
    sources: tuple[Source, ...] = ()
    volumes_directory: Annotated[
        NoAccess[str], Meta(description="Where the node keeps the volumes that it provisions.")
    ] = ""
    default_max_batch_size: Annotated[
        int,
        Meta(
            description="Batch dynamically up to this size if the model can and config.pbtxt is silent; 0 by default.",
            ge=0,
            lt=1 << 31,
        ),
    ] = 0
    execution_provider: Annotated[
        tuple[str, ...], Meta(description="An execution provider of onnxruntime to prefer to the CPU.")
    ] = ()
    provider_options: dict[str, dict[str, str]] = field(default_factory=dict)
    """By execution provider, its options."""
    pod_address: Annotated[
        str,
        Meta(description="Also serve pods at this ADDRESS/PREFIX; only pods, unless --address covers that address."),
    ] = ""
    serve_pods: Annotated[bool, Meta(description="Whether --pod-address applies; true by default.")] = True
    triton_shapes: Annotated[
        bool, Meta(description="Serve a batched tensor of the shape [N] as [N, 1], as Triton does.")
    ] = False

    def __post_init__(self) -> None:
        if (self.tls_certificate or self.tls_key or self.tls_client_ca) and not (self.tls_certificate and self.tls_key):
            raise ValueError("TLS needs both tls_certificate and tls_key")
        if self.pod_address:
            try:
                IPv4Interface(self.pod_address)
            except ValueError as error:
                raise ValueError(f"pod_address is not of the form 10.88.0.1/15: {error}") from error
