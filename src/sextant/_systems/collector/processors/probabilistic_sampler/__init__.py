"""The ``probabilistic_sampler`` processor, which samples spans or logs consistently across collectors."""
