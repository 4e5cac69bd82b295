"""The parts of ``/federate``: reading the newest samples, and encoding them."""
