"""Earlier formats of containerd's configuration file."""
