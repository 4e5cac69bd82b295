"""The parts of scripts/generate/follow_kubernetes.py and of the generators that it runs."""
