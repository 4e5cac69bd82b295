"""Builds with the real BuildKit. Upstream counterpart: moby's ``builder-next``, which has BuildKit compiled in.

``buildkitd`` is a child of the node's process, and a client of the node's containerd API. So its steps run on the
node's runtime, and its layers are in the node's content store, where its leases keep them from garbage collection.
No client talks to ``buildkitd`` itself::

    buildx ── POST /grpc, /session ──┐
    buildctl ────────────────────────┴→ relay (buildkit.sock) → buildkitd → the runtime (cri.sock)

``programs`` finds ``buildkitd``, ``settings`` configures it, ``process`` runs it once, ``leftovers`` cleans up after
it, and ``service`` decides when it runs. The ``relay`` passes all calls on unchanged, except for those that start a
build: ``exports`` brings the result to the node, ``policy`` has the base images checked, ``shared_keys`` keeps
contexts apart, and ``network_options`` says what steps reach of the machine. ``upgrades``, ``builds`` and ``cache``
serve the routes of the Engine API.
"""

REPOSITORY = "moby/buildkit"
"""The engine runs the programs of this repository's pinned release on the machine itself, not in a container."""
