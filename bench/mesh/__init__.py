"""The mesh's control plane."""
