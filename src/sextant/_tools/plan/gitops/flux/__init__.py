"""What the controllers of Flux make of Kustomizations, HelmReleases and their sources."""
