"""The in-process cluster: the real control plane with simulated nodes, on one clock that can skip time."""
