"""Images from a declared recipe, without a daemon, privileges or a container."""
