"""``sextant test --envtest``: programs that give controller-runtime's envtest a whole simulated cluster."""
